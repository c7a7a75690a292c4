//! Settings that select a format.

use serde::{Deserialize, Serialize};

/// Format of a session's write-ahead log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum WalForm {
    /// Append to files if the store is on a local file system; otherwise use objects.
    #[default]
    Files,
    /// One object per group commit.
    Objects,
}

impl From<WalForm> for headwater_node_metadata::WalFormat {
    fn from(format: WalForm) -> headwater_node_metadata::WalFormat {
        match format {
            WalForm::Files => headwater_node_metadata::WalFormat::Files,
            WalForm::Objects => headwater_node_metadata::WalFormat::Objects,
        }
    }
}

/// Log output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}
