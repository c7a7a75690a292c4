//! The policies that are embedded in the binary.

use std::collections::BTreeSet;

macro_rules! embed {
    ($($name:literal),*) => {
        &[$(($name, include_bytes!(concat!("../prebuilt/", $name, ".wasm")))),*]
    };
}

static POLICIES: &[(&str, &[u8])] = embed![
    "highest-id",
    "least-loaded",
    "least-ratio",
    "locality",
    "pack",
    "rendezvous",
    "reserved",
    "rules",
    "tenant-shuffle",
    "zone-affinity"
];

/// Returns the component with this name.
pub fn get(name: &str) -> Option<&'static [u8]> {
    POLICIES.iter().find(|(known, _)| *known == name).map(|(_, component)| *component)
}

/// Returns all names in alphabetical order.
pub fn names() -> impl Iterator<Item = &'static str> {
    POLICIES.iter().map(|(name, _)| *name)
}

/// The named addresses that a configuration of `rules` redirects to. A policy cannot see which ones the nodes have.
pub fn addresses_in_rules(config: &str) -> BTreeSet<String> {
    let Ok(file) = config.parse::<toml::Table>() else { return BTreeSet::new() };
    let routes = file.get("route").and_then(toml::Value::as_array).into_iter().flatten();
    routes.filter_map(|route| Some(route.get("address")?.as_str()?.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_in_each_form_of_a_file() {
        for config in ["\u{feff}[[route]]\r\naddress = 'a'\r\n[[route]]\r\n", "route = [{ address = \"a\" }]"]
        {
            assert_eq!(Vec::from_iter(addresses_in_rules(config)), ["a"], "{config}");
        }
        assert!(addresses_in_rules("# address = 'a'").is_empty());
    }
}
