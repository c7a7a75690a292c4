//! Finds a store that has files in a data directory, so that a repair which empties the directory destroys them.

use super::{is_new, real_directory, resolve};
use anyhow::{Error, anyhow};
use headwater_node_server::Notice;
use headwater_node_store::layout;
use std::path::{Path, PathBuf};

/// A store and a data directory of which one lies in the other.
#[derive(Clone, Debug)]
pub(crate) struct Overlap {
    store: PathBuf,
    data: PathBuf,
    /// The folder of the store that overlaps, unless the whole store is in the data directory.
    folder: Option<&'static str>,
}

impl Overlap {
    /// A data directory may lie in a store's directory, as long as it is outside the folders that the store uses.
    pub(crate) fn find(store_url: &str, data: &Path) -> Option<Overlap> {
        let store = real_directory(store_url)?;
        let data = resolve(data);
        if store.starts_with(&data) {
            return Some(Overlap { store, data, folder: None });
        }

        let folder = layout::FOLDERS.into_iter().find(|folder| {
            let path = resolve(&store.join(folder));
            path.starts_with(&data) || data.starts_with(&path)
        })?;
        Some(Overlap { store, data, folder: Some(folder) })
    }

    /// Whether it is in use already. Earlier releases allowed that, and such a node must still start.
    pub(crate) fn exists(&self) -> bool {
        !is_new(&self.store) && (self.folder.is_none() || is_data_directory(&self.data))
    }

    /// Whether the data directory is in one of the store's folders.
    pub(crate) fn is_in_folder(&self) -> bool {
        self.folder.is_some()
    }

    /// Why it must not be created.
    pub(crate) fn refusal(&self) -> String {
        format!(
            "cannot use this data directory: {}, and several repairs empty the data directory; set --data to a \
             directory beside the store",
            self.describe()
        )
    }

    /// The finding for `headwater doctor`.
    pub(crate) fn notice(&self) -> Notice {
        let message = format!("{}, so a repair that empties it would destroy stored data", self.describe());
        let remedy = format!(
            "do not delete or empty {}. Stop the node, copy that directory to a place outside the store, and set \
             --data to the copy",
            self.data.display()
        );
        Notice { message, remedy }
    }

    /// What to bear in mind during a repair.
    pub(crate) fn warning(&self) -> String {
        format!(
            "{}, so do not delete or empty that directory. Where a repair needs an empty one, keep the store and set \
             --data to a new directory",
            self.describe()
        )
    }

    fn describe(&self) -> String {
        let store = self.store.display();
        let data = self.data.display();
        match self.folder {
            None => format!("the store {store} is inside the data directory {data}"),
            Some(folder) => {
                format!("the folder `{folder}` of the store {store} overlaps the data directory {data}")
            }
        }
    }
}

/// Adds a warning to an error whose remedy is an empty data directory.
pub(crate) fn spare_store(error: Error, overlap: Option<Overlap>) -> Error {
    let message = format!("{error:#}");
    match overlap {
        Some(overlap) if message.contains("empty") => anyhow!("{message}. Caution: {}", overlap.warning()),
        _ => error,
    }
}

pub(super) fn is_data_directory(directory: &Path) -> bool {
    ["identity", "lock"].iter().all(|name| directory.join(name).is_file())
}
