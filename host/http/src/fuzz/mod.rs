//! Fuzz targets for the parsers of network input and of PostgreSQL settings. A target panics when it finds a bug.
//!
//! `tests/run long fuzz` runs them under libFuzzer. The unit tests replay `tests/tools/fuzz/corpus` and seeded
//! mutations of it.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "test code")]

mod appends;
mod batches;
mod json;
mod last_messages;
mod requests;

pub use appends::check as appends;
pub use batches::check as batches;
pub use headwater_node_store::{fuzz_password_file as password_file, fuzz_postgres_url as postgres_url};
pub use json::check as json;
pub use last_messages::check as last_messages;
pub use requests::check as requests;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use std::fs;

    fn corpus(target: &str) -> Vec<Vec<u8>> {
        let dir = format!("{}/../../tests/tools/fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
        let mut inputs: Vec<_> =
            fs::read_dir(dir).unwrap().map(|file| fs::read(file.unwrap().path()).unwrap()).collect();
        inputs.sort();
        assert!(!inputs.is_empty());
        inputs
    }

    /// A corpus entry with a few ranges replaced by random bytes or by parts of other entries.
    fn mutation(target: &str) -> impl Strategy<Value = Vec<u8>> {
        let entry = select(corpus(target));
        let part = (entry.clone(), any::<Index>(), 0..40usize).prop_map(|(bytes, at, len)| {
            bytes[at.index(bytes.len() + 1)..].iter().copied().take(len).collect()
        });
        let edit = (any::<Index>(), 0..8usize, prop_oneof![part, vec(any::<u8>(), 0..3)]);
        (entry, vec(edit, 1..4)).prop_map(|(mut input, edits)| {
            for (at, len, bytes) in edits {
                let at = at.index(input.len() + 1);
                input.splice(at..input.len().min(at + len), bytes);
            }
            input
        })
    }

    #[test]
    fn corpus_passes() {
        corpus("appends").iter().for_each(|input| super::appends(input));
        corpus("batches").iter().for_each(|input| super::batches(input));
        corpus("json").iter().for_each(|input| super::json(input));
        corpus("last_messages").iter().for_each(|input| super::last_messages(input));
        corpus("password_file").iter().for_each(|input| super::password_file(input));
        corpus("postgres_url").iter().for_each(|input| super::postgres_url(input));
        corpus("requests").iter().for_each(|input| super::requests(input));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_000))]

        #[test]
        fn fuzz_appends(input in mutation("appends")) {
            super::appends(&input);
        }

        #[test]
        fn fuzz_batches(input in mutation("batches")) {
            super::batches(&input);
        }

        #[test]
        fn fuzz_json_bodies(input in mutation("json")) {
            super::json(&input);
        }

        #[test]
        fn fuzz_last_messages(input in mutation("last_messages")) {
            super::last_messages(&input);
        }

        #[test]
        fn fuzz_password_files(input in mutation("password_file")) {
            super::password_file(&input);
        }

        #[test]
        fn fuzz_postgres_urls(input in mutation("postgres_url")) {
            super::postgres_url(&input);
        }

        #[test]
        fn fuzz_requests(input in mutation("requests")) {
            super::requests(&input);
        }
    }
}
