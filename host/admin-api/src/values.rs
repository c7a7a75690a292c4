//! Parses and formats the values of flags and admin requests. Errors are user-facing messages.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use url::{Host, Url};

/// Parses a duration such as `500ms`, `5s`, `10m`, `1h30m` or `7d`. It needs a unit and must be a whole number of
/// milliseconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let invalid = |cause: &str| {
        format!("`{text}` is not a duration ({cause}): expected a value such as 500ms, 5s or 10m")
    };
    let mut total = Duration::ZERO;
    let mut rest = text;
    // Terms are added here because humantime's own sum can panic on overflow.
    loop {
        let after_unit =
            rest.trim_start_matches(|c: char| !c.is_alphabetic()).trim_start_matches(char::is_alphabetic);
        let term = duration_term(&rest[..rest.len() - after_unit.len()]).map_err(|cause| invalid(&cause))?;
        total = total.checked_add(term).ok_or_else(|| invalid("too long"))?;
        rest = after_unit;
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

/// Parses one number with its unit.
fn duration_term(term: &str) -> Result<Duration, String> {
    match humantime::parse_duration(term) {
        _ if term.ends_with(|c: char| c.is_ascii_digit()) => Err("it has no unit".to_owned()),
        _ if term.ends_with('M') => Err("`M` is ambiguous, use `m` or `months`".to_owned()),
        Ok(duration) if duration.subsec_nanos().is_multiple_of(1_000_000) => Ok(duration),
        Ok(_) => Err("the resolution is 1ms".to_owned()),
        // humantime converts milliseconds to 64-bit nanoseconds, which the largest values overflow.
        Err(error @ humantime::DurationError::NumberOverflow) => {
            let ms = term.strip_suffix("ms").and_then(|number| number.trim().parse().ok());
            ms.map(Duration::from_millis).ok_or_else(|| error.to_string())
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Parses a duration as whole seconds. It rounds up, so that nothing is trimmed early.
pub fn seconds(text: &str) -> Result<u64, String> {
    duration(text).map(|time| time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0)))
}

/// Formats a duration so that [`duration`] parses it.
pub fn show_duration(duration: Duration) -> String {
    let ms = duration.as_millis();
    match ms {
        0 => "0s".to_owned(),
        _ if ms.is_multiple_of(60_000) => format!("{}m", ms / 60_000),
        _ if ms.is_multiple_of(1_000) => format!("{}s", ms / 1_000),
        _ => format!("{ms}ms"),
    }
}

/// Parses a size such as `4096`, `10GB` (decimal) or `1.5GiB` (binary), rounded down to whole bytes. The unit's
/// case is ignored. Unlike `bytesize`, it rejects the ambiguous `10M` and `1.000`, and an overflow.
pub fn size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let invalid = |cause: &str| {
        format!("`{text}` is not a size ({cause}): expected a value such as 4096, 10GB or 1.5GiB")
    };
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(invalid("the number must consist of digits and at most one decimal point"));
    }
    let unit = size_unit(unit).map_err(|cause| invalid(&cause))?;
    if unit == 1 && !fraction.is_empty() {
        return Err(invalid("a fraction needs a unit larger than a byte"));
    }
    let scaled = digits.parse::<u128>().ok().and_then(|digits| digits.checked_mul(unit));
    let bytes = scaled.map(|scaled| fraction.bytes().fold(scaled, |bytes, _| bytes / 10));
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or_else(|| format!("`{text}` is too large"))
}

fn size_unit(unit: &str) -> Result<u128, String> {
    let upper = unit.to_ascii_uppercase();
    if matches!(upper.as_str(), "" | "B") {
        return Ok(1);
    }
    let mut prefixes = "KMGTP".chars().zip(1..);
    match prefixes.find_map(|(prefix, power)| Some((upper.strip_prefix(prefix)?, power))) {
        Some(("B", power)) => Ok(1000_u128.pow(power)),
        Some(("I" | "IB", power)) => Ok(1024_u128.pow(power)),
        Some(("", _)) => Err(format!("`{unit}` is ambiguous, use `{upper}B` or `{upper}iB`")),
        _ => Err(format!("unknown unit `{unit}`")),
    }
}

/// Quotes an argument if necessary, for a command that is meant to be pasted into a POSIX shell.
pub fn shell_word(text: &str) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(text).expect("only a forbidden NUL is an error").into_owned()
}

/// Parses a label, `key=value`.
pub fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) =
        text.split_once('=').ok_or_else(|| format!("`{text}` is not a label: expected key=value"))?;
    if key.is_empty() || text.chars().any(|c| c.is_control()) {
        return Err(format!("`{text}` is not a label: the key is empty or there is a control character"));
    }
    if text.len() > 512 {
        return Err("a label is longer than 512 bytes".to_owned());
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// The key-value pairs of one flag.
pub type LabelList = Vec<(String, String)>;

/// Parses comma-separated labels. Values may contain commas: `zone=eu-1,fallback=eu-2,us-1` is two labels.
pub fn label_list(text: &str) -> Result<LabelList, String> {
    let mut texts: Vec<String> = Vec::new();
    for piece in text.split(',') {
        match texts.last_mut() {
            Some(previous) if !piece.is_empty() && !piece.contains('=') => {
                previous.push(',');
                previous.push_str(piece);
            }
            _ => texts.push(piece.trim_start().to_owned()),
        }
    }
    texts.iter().map(|text| label(text)).collect()
}

/// Limit per node. Labels are replicated to every node and passed to the policy on every placement.
pub(crate) const MAX_LABELS: usize = 64;

/// Collects a node's labels, rejecting duplicate keys and too many labels.
pub fn labels(pairs: impl IntoIterator<Item = (String, String)>) -> Result<BTreeMap<String, String>, String> {
    let mut labels = BTreeMap::new();
    for (key, value) in pairs {
        if let Some(first) = labels.insert(key.clone(), value.clone()) {
            return Err(format!("label `{key}` is given twice, as `{first}` and as `{value}`"));
        }
    }
    match labels.len() {
        0..=MAX_LABELS => Ok(labels),
        many => Err(format!("too many labels ({many}): a node can have at most {MAX_LABELS}")),
    }
}

/// Checks labels that were given as a table.
pub fn label_table(table: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, String> {
    for (key, value) in &table {
        if key.contains('=') {
            return Err(format!("invalid label key `{key}`: it contains an equals sign"));
        }
        label(&format!("{key}={value}"))?;
    }
    labels(table)
}

/// Parses a listen address: `127.0.0.1:4437`, `[::1]:4437`, `localhost:4437`, or `:4437` for
/// all interfaces.
pub fn listen(text: &str) -> Result<SocketAddr, String> {
    let port = |port: &str| {
        port.parse::<u16>().map_err(|_| format!("`{text}` is not an address: `{port}` is not a port"))
    };
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if let Some(rest) = text.strip_prefix("localhost:") {
        return Ok(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port(rest)?));
    }
    match text.strip_prefix(':') {
        Some(rest) => Ok(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port(rest)?)),
        None => Err(format!(
            "`{text}` is not a listen address: expected ADDRESS:PORT, for example 127.0.0.1:4437"
        )),
    }
}

/// Parses an advertised base URL and returns it without a trailing slash.
///
/// Rejects wildcard addresses, port 0, and URLs with a path, query, fragment or credentials.
pub fn advertised(text: &str) -> Result<String, String> {
    let url =
        Url::parse(text).map_err(|e| format!("`{text}` is not a URL ({e}): expected http://HOST:PORT"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("`{text}` is not an http URL: expected http://HOST:PORT"));
    }
    let host = url.host().ok_or_else(|| format!("`{text}` has no host"))?;
    let unspecified = match &host {
        Host::Domain(name) => name.trim_end_matches('.').is_empty(),
        Host::Ipv4(ip) => ip.is_unspecified(),
        Host::Ipv6(ip) => ip.is_unspecified() || ip.to_ipv4_mapped().is_some_and(|ip| ip.is_unspecified()),
    };
    if unspecified {
        return Err(format!(
            "`{text}` is a wildcard address, which would redirect clients to their own machine: \
             use an address or host name at which they can reach this node"
        ));
    }
    if url.port() == Some(0) {
        return Err(format!("`{text}` has port 0, which clients cannot connect to"));
    }
    let extra = url.path() != "/" || url.query().is_some() || url.fragment().is_some();
    if extra || !url.username().is_empty() || url.password().is_some() {
        return Err(format!(
            "`{text}` must be a bare base URL, without path, query, fragment or user: http://HOST:PORT"
        ));
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// Derives the default advertised URL from a listener's address. Fails for a wildcard address.
pub fn advertise_listener(bound: SocketAddr, flag: &str) -> Result<String, String> {
    match bound.ip() {
        ip if is_wildcard(ip) => Err(format!(
            "cannot advertise the wildcard address {bound}: set {flag} http://HOST:{}, or listen on a specific \
             address",
            bound.port()
        )),
        _ => Ok(format!("http://{bound}")),
    }
}

/// Whether `ip` is the unspecified address, including its IPv4-mapped form.
pub fn is_wildcard(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_unspecified(),
        IpAddr::V6(ip) => ip.is_unspecified() || ip.to_ipv4_mapped().is_some_and(|ip| ip.is_unspecified()),
    }
}

/// Parses the address of a peer listener: a URL or `HOST:PORT`. Returns `HOST:PORT`.
pub fn peer(text: &str) -> Result<String, String> {
    let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let base = advertised(&url)?;
    let authority = base
        .strip_prefix("http://")
        .ok_or_else(|| format!("`{text}` is not an http URL: write HOST:PORT, also with peer TLS"))?;
    let has_port = Url::parse(&base).is_ok_and(|u| u.port().is_some());
    Ok(if has_port { authority.to_owned() } else { format!("{authority}:80") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, ms) in [("500ms", 500), ("5s", 5_000), ("10m", 600_000), ("2h", 7_200_000), ("0s", 0)] {
            assert_eq!(duration(text).unwrap(), Duration::from_millis(ms), "{text}");
        }
        for (text, ms) in [(" 05 s ", 5_000), ("1.5s", 1_500), ("1h30m", 5_400_000), ("1min 5ms", 60_005)] {
            assert_eq!(duration(text).unwrap(), Duration::from_millis(ms), "{text}");
        }
        assert_eq!(duration("18446744073709551615ms").unwrap(), Duration::from_millis(u64::MAX));
        assert_eq!(duration("18446744073709551615s").unwrap(), Duration::from_secs(u64::MAX));
        assert_eq!(duration("1d").unwrap(), Duration::from_secs(86_400));

        for text in [
            "",
            "0",
            "5",
            "5s 0",
            "s",
            "5 parsecs",
            "-1s",
            "+1ms",
            "5M",
            "1ns",
            "99999999999999999999s",
            "18446744073709551615h",
            "18446744073709551615s 1000msec",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }

        for text in ["500ms", "5s", "10m", "0s", "120m", "90s"] {
            assert_eq!(show_duration(duration(text).unwrap()), text);
        }
    }

    #[test]
    fn sizes() {
        for (text, bytes) in [("0", 0), ("4096", 4096), ("64KiB", 65_536), ("2 GiB", 2 << 30)] {
            assert_eq!(size(text).unwrap(), bytes, "{text}");
        }
        for (text, bytes) in [
            ("10GB", 10_000_000_000),
            ("1.5GiB", 3 << 29),
            ("4.35 mb", 4_350_000),
            ("2Gi", 2 << 30),
            ("0.1KiB", 102),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(size(text).unwrap(), bytes, "{text}");
        }
        assert!(size("10G").unwrap_err().contains("use `GB` or `GiB`"));
        for text in ["", "KiB", "5XB", "-1", "1.000", "1,5MiB", "1.2.3MB", "1e3", "99999999999TiB"] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn shell_words() {
        for text in ["./rules-1.wasm", "builtin:rules"] {
            assert_eq!(shell_word(text), text);
        }
        assert_eq!(shell_word("my $HOME"), "'my $HOME'");
    }

    #[test]
    fn single_labels() {
        assert_eq!(label("zone=a").unwrap(), ("zone".into(), "a".into()));
        assert_eq!(label("k=v=w").unwrap(), ("k".into(), "v=w".into()));
        assert_eq!(label("k=").unwrap(), ("k".into(), "".into()));
        for text in ["", "zone", "=a", "a\n=b"] {
            assert!(label(text).is_err(), "{text}");
        }
    }

    #[test]
    fn commas_split_only_before_another_label() {
        let one = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(label_list("zone=a,rack=2").unwrap(), [one("zone", "a"), one("rack", "2")]);
        assert_eq!(label_list("zone=a, rack=2"), label_list("zone=a,rack=2"));
        let zones = label_list("zone=eu-1,zone-fallback=eu-2,us-1,rack=2").unwrap();
        assert_eq!(zones, [one("zone", "eu-1"), one("zone-fallback", "eu-2,us-1"), one("rack", "2")]);
        for text in ["", "zone", "us-1,zone=a", "zone=a,", "zone=a,,b", "zone=a,=b"] {
            assert!(label_list(text).is_err(), "{text}");
        }
    }

    #[test]
    fn label_count_is_limited() {
        let some = |count: usize| labels((0..count).map(|number| (number.to_string(), String::new())));
        assert_eq!(some(MAX_LABELS).unwrap().len(), MAX_LABELS);
        assert!(some(MAX_LABELS + 1).unwrap_err().contains("at most 64"));
    }

    #[test]
    fn listen_addresses() {
        assert_eq!(listen("127.0.0.1:0").unwrap(), "127.0.0.1:0".parse().unwrap());
        assert_eq!(listen("localhost:1").unwrap(), "127.0.0.1:1".parse().unwrap());
        assert_eq!(listen(":4437").unwrap(), "[::]:4437".parse().unwrap());
        for text in ["", "4437", "host:4437", ":x", ":99999", "127.0.0.1"] {
            assert!(listen(text).is_err(), "{text}");
        }
    }

    /// Cases: RTE-02, RTE-03.
    #[test]
    fn unreachable_addresses_are_never_advertised() {
        for text in [
            "http://0.0.0.0:4437",
            "http://[::]:4437",
            "http://[::ffff:0.0.0.0]:4437",
            "http://0:4437",
            "http://:4437",
            "http://",
            "http:///",
            "ftp://a:1",
            "a:4437",
            "http://a:0",
            "http://a:1/x",
            "http://a:1/?q",
            "http://u@a:1",
            "http://u:p@a:1",
            "http://a:1/#f",
            "http://./",
        ] {
            assert!(advertised(text).is_err(), "{text} was accepted: {:?}", advertised(text));
        }

        for (text, base) in [
            ("http://10.0.0.1:4437", "http://10.0.0.1:4437"),
            ("http://n1.example.com", "http://n1.example.com"),
            ("https://n1.example.com/", "https://n1.example.com"),
            ("http://[fe80::1]:4437/", "http://[fe80::1]:4437"),
        ] {
            assert_eq!(advertised(text).unwrap(), base);
        }
    }

    /// Cases: RTE-03.
    #[test]
    fn wildcard_listener_requires_an_advertised_address() {
        for text in ["0.0.0.0:4437", "[::]:4437", ":4437", "[::ffff:0.0.0.0]:1"] {
            let error = advertise_listener(listen(text).unwrap(), "--advertise").unwrap_err();
            assert!(error.contains("--advertise"), "{error}");
        }
        let bound = "127.0.0.1:40001".parse().unwrap();
        assert_eq!(advertise_listener(bound, "--advertise").unwrap(), "http://127.0.0.1:40001");
        let bound = "[::1]:40001".parse().unwrap();
        assert_eq!(advertise_listener(bound, "--advertise").unwrap(), "http://[::1]:40001");
    }

    #[test]
    fn peers() {
        assert_eq!(peer("http://n2:4637").unwrap(), "n2:4637");
        assert_eq!(peer("n2:4637").unwrap(), "n2:4637");
        assert_eq!(peer("10.0.0.2:4637").unwrap(), "10.0.0.2:4637");
        assert_eq!(peer("n2").unwrap(), "n2:80");
        assert!(peer("0.0.0.0:1").is_err());
        assert!(peer("https://n2:1").is_err());
    }
}
