//! `headwater policy pull`.

use crate::client::{AdminClient, decode};
use crate::output::format::{sanitize, short_digest};
use crate::output::{out, print_json};
use crate::paths;
use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_env::Env;
use headwater_node_api::policies::{PolicyComponent, PolicyList};
use serde_json::json;
use std::io::ErrorKind;
use std::path::Path;

pub async fn run(client: &AdminClient, env: &Env, policy: Option<String>, as_json: bool) -> Result<()> {
    let reference = match policy {
        Some(policy) => policy,
        None => decode::<PolicyList>(&client.get("/admin/policies").await?)?.active,
    };
    let path = format!("{}/component", paths::admin_policy(&reference));
    let body = client.get(&path).await.context("cannot pull the policy")?;
    let PolicyComponent { name, digest, component, config } = decode(&body)?;

    let component = BASE64_STANDARD.decode(component).unwrap_or_default();
    ensure!(
        headwater_policy::digest_of(&component).to_string() == digest,
        "cannot pull the policy: the response does not match its digest; try again"
    );

    // The name must not select another directory.
    let stem = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
    let component_file = format!("{stem}.wasm");
    let config_file = (!config.is_empty()).then(|| format!("{stem}.config"));
    let mut files = vec![(component_file.as_str(), component.as_slice())];
    files.extend(config_file.as_deref().map(|file| (file, config.as_bytes())));
    save(env, &files)?;

    if as_json {
        print_json(
            &json!({ "name": name, "digest": digest, "component": component_file, "config": config_file }),
        );
        return Ok(());
    }

    for (file, _) in &files {
        out!("{file}");
    }
    let flag = config_file.as_ref().map(|file| format!(" --config {file}")).unwrap_or_default();
    note!(
        "pulled {} ({}); test it with `headwater policy test {component_file} SCENARIO{flag}`",
        sanitize(&name),
        short_digest(&digest)
    );
    Ok(())
}

/// Writes none of the files if one exists with other contents.
fn save(env: &Env, files: &[(&str, &[u8])]) -> Result<()> {
    for (file, contents) in files {
        match env.disk.read(Path::new(file)) {
            Ok(existing) if existing == *contents => {}
            Ok(_) => bail!(
                "cannot save the policy: {file} exists with other contents; move it, or use another directory"
            ),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot save the policy as {file}")),
        }
    }

    for (file, contents) in files {
        let written = env.disk.write_atomic(Path::new(file), contents);
        written.with_context(|| format!("cannot save the policy as {file}"))?;
    }
    Ok(())
}
