//! Recognizes objects that a lifecycle rule has moved to a storage class in which they cannot be read.
//!
//! S3 refuses the read with 403 and Azure with 409. The library reports the former as a lack of privileges, and the
//! latter as an object that already exists.

use crate::Store;
use crate::error::diagnosis::{causes, xml_element};
use crate::error::failure::{Failure, FailureKind, Reason};
use bytes::Bytes;
use object_store::Error;
use object_store::path::Path;

const REMEDY: &str = "move the store's objects back to a class that can be read at once, and exclude its prefix \
                      from the lifecycle rule";

/// The reason for an error, if it is about an archived object.
pub(crate) fn diagnose(error: &Error) -> Option<Reason> {
    let (Error::PermissionDenied { path, .. } | Error::AlreadyExists { path, .. }) = error else {
        return None;
    };
    let response = causes(error);
    let code = xml_element(&response, "Code")?;
    let class = match code {
        "InvalidObjectState" => s3_class(&response),
        "BlobArchived" | "BlobBeingRehydrated" => "the storage class Archive".to_owned(),
        _ => return None,
    };
    let message = format!("{path} cannot be read, because it is in {class} ({code})");
    Some(Reason { cause: FailureKind::Archived, message, remedy: Some(REMEDY) })
}

/// Amazon S3 names the class, and for Intelligent-Tiering the tier. Compatible stores may name neither.
fn s3_class(response: &str) -> String {
    match (s3_name(response, "StorageClass"), s3_name(response, "AccessTier")) {
        (Some(class), Some(tier)) => format!("the tier {tier} of the storage class {class}"),
        (Some(class), None) => format!("the storage class {class}"),
        (None, _) => "an archive storage class".to_owned(),
    }
}

fn s3_name<'a>(response: &'a str, element: &str) -> Option<&'a str> {
    let name = xml_element(response, element)?;
    let is_name = (1..=64).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
    is_name.then_some(name)
}

impl Store {
    /// Remembers the latest archived object, until a read of it succeeds or it is deleted.
    pub(crate) fn record_storage_class(&self, path: &Path, read: &Result<Bytes, Failure>) {
        match read {
            Ok(_) | Err(Failure::NotFound) => {
                self.stats().archived.lock().take_if(|(archived, _)| archived == path);
            }
            Err(Failure::Transient(reason)) if reason.cause == FailureKind::Archived => {
                *self.stats().archived.lock() = Some((path.clone(), reason.message.clone()));
            }
            Err(_) => {}
        }
    }

    /// Reads the latest archived object again, because no client may do so after it has been moved back.
    pub(crate) async fn recheck_archived(&self) {
        let archived = self.stats().archived.lock().clone();
        if let Some((path, _)) = archived {
            // The read records its own result.
            let _ = self.get_once(&path, Some(0..1)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Faults;
    use crate::{Kind, StoreCondition};
    use headwater_node_env::sim::World;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    fn message(status: u16, elements: &str) -> Option<String> {
        let path = "data/1".to_owned();
        let source =
            format!("status code: {status}: <?xml version=\"1.0\"?><Error>{elements}</Error>").into();
        let error = match status {
            403 => Error::PermissionDenied { path, source },
            _ => Error::AlreadyExists { path, source },
        };
        diagnose(&error).map(|reason| reason.message)
    }

    #[test]
    fn the_class_is_named_as_far_as_the_response_does() {
        let tiered =
            "<StorageClass>INTELLIGENT_TIERING</StorageClass><AccessTier>ARCHIVE_ACCESS</AccessTier>";
        for (status, code, elements, class) in [
            (403, "InvalidObjectState", "<StorageClass>GLACIER</StorageClass>", "the storage class GLACIER"),
            (
                403,
                "InvalidObjectState",
                tiered,
                "the tier ARCHIVE_ACCESS of the storage class INTELLIGENT_TIERING",
            ),
            (403, "InvalidObjectState", "", "an archive storage class"),
            (403, "InvalidObjectState", "<StorageClass>\x1b[2J</StorageClass>", "an archive storage class"),
            (409, "BlobArchived", "", "the storage class Archive"),
            (409, "BlobBeingRehydrated", "", "the storage class Archive"),
        ] {
            let expected = format!("data/1 cannot be read, because it is in {class} ({code})");
            assert_eq!(message(status, &format!("<Code>{code}</Code>{elements}")), Some(expected));
        }
        assert_eq!(message(403, "<Code>AccessDenied</Code>"), None);
        assert_eq!(message(409, "<Code>BlobAlreadyExists</Code>"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_archived_object_is_reported_until_it_is_readable_or_deleted() {
        for is_deleted in [false, true] {
            let faults = Faults::default();
            let objects = faults.wrap(Arc::new(InMemory::new()));
            let store = Store::from_object_store(objects, Kind::S3, World::new(1).env("n1"));
            let path = Path::from("old");
            store.create_object(&path, "contents".into()).await.unwrap();
            faults.archive("old");

            let error = store.read_object(&path).await.unwrap_err().to_string();
            assert!(error.contains("storage class GLACIER") && !error.contains("credentials"), "{error}");
            assert!(!store.is_failing());
            assert_eq!(store.counters().snapshot().denied, 0);
            store.read_object(&Path::from("other")).await.unwrap();
            store.update_condition().await;
            assert!(store.condition().archived.is_some_and(|cause| cause.contains("GLACIER")));

            faults.clear();
            if is_deleted {
                store.delete_once(&path).await.unwrap();
            }
            store.update_condition().await;
            assert_eq!(store.condition(), StoreCondition::default());
        }
    }
}
