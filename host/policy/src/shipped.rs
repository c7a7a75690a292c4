//! The policies that are embedded in the binary.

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
