//! The mode that `--join`, `--auto-restore` and `--single` select together.

use super::Settings;

/// How a node relates to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The node bootstraps a cluster if there is none.
    Default,
    /// `--join`: the node never bootstraps.
    Join,
    /// `--auto-restore`: it is the only node, and replaces a useless data directory.
    AutoRestore,
    /// `--single`: the same, on a platform that starts and stops containers.
    Container,
}

impl Mode {
    /// Whether this is the only node, which restores itself from the store when necessary.
    pub(crate) fn restores_itself(self) -> bool {
        matches!(self, Mode::AutoRestore | Mode::Container)
    }

    /// Whether the node runs with `--single`.
    pub(crate) fn is_container(self) -> bool {
        self == Mode::Container
    }
}

impl Settings {
    pub(crate) fn mode(&self) -> Mode {
        if self.cluster.single {
            Mode::Container
        } else if self.cluster.auto_restore {
            Mode::AutoRestore
        } else if self.cluster.join.is_empty() {
            Mode::Default
        } else {
            Mode::Join
        }
    }
}
