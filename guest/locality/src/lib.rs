//! Places streams near their writers, unless that overloads a node.
//!
//! The rule is [`writers::follow`] of the SDK.

use headwater_policy_sdk::v3::writers::{self, Limits};
use headwater_policy_sdk::v3::{
    Candidate, Context, Description, Inputs, Policy, Subject, Verdict, export_policy,
};

/// Follows writers within the configured limits.
pub struct Locality(Limits);

impl Policy for Locality {
    fn describe() -> Description {
        let summary =
            "Keeps a stream where its writers connect, or in their zone, unless that overloads a node.";
        Description::new("locality", env!("CARGO_PKG_VERSION"), summary).with_labels()
    }

    // A TOML parser for two keys would be most of the component.
    fn configure(text: &str) -> Result<Self, String> {
        let (mut limits, mut seen) = (Limits::default(), Vec::new());
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        for (line, number) in text.split(['\r', '\n']).zip(1u32..) {
            let line = line.split_once('#').map_or(line, |(before, _)| before).trim();
            if line.is_empty() {
                continue;
            }
            let (key, value) =
                line.split_once('=').map_or((line, ""), |(key, value)| (key.trim(), value.trim()));
            let result =
                if seen.contains(&key) { Err("duplicate key") } else { set(&mut limits, key, value) };
            result.map_err(|error| format!("line {number}: {error}"))?;
            seen.push(key);
        }
        Ok(Self(limits))
    }

    fn inputs(&self) -> Inputs {
        Inputs::TRAFFIC
    }

    fn place_with(&self, subject: &Subject, candidates: &[Candidate], context: &Context) -> Verdict {
        match writers::follow(subject, &Vec::from_iter(candidates), context, &self.0) {
            Some((node, reason)) => Verdict::node(node, reason),
            None => Verdict::no_preference("no node has slots"),
        }
    }
}

fn set(limits: &mut Limits, key: &str, value: &str) -> Result<(), &'static str> {
    match key {
        "max-imbalance" => {
            let percent = value.parse::<u32>().ok().filter(|percent| (1..=10_000).contains(percent));
            limits.max_imbalance =
                percent.ok_or("`max-imbalance` must be a whole percentage from 1 to 10000, such as 10")?;
        }
        "zone-label" => {
            let label =
                ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
            let label = label.filter(|label| !label.is_empty() && !label.contains(['"', '\'', '\\']));
            limits.zone_label = label.ok_or("`zone-label` must be the name of a label in quotes")?.into();
        }
        _ => return Err("expected `max-imbalance = PERCENT` or `zone-label = \"NAME\"`"),
    }
    Ok(())
}

export_policy!(Locality);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_keys_are_optional() {
        assert_eq!(Locality::configure("").unwrap().0, Limits::default());
        let text = "\u{feff}# Limits\rmax-imbalance=25 # percent\r\n\r\n zone-label = 'rack'";
        let limits = Locality::configure(text).unwrap().0;
        assert_eq!((limits.max_imbalance, &*limits.zone_label), (25, "rack"));
    }

    #[test]
    fn an_error_names_its_line_and_what_is_expected() {
        for (text, error) in [
            ("max-imbalance = 0.1", "line 1: `max-imbalance` must be a whole percentage"),
            ("\nzone-label = rack", "line 2: `zone-label` must be"),
            ("[[place]]", "line 1: expected `max-imbalance"),
            ("max-imbalance = 5\nmax-imbalance = 6", "line 2: duplicate key"),
        ] {
            assert!(Locality::configure(text).is_err_and(|it| it.starts_with(error)), "{text}");
        }
    }
}
