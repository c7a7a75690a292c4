//! Chooses the data directory of `--single`, and says what to do about one that cannot be written.

use anyhow::anyhow;
use headwater_node_env::Env;
use headwater_node_server::{DirError, NodeError, Notice, Settings};
use rustix::fs::{Access, access};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const NAME: &str = "headwater-data";

/// The working directory of our image is writable. In other images, a user can often write only to `/tmp`.
pub(crate) fn default() -> PathBuf {
    if obstacle().is_some() { std::env::temp_dir().join(NAME) } else { PathBuf::from(NAME) }
}

/// The data directory of a node that has the variables and the working directory of this process.
pub(crate) fn of_local_node(env: &Env) -> Option<PathBuf> {
    let config = std::env::var_os("HEADWATER_CONFIG").map(PathBuf::from);
    let settings = crate::probe::read_settings(env, config.as_deref()).ok()?;
    Some(settings.get_one("data").cloned().unwrap_or_else(default))
}

/// Why the default cannot be in the working directory.
fn obstacle() -> Option<ErrorKind> {
    let writable = access(NAME, Access::WRITE_OK).or_else(|_| access(".", Access::WRITE_OK));
    writable.err().map(|error| error.kind())
}

/// Describes the fallback to a temporary directory, if these settings use it.
pub(crate) fn fallback(settings: &Settings) -> Option<Notice> {
    if settings.explicit.data {
        return None;
    }
    let kind = obstacle()?;
    let state = match kind {
        ErrorKind::ReadOnlyFilesystem => "is read-only".to_owned(),
        _ => format!("is not writable by uid {}", uid()),
    };
    let message = format!(
        "the working directory {} {state}, so the data directory falls back to {}",
        absolute(Path::new(".")).display(),
        settings.node.data.display()
    );
    Some(Notice { message, remedy: remedy(kind, Path::new(NAME)) })
}

/// Adds the remedy if `error` says that the data directory cannot be written.
pub(crate) fn explain(error: anyhow::Error, data: &Path, fallback: Option<Notice>) -> anyhow::Error {
    let Some(NodeError::Dir(DirError::Io { error: cause, .. })) = error.downcast_ref() else { return error };
    let remedy = match (fallback, cause.kind()) {
        (Some(fallback), _) => fallback.remedy,
        (None, kind @ (ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied)) => remedy(kind, data),
        _ => return error,
    };
    anyhow!("cannot write the data directory: {error:#}; {remedy}")
}

fn remedy(kind: ErrorKind, data: &Path) -> String {
    let volume = mount_point(data);
    let volume = volume.display();
    let action = match kind {
        ErrorKind::ReadOnlyFilesystem => format!("mount a volume at {volume} that uid {} can write", uid()),
        _ => format!("if {volume} is the node's volume, make uid {} the owner of it and its files", uid()),
    };
    format!("{action}, or set --data (HEADWATER_DATA) to a writable directory")
}

/// Prefers the working directory, because a new volume there inherits its owner from our image.
fn mount_point(data: &Path) -> PathBuf {
    let data = absolute(data);
    let working = absolute(Path::new("."));
    if data.starts_with(&working) && working.parent().is_some() { working } else { data }
}

/// The absolute form of a path, or the path itself if the working directory is gone.
pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_only_root_is_an_error_that_says_what_to_mount() {
        let working = std::env::current_dir().unwrap();
        for (data, volume) in [(NAME, working.as_path()), ("/data/node", Path::new("/data/node"))] {
            let cause = DirError::Io { path: data.into(), error: ErrorKind::ReadOnlyFilesystem.into() };
            let error = explain(NodeError::Dir(cause).into(), Path::new(data), None).to_string();
            assert!(error.contains(&format!("mount a volume at {} ", volume.display())), "{error}");
        }
    }
}
