//! Normalizes the text files, switches and store locations that users supply.

use anyhow::{Context, Error, Result, anyhow, ensure};
use encoding_rs::UTF_8;
use headwater_node_env::Env;
use headwater_node_metadata::decision::{Config, MAX_CONFIG};
use headwater_node_policy::{CheckError, MAX_COMPONENT_BYTES, shipped};
use headwater_node_store::{Store, redact};
use std::path::{Component, Path};
use url::Url;

/// The limit of a file that people write.
const MAX_TEXT_BYTES: usize = 16 << 20;
/// The limit of a file that a program writes, such as a list of names or a recording of traffic.
pub const MAX_LIST_BYTES: usize = 256 << 20;

/// Reads a text file of an ordinary size, without its byte order mark.
pub fn read_text(env: &Env, file: &Path) -> Result<String> {
    read_text_up_to(env, file, MAX_TEXT_BYTES)
}

/// Like [`read_text`]. Fails as soon as the file, which may be an endless pipe, exceeds `limit` bytes.
pub fn read_text_up_to(env: &Env, file: &Path, limit: usize) -> Result<String> {
    let bytes = read_up_to(env, file, limit)?.ok_or_else(|| too_large(file, limit))?;
    decode(file, &bytes)
}

fn read_up_to(env: &Env, file: &Path, limit: usize) -> Result<Option<Vec<u8>>> {
    env.disk.read_up_to(file, limit).with_context(|| format!("cannot read {}", file.display()))
}

fn too_large(file: &Path, limit: usize) -> Error {
    anyhow!("cannot read {}: the file is too large, the limit is {limit} bytes", file.display())
}

/// The error for a policy's file that exceeds [`MAX_COMPONENT_BYTES`].
pub fn policy_too_large(file: &Path) -> Error {
    let error = too_large(file, MAX_COMPONENT_BYTES);
    if file.extension().is_some_and(|extension| extension == "wasm") {
        return anyhow!("{error}. {}", CheckError::SIZE_REMEDY);
    }
    error
}

/// Decodes UTF-8, or the encoding that a byte order mark names. Windows PowerShell writes UTF-16.
pub(crate) fn decode(file: &Path, bytes: &[u8]) -> Result<String> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    ensure!(!is_malformed, "{} is not text; save it as UTF-8", file.display());
    Ok(text.into_owned())
}

/// Reads a component. The path `builtin` selects the default policy, and `builtin:NAME` a shipped one.
pub fn read_component(env: &Env, file: &Path) -> Result<Vec<u8>> {
    if file == Path::new("builtin") {
        return Ok(headwater_node_policy::builtin().1.to_vec());
    }
    let Some(name) = file.to_str().and_then(|path| path.strip_prefix("builtin:")) else {
        let component =
            env.disk.read_up_to(file, MAX_COMPONENT_BYTES).with_context(|| match file.to_str() {
                Some(name) if shipped::get(name).is_some() => {
                    format!("cannot read {name} (the shipped policy is builtin:{name})")
                }
                _ => format!("cannot read {}", file.display()),
            })?;
        return component.ok_or_else(|| policy_too_large(file));
    };
    shipped::get(name).map(<[u8]>::to_vec).with_context(|| {
        format!(
            "unknown shipped policy {name:?}: expected one of {}",
            Vec::from_iter(shipped::names()).join(", ")
        )
    })
}

/// Reads a configuration. Without a file it is empty.
pub fn read_config(env: &Env, file: Option<&Path>) -> Result<Config> {
    let Some(file) = file else { return Ok(Config::default()) };

    // The limit applies to the text, which takes up to twice the bytes in UTF-16, and a byte order mark.
    let bytes = read_up_to(env, file, 2 * MAX_CONFIG + 2)?.ok_or_else(|| too_large(file, MAX_CONFIG))?;
    let text = decode(file, &bytes)?;
    ensure!(text.len() <= MAX_CONFIG, too_large(file, MAX_CONFIG));
    Ok(Config::new(&text))
}

/// Parses the variable of a switch. An empty one is off.
pub fn switch(text: &str) -> Result<bool, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" | "" => Ok(false),
        _ => Err("expected true or false, without quotes or a comment"),
    }
}

const COMMENT_REMEDY: &str =
    ". If ` #` starts a comment, remove that: in an env file, it is part of the value";

/// Turns a directory path or libpq's keywords into a URL. Rejects credentials, and what a bucket would ignore.
pub fn store_url(text: &str) -> Result<String> {
    if let Some(url) = headwater_node_store::postgres_url_of_keywords(text) {
        return store_url(&url);
    }
    let first = Path::new(text).components().next();
    if !matches!(first, Some(Component::RootDir | Component::CurDir | Component::ParentDir)) {
        if let Err(error) = Store::reject_credentials(text) {
            // As the source, it keeps its type through clap.
            let comment = if text.contains(" #") { COMMENT_REMEDY } else { "" };
            return Err(anyhow::Error::new(error.clone()).context(format!("{error}{comment}")));
        }
        // Taking `bucket/prefix` for a directory would bootstrap a separate cluster on each machine.
        ensure!(text.contains(':'), "`{text}` is ambiguous: expected ./path, /path or s3://bucket/prefix");

        let is_s3 = |url: &Url| url.scheme() == "s3";
        let has_ignored_part = |url: Url| url.port().is_some() || url.query().is_some();
        ensure!(
            !Url::parse(text).ok().filter(is_s3).is_some_and(has_ignored_part),
            "an s3:// URL has no port or query: write s3://BUCKET/PREFIX, and set AWS_ENDPOINT and AWS_REGION"
        );
        return Ok(if text.starts_with("file:") { text.to_owned() } else { redact::url(text) });
    }
    let path = std::path::absolute(text).with_context(|| format!("cannot resolve {text}"))?;
    Ok(Url::from_file_path(path).map_err(|()| anyhow!("`{text}` is not a valid path"))?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_has_only_known_values() {
        for text in ["true", "TRUE", "1", "yes", "On"] {
            assert_eq!(switch(text), Ok(true), "{text}");
        }
        for text in ["false", "False", "0", "no", "OFF", ""] {
            assert_eq!(switch(text), Ok(false), "{text}");
        }
        for text in ["\"false\"", "'true'", "false # off", "false\r", " ", "disabled", "none", "2"] {
            assert!(switch(text).is_err(), "{text}");
        }
    }

    #[test]
    fn paths_become_store_urls() {
        assert_eq!(store_url("/a b/c#d%41").unwrap(), "file:///a%20b/c%23d%2541");
        let relative = Url::parse(&store_url("./data").unwrap()).unwrap();
        assert_eq!(relative.to_file_path().unwrap(), std::env::current_dir().unwrap().join("data"));
        for url in ["file:///a", "s3://bucket/prefix", "memory://"] {
            assert_eq!(store_url(url).unwrap(), url);
        }
        for text in ["", "memory", "bucket/prefix", "~/data"] {
            assert!(store_url(text).unwrap_err().to_string().contains("./path"), "{text}");
        }
    }

    #[test]
    fn the_error_for_a_url_with_a_comment_names_it() {
        for url in ["s3://bucket # production", "postgres://me@db/streams # production"] {
            assert!(store_url(url).unwrap_err().to_string().contains("starts a comment"), "{url}");
        }
    }

    #[test]
    fn an_endpoint_in_the_url_of_a_bucket_is_refused() {
        for url in
            ["s3://minio:9000/bucket", "s3://bucket?endpoint=http://minio:9000", "s3://bucket/a?region=b"]
        {
            assert!(store_url(url).unwrap_err().to_string().contains("AWS_ENDPOINT"), "{url}");
        }
    }

    #[tokio::test]
    async fn only_secrets_keep_a_byte_order_mark() {
        let env = headwater_node_env::sim::World::new(1).env("n");
        let file = Path::new("/etc/file");
        env.disk.create_dir_all(Path::new("/etc")).unwrap();
        for (bytes, secret) in
            [(&b"\xef\xbb\xbfa\n"[..], "\u{feff}a"), (b"\xff\xfea\0\n\0", "a"), (b"\xfe\xff\0a\0\n", "a")]
        {
            env.disk.write_atomic(file, bytes).unwrap();
            assert_eq!(read_text(&env, file).unwrap(), "a\n");
            assert_eq!(crate::secret::read(&env, file).unwrap(), secret);
        }

        for bytes in [&b"caf\xe9"[..], b"\xff\xfea"] {
            env.disk.write_atomic(file, bytes).unwrap();
            assert!(read_text(&env, file).unwrap_err().to_string().contains("save it as UTF-8"));
            assert!(crate::secret::read(&env, file).is_err());
        }
    }
}
