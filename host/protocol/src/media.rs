//! Compares media types, ignoring their parameters.

/// The media type without its parameters.
pub fn essence(content_type: &str) -> &str {
    let end = content_type.bytes().position(|byte| byte == b';').unwrap_or(content_type.len());
    content_type[..end].trim()
}

/// Whether two content types name the same media type.
pub fn same_type(a: &str, b: &str) -> bool {
    a == b || essence(a).eq_ignore_ascii_case(essence(b))
}

/// Whether a stream of this content type holds JSON messages, each stored with a trailing comma.
pub fn is_json(content_type: &str) -> bool {
    essence(content_type).eq_ignore_ascii_case("application/json")
}

/// Whether server-sent events carry this content type as text.
pub fn is_text(content_type: &str) -> bool {
    let kind = essence(content_type).get(..5);
    is_json(content_type) || kind.is_some_and(|kind| kind.eq_ignore_ascii_case("text/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_parameters_and_case() {
        assert!(
            same_type("text/plain", "TEXT/Plain ; charset=utf-8") && !same_type("text/plain", "text/html")
        );
        assert!(is_json("Application/JSON; charset=utf-8") && !is_json("application/vnd.api+json"));
        assert!(is_text("TEXT/html") && is_text("application/json") && !is_text("application/x"));
    }
}
