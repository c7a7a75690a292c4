//! Tells the operator when the flags describe another policy than the active one.

use super::flags::{PolicyFiles, PolicyFlags};
use crate::policy_source::Kind;
use headwater_node_admin_api::values::shell_word;
use headwater_node_env::Env;
use headwater_node_metadata::View;
use headwater_node_metadata::decision::OnFailure;
use headwater_node_policy::{CheckError, all_is_metered, digest_of};
use std::path::Path;

/// The warning, unless the cluster runs exactly what the flags say. Blocks, but compiles nothing.
pub(super) fn warning(env: &Env, flags: &PolicyFlags, view: &View) -> Option<String> {
    let files = match flags.read(env) {
        Ok(files) => files,
        Err(error) => {
            return Some(format!("ignoring --initial-policy: {error:#}. The cluster keeps its policy"));
        }
    };
    let active = view.policy_settings();
    let difference = if digest_of(&files.component) != view.active_policy().policy {
        "another policy"
    } else if files.config != active.config {
        "this policy with another configuration"
    } else if flags.on_failure().is_some_and(|mode| mode != active.on_failure) {
        "this policy with another failure mode"
    } else {
        return None;
    };
    Some(format!(
        "ignoring --initial-policy: it applies only to a new cluster, and this one keeps {difference}. To switch to \
         what the flags say, run `{}`",
        deploy_command(flags, &files, view)
    ))
}

/// Names even an empty configuration, because `deploy` would keep the active one.
fn deploy_command(flags: &PolicyFlags, files: &PolicyFiles, view: &View) -> String {
    let mut command = format!("headwater policy deploy {}", path_argument(flags.file()));
    if let Some(config) = &flags.initial_policy_config {
        command += &format!(" --config {}", path_argument(config));
    } else if files.kind != Kind::Rules && !view.policy_settings().config.text().is_empty() {
        command += " --config /dev/null";
    }
    command += match flags.on_failure() {
        Some(OnFailure::Fallback) => " --on-failure fallback",
        Some(OnFailure::Refuse) => " --on-failure refuse",
        None => "",
    };
    if let Some(name) = &flags.initial_policy_name {
        command += &format!(" --name {}", shell_word(name));
    }
    if matches!(all_is_metered(&files.component), Err(CheckError::Parts(_) | CheckError::Listed(_))) {
        command += " --trusted";
    }
    command
}

fn path_argument(path: &Path) -> String {
    shell_word(&path.display().to_string())
}
