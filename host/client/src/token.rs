//! Bearer tokens.

use crate::{Error, Result};
use http::HeaderValue;

/// The `Authorization` value for a token. Surrounding whitespace is ignored.
pub fn bearer(token: &str) -> Result<HeaderValue> {
    let token = token.trim();
    let is_valid = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let mut value =
        HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| is_valid).ok_or_else(|| {
            Error::input("invalid token: expected one word of printable ASCII, without `Bearer`")
        })?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_checked_and_never_quoted() {
        let value = bearer(" secret\r\n").unwrap();
        assert!(value == "Bearer secret" && !format!("{value:?}").contains("secret"));
        for token in ["", "Bearer secret", "secret\nx-other: 1", "secretü"] {
            assert!(!bearer(token).unwrap_err().to_string().contains("secret"), "{token}");
        }
    }
}
