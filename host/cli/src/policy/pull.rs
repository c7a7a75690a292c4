//! `headwater policy pull`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, sanitize, short_digest};
use crate::output::{out, print_json};
use crate::paths;
use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_node_admin_api::policies::{FailureMode, PolicyComponent, PolicyList};
use headwater_node_admin_api::values::shell_word;
use headwater_node_env::Env;
use headwater_node_policy::{CheckError, all_is_metered};
use serde_json::json;
use std::io::ErrorKind;
use std::path::Path;

pub(crate) async fn run(
    client: &AdminClient,
    env: &Env,
    policy: Option<String>,
    as_json: bool,
) -> Result<()> {
    let list: PolicyList = decode(&client.get("/admin/policies").await?)?;
    let reference = policy.unwrap_or_else(|| list.active.clone());
    let path = format!("{}/component", paths::admin_policy(&reference));
    let body = client.get(&path).await.context("cannot pull the policy")?;
    let PolicyComponent { name, digest, component, config, on_failure } = decode(&body)?;

    let component = BASE64_STANDARD.decode(component).unwrap_or_default();
    ensure!(
        headwater_node_policy::digest_of(&component).to_string() == digest,
        "cannot pull the policy: the response does not match its digest; try again"
    );

    // The name must not select another directory, and needs no quotes in a shell.
    let stem = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
    let component_file = format!("{stem}.wasm");
    let config_file = (!config.is_empty()).then(|| format!("{stem}.config"));
    let mut files = vec![(component_file.as_str(), component.as_slice())];
    files.extend(config_file.as_deref().map(|file| (file, config.as_bytes())));
    save(env, &files)?;

    if as_json {
        print_json(
            &json!({ "name": name, "digest": digest, "component": component_file, "config": config_file }),
        );
        return Ok(());
    }

    for (file, _) in &files {
        out!("{file}");
    }
    let is_active = digest == list.active;
    let flag = config_file.as_ref().map(|file| format!(" --config {file}")).unwrap_or_default();
    note!(
        "pulled {} ({}); test it with `headwater policy test {component_file} SCENARIO{flag}`",
        sanitize(&name),
        short_digest(&digest)
    );
    if config_file.is_none() && is_active {
        note!("saved no configuration, because the policy runs without one");
    } else if config_file.is_none() {
        note!(
            "saved no configuration, because the cluster keeps none for this policy. If it needs one, pass your \
             own file as --config"
        );
    }

    let saved = Saved {
        name: &name,
        component_file: &component_file,
        config_file: config_file.as_deref(),
        on_failure,
        needs_trust: matches!(all_is_metered(&component), Err(CheckError::Parts(_) | CheckError::Listed(_))),
    };
    note!("deploy it with `{}`", sanitize(&deploy_command(&saved, &list)));
    Ok(())
}

/// What a deployment of the saved files needs to know.
struct Saved<'a> {
    name: &'a str,
    component_file: &'a str,
    config_file: Option<&'a str>,
    on_failure: Option<FailureMode>,
    needs_trust: bool,
}

/// Names the settings, because `deploy` would keep the active value of one that is left out.
fn deploy_command(saved: &Saved<'_>, list: &PolicyList) -> String {
    let mut command =
        format!("headwater policy deploy {} --name {}", saved.component_file, shell_word(saved.name));

    let is_update = list.policies.iter().any(|it| it.digest == list.active && it.name == saved.name);
    if let Some(file) = saved.config_file {
        command += &format!(" --config {file}");
    } else if is_update && !list.settings.config.is_empty() {
        command += " --config /dev/null";
    }

    if let Some(mode) = saved.on_failure {
        command += &format!(" --on-failure {}", cell(mode));
    }
    if saved.needs_trust {
        command += " --trusted";
    }
    command
}

/// Writes none of the files if one exists with other contents.
fn save(env: &Env, files: &[(&str, &[u8])]) -> Result<()> {
    for (file, contents) in files {
        match env.disk.read_up_to(Path::new(file), contents.len()) {
            Ok(Some(existing)) if existing == *contents => {}
            Ok(_) => bail!(
                "cannot save the policy: {file} exists with other contents; move it, or use another directory"
            ),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot save the policy as {file}")),
        }
    }

    for (file, contents) in files {
        let written = env.disk.write_atomic(Path::new(file), contents);
        written.with_context(|| format!("cannot save the policy as {file}"))?;
    }
    Ok(())
}
