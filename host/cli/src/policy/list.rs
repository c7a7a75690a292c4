//! `headwater policy list`.

use crate::client::{AdminClient, decode};
use crate::output::format::{cell, short_digest};
use crate::output::{print_json, print_table};
use headwater_node_admin_api::policies::{Policy, PolicyList};
use headwater_node_metadata::Digest;

pub(crate) async fn run(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/policies").await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    let list: PolicyList = decode(&body)?;
    let mut rows = Vec::new();
    // The native rule is not a stored component, but it can be active or the rollback target.
    for (state, digest) in [("previous", list.previous.as_ref()), ("active", Some(&list.active))] {
        if digest == Some(&Digest::BUILTIN.to_string()) {
            rows.push(["-", state, "native", "-", "-", "-", "-"].map(str::to_owned).to_vec());
        }
    }
    rows.extend(list.policies.iter().map(|policy| row(&list, policy)));
    print_table(&["DIGEST", "STATE", "NAME", "VERSION", "SIZE", "READY ON", "FAULTS"], &rows);
    super::config::print_summary(&list.settings);
    if let Some(reason) = list.without_effect {
        note!("{reason}");
    }
    Ok(())
}

fn row(list: &PolicyList, policy: &Policy) -> Vec<String> {
    let state = match &policy.digest {
        _ if policy.broken.is_some() => "cannot run",
        digest if list.active == *digest && list.shadow.as_ref() == Some(digest) => "active,shadow",
        digest if list.active == *digest => "active",
        digest if list.shadow.as_ref() == Some(digest) => "shadow",
        digest if list.previous.as_ref() == Some(digest) => "previous",
        _ => "",
    };
    vec![
        short_digest(&policy.digest),
        state.to_owned(),
        cell(&policy.name),
        cell(&policy.version),
        cell(policy.size),
        cell(&policy.ready_on),
        cell(policy.faults),
    ]
}
