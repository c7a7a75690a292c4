//! Finds the password for a new connection. A file is read each time, so that the password can be rotated.

use super::settings::{Endpoint, Settings};
use encoding_rs::UTF_8;
use headwater_node_env::Disk;
use std::path::PathBuf;

/// Where the password comes from.
pub(super) enum Password {
    Given(String),
    /// A file in the format of `.pgpass`, or with nothing but the password.
    File(PathBuf),
    /// `~/.pgpass`, which need not exist.
    DefaultFile(Option<PathBuf>),
}

/// Returns `None` if there is no password, which the server may accept. Blocks.
pub(super) fn read(
    settings: &Settings,
    endpoint: &Endpoint,
    disk: &dyn Disk,
) -> Result<Option<String>, String> {
    let port = endpoint.port.to_string();
    let wanted = [endpoint.host.as_str(), &port, &settings.database, &settings.user];
    // A line for `localhost` also applies to a Unix socket.
    let local = endpoint.is_socket().then_some(["localhost", wanted[1], wanted[2], wanted[3]]);
    let find = |text: &str| find(text, wanted).or_else(|| find(text, local?));
    match &settings.password {
        Password::Given(password) => Ok(Some(password.clone())),
        Password::DefaultFile(file) => {
            let bytes = file.as_ref().and_then(|file| disk.read(file).ok()).unwrap_or_default();
            Ok(find(&decode(&bytes)))
        }
        Password::File(file) => {
            let name = file.display();
            let bytes =
                disk.read(file).map_err(|error| format!("cannot read the password file {name}: {error}"))?;
            let text = decode(&bytes);
            let found = find(&text).or_else(|| bare(&text));
            found.map(Some).ok_or_else(|| format!("{name} has no line for {}:PASSWORD", wanted.join(":")))
        }
    }
}

pub(super) fn decode(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

/// The password of the first `host:port:database:user:password` line that matches.
pub(super) fn find(text: &str, wanted: [&str; 4]) -> Option<String> {
    let matches =
        |fields: &[String]| fields.iter().zip(wanted).all(|(field, it)| field == "*" || field == it);
    let lines = text.lines().filter(|line| !line.starts_with('#')).map(fields);
    lines.filter(|fields| matches(fields)).find_map(|fields| fields.into_iter().nth(wanted.len()))
}

/// The only line of a file, unless it looks like a line of `.pgpass`.
pub(super) fn bare(text: &str) -> Option<String> {
    let line = text.trim_end_matches(['\r', '\n']);
    let is_port = |field: &str| field == "*" || field.parse::<u16>().is_ok();
    // Such a line holds the password for another server, which this one must not get.
    let is_entry = matches!(&fields(line)[..], [_, port, _, _, _, ..] if is_port(port));
    (!line.is_empty() && !line.contains('\n') && !is_entry).then(|| line.to_owned())
}

/// Splits a line at colons. A backslash escapes the next character.
fn fields(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut chars = line.chars();
    while let Some(next) = chars.next() {
        match next {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(chars.next().unwrap_or(next)),
            _ => field.push(next),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_line_wins() {
        let text = "#*:*:*:*:comment\n*:*\ndb:1:*:me:a\\:b\\\\\r\n*:*:mine:*:second\n";
        assert_eq!(find(text, ["db", "1", "mine", "me"]).as_deref(), Some("a:b\\"));
        assert_eq!(find(text, ["db", "2", "mine", "me"]).as_deref(), Some("second"));
        assert_eq!(find(text, ["db", "2", "yours", "me"]), None);
    }

    #[test]
    fn only_a_single_plain_line_is_a_bare_password() {
        assert_eq!(bare("a:b\\c\n").as_deref(), Some("a:b\\c"));
        assert_eq!(bare("a:b:c:d:e\r\n").as_deref(), Some("a:b:c:d:e"));
        for text in ["", "a\nb\n", "other:1:db:me:secret\n", "other:*:*:*:secret"] {
            assert_eq!(bare(text), None, "{text}");
        }
    }
}
