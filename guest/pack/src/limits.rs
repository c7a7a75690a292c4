//! The configuration. It is parsed by hand, because a TOML parser would be most of the component.

use headwater_policy_sdk::v3::pack::Limits;

/// Parses lines of `KEY = NUMBER`. An error names its line.
pub fn parse(text: &str) -> Result<Limits, String> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut appends = None;
    let mut streams = None;

    for (line, number) in text.split(['\r', '\n']).zip(1u32..) {
        let line = line.split_once('#').map_or(line, |(before, _)| before).trim();
        if line.is_empty() {
            continue;
        }

        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        let key = key.trim();
        let limit = match key {
            "max-appends" => &mut appends,
            "max-streams" => &mut streams,
            _ => {
                return Err(format!(
                    "line {number}: expected `max-appends = NUMBER` or `max-streams = NUMBER`"
                ));
            }
        };
        if limit.is_some() {
            return Err(format!("line {number}: duplicate key `{key}`"));
        }

        *limit = parse_limit(value);
        if limit.is_none() {
            return Err(format!(
                "line {number}: `{key}` must be a whole number from 1 to 1000000000, such as 5000"
            ));
        }
    }

    let mut limits = Limits::default();
    limits.appends = appends.unwrap_or(limits.appends);
    limits.streams = streams.unwrap_or(limits.streams);
    Ok(limits)
}

fn parse_limit(value: &str) -> Option<u32> {
    // TOML allows `10_000`.
    let limit = value.trim().replace('_', "").parse().ok()?;
    Limits::RANGE.contains(&limit).then_some(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_keys_are_optional() {
        let parsed = |text| parse(text).map(|limits| (limits.appends, limits.streams));
        assert_eq!(parse(""), Ok(Limits::default()));
        assert_eq!(parsed("max-streams = 7"), Ok((5000, 7)));

        let text = "\u{feff}# Limits\rmax-appends=10_000 # per second\r\n\r\n max-streams = 20";
        assert_eq!(parsed(text), Ok((10_000, 20)));
    }

    #[test]
    fn an_error_names_its_line_and_what_is_expected() {
        for (text, expected) in [
            ("max-appends = 0", "line 1: `max-appends` must be a whole number from 1"),
            ("max-appends = -5", "line 1: `max-appends` must be"),
            ("max-appends", "line 1: `max-appends` must be"),
            ("\r\nmax-streams = '10'", "line 2: `max-streams` must be"),
            ("max-streams = 1000000001", "line 1: `max-streams` must be"),
            ("[[place]]", "line 1: expected `max-appends = NUMBER`"),
            ("max-streams = 5\nmax-streams = 6", "line 2: duplicate key `max-streams`"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }
}
