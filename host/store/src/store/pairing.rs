//! Ties a WAL store to the location of its main store. A copy of the main store has the same id and names the same
//! WALs, so nothing in it tells it from the original. See `docs/design/storage.md`.

use crate::{Store, StoreError, layout};
use bytes::Bytes;
use std::time::Duration;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// What a WAL store says about a main store.
pub enum Pairing {
    /// It lists that store's location.
    Recorded,
    /// It lists none: it is new, an earlier release has used it, or an operator has deleted the list.
    Unrecorded,
    /// It lists only other locations. Holds the refusal.
    Elsewhere(StoreError),
}

impl Pairing {
    /// Fails if the main store may be a copy.
    pub fn check(self) -> Result<(), StoreError> {
        match self {
            Pairing::Recorded | Pairing::Unrecorded => Ok(()),
            Pairing::Elsewhere(refusal) => Err(refusal),
        }
    }
}

impl Store {
    /// Compares the location of `main` with those that this WAL store, at `url`, has recorded.
    pub async fn pairing(&self, main: &Store, url: &str) -> Result<Pairing, StoreError> {
        let Some(own) = main.location_line() else { return Ok(Pairing::Recorded) };
        let recorded = self.main_locations().await?;

        Ok(if recorded.contains(&own) {
            Pairing::Recorded
        } else if recorded.is_empty() {
            Pairing::Unrecorded
        } else {
            let recorded = recorded.join(" or ").into();
            Pairing::Elsewhere(StoreError::PairedElsewhere { url: url.into(), recorded, own: own.into() })
        })
    }

    /// Adds the location of `main` to those that this WAL store has recorded.
    pub async fn pair_with(&self, main: &Store) -> Result<(), StoreError> {
        let Some(own) = main.location_line() else { return Ok(()) };
        let mut locations = self.main_locations().await?;
        if locations.contains(&own) {
            return Ok(());
        }

        locations.push(own);
        let path = layout::main_store();
        let text = Bytes::from(locations.join("\n") + "\n");
        let written = self.retry(|| self.overwrite_once(&path, text.clone(), WRITE_TIMEOUT)).await;
        written.map(drop).map_err(|reason| reason.failed(format!("write {path}")))
    }

    async fn main_locations(&self) -> Result<Vec<String>, StoreError> {
        let text = self.read_object(&layout::main_store()).await?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&text).lines().filter(|line| !line.is_empty()).map(printable).collect())
    }

    fn location_line(&self) -> Option<String> {
        self.inner.location.as_deref().map(printable)
    }
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::Env;

    /// `store` is a URL, followed by variables.
    fn location(store: &str) -> String {
        let mut words = store.split(' ');
        let url = words.next().unwrap();
        let variables = words.filter_map(|word| word.split_once('='));
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Store::open_with(url, Env::real(), variables).unwrap().location_line().unwrap()
    }

    #[tokio::test]
    async fn a_location_depends_on_the_place_and_not_on_its_spelling() {
        let s3 = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret";
        let azure = "AZURE_STORAGE_ACCOUNT_KEY=c2VjcmV0 AZURE_STORAGE_ENDPOINT=https://localhost";
        let places = [
            vec![
                format!("s3://b/p {s3} AWS_ENDPOINT=https://localhost:1"),
                format!("s3://b/p/ {s3} AWS_ENDPOINT_URL=https://LOCALHOST:1/ AWS_REGION=eu-west-1"),
                format!(
                    "s3://b/p {s3} AWS_ENDPOINT=https://localhost:2 AWS_ENDPOINT_URL_S3=https://localhost:1"
                ),
            ],
            vec![format!("s3://b/p {s3} AWS_ENDPOINT=https://localhost:2")],
            vec![format!("s3://b/q {s3} AWS_ENDPOINT=https://localhost:1")],
            vec![
                format!("az://b/p {azure} AZURE_STORAGE_ACCOUNT=production"),
                format!("az://b/p {azure} AZURE_STORAGE_ACCOUNT_NAME=production"),
            ],
            vec![format!("az://b/p {azure} AZURE_STORAGE_ACCOUNT=staging")],
            vec![
                "postgres://one@localhost:1,localhost:2/db PGPASSWORD=secret".to_owned(),
                "postgresql://two@localhost:2,localhost:1/db?table=headwater&sslmode=disable".to_owned(),
            ],
            vec!["postgres://one@localhost:1,localhost:2/db?table=staging".to_owned()],
        ];

        let mut seen = Vec::new();
        for spellings in places {
            let first = location(&spellings[0]);
            assert!(!seen.contains(&first) && !first.contains("secret"), "{first}");
            for spelling in &spellings {
                assert_eq!(location(spelling), first);
            }
            seen.push(first);
        }
    }
}
