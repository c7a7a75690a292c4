//! Recognizes text that a shell, a template or a person should have replaced with a secret. Pure.
//!
//! A false match blocks a start, so passwords with random punctuation must not match.

/// Delimiters that hardly occur by chance.
const LONG_DELIMITERS: [(&str, &str); 7] =
    [("${{", "}}"), ("$(", ")"), ("${", "}"), ("{{", "}}"), ("{%", "%}"), ("<%", "%>"), ("#{", "}")];
const SHORT_DELIMITERS: [(&str, &str); 2] = [("`", "`"), ("<", ">")];
const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];

/// Whether a secret is, or has as a part, a command substitution, a reference to a variable or a blank to fill in.
pub(crate) fn is_placeholder(secret: &str) -> bool {
    let text = secret.trim_matches(is_wrapping);
    for (open, close) in LONG_DELIMITERS {
        // Splitting at spaces leaves only the start of a command.
        if enclosed(text, open, close).is_some() || text.strip_prefix(open).is_some_and(is_plain) {
            return true;
        }
    }
    for (open, close) in SHORT_DELIMITERS {
        if enclosed(text, open, close).is_some_and(|inner| is_plain(inner) || inner.contains(' ')) {
            return true;
        }
    }
    is_shell_variable(text) || is_windows_variable(text)
}

fn is_wrapping(c: char) -> bool {
    c.is_whitespace() || QUOTES.contains(&c) || ['\\', '\u{feff}'].contains(&c)
}

/// What is between the delimiters, if only plain text is around them.
fn enclosed<'a>(text: &'a str, open: &str, close: &str) -> Option<&'a str> {
    let (before, rest) = text.split_once(open)?;
    let (inner, after) = rest.rsplit_once(close)?;
    // Compose and make escape `$` by doubling it.
    (is_plain(before.trim_end_matches('$')) && is_plain(after)).then_some(inner)
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|c| c.is_alphanumeric() || " -_.:".contains(c))
}

/// `$NAME`, `$env:NAME`, `$A$B` or `prefix-$NAME`.
fn is_shell_variable(text: &str) -> bool {
    let Some((prefix, names)) = text.split_once('$') else { return false };
    let is_separate = prefix.is_empty() || (is_plain(prefix) && prefix.ends_with(['-', '_', '.', ':']));
    let names = names.trim_start_matches('$').trim_start_matches("env:");
    is_separate && names.split('$').all(is_name)
}

/// `%NAME%`.
fn is_windows_variable(text: &str) -> bool {
    text.starts_with('%') && text.ends_with('%') && text.trim_matches('%').split("%%").all(is_name)
}

/// Whether it is the name of a variable. A mix of both cases and digits is more likely random.
fn is_name(text: &str) -> bool {
    let is_mixed = text.contains(char::is_uppercase)
        && text.contains(char::is_lowercase)
        && text.contains(char::is_numeric);
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !is_mixed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_matches_with_and_without_quotes() {
        for text in [
            "$(openssl rand -hex 32)",
            "$(head -c 32 /dev/urandom | base64)",
            "$(openssl",
            "$$(openssl rand -hex 32)",
            "\\$(uuidgen)",
            "app-$(uuidgen)-1",
            "`openssl rand -hex 32`",
            "`uuidgen`",
            "${TOKEN}",
            "${TOKEN:?set it}",
            "${A}${B}",
            "$TOKEN",
            "$admin_token_2",
            "$adminToken",
            "$env:TOKEN",
            "$RANDOM$RANDOM",
            "prod-$TOKEN",
            "${{ secrets.TOKEN }}",
            "{{ .Values.token | quote }}",
            "{{resolve:secretsmanager:token}}",
            "<%= ENV['TOKEN'] %>",
            "#{Token}",
            "<token>",
            "<the output of `openssl rand -hex 32`>",
            "%TOKEN%",
            "%RANDOM%%RANDOM%",
        ] {
            for quoted in
                [text.to_owned(), format!("\"{text}\""), format!("'{text}'"), format!("\u{feff}“{text}”")]
            {
                assert!(is_placeholder(&quoted), "{quoted}");
            }
        }
    }

    #[test]
    fn real_secrets_do_not_match() {
        for text in [
            "9f86d081884c7d659a2feaa0c55ad015",
            "/n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCg=",
            "$2b$12$R9h/cIPz0gi.URNNX3kh2OPST9",
            "$k3Jd9sLq0PzX7vBn2MwE5rTy8UiO1aSd",
            "top$ECRET",
            "Pa$$word",
            "a%2Bb%3D",
            "x!7$(Qw#)p&",
            "<k#9!Tq^2>",
            "q`7*z`@",
            "correct horse battery staple",
            "$",
            "%",
        ] {
            assert!(!is_placeholder(text), "{text}");
        }
    }
}
