//! Makes room for a pushed policy, so that a pipeline can deploy under one name any number of times.

use crate::metadata::{check_outcome, latest_view};
use crate::{AdminState, Problem};
use headwater_node_metadata::{Command, Digest, MAX_COMPONENTS, MAX_POLICIES, Outcome, Rejection, State};
use http::StatusCode;

/// A component that is about to be stored.
#[derive(Clone, Copy)]
pub(crate) struct Upload<'a> {
    pub name: &'a str,
    pub digest: Digest,
    pub bytes: usize,
}

/// Removes as many old versions with the same name as necessary, and returns their digests.
pub(crate) async fn make_room(state: &AdminState, upload: Upload<'_>) -> Result<Vec<String>, Problem> {
    let obsolete = versions_to_remove(&*latest_view(state).await, upload).ok_or_else(|| {
        let detail = format!(
            "a cluster stores up to {MAX_POLICIES} policies with {MAX_COMPONENTS} bytes in all, remove one first"
        );
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    })?;

    let mut removed = Vec::new();
    for policy in obsolete {
        let result = state.metadata.propose(crate::audit::authored(Command::RemovePolicy { policy })).await;
        // A concurrent push may have removed it.
        if !matches!(result, Ok(Outcome::Rejected(Rejection::NoPolicy(_)))) {
            check_outcome(result)?;
            tracing::info!(name = upload.name, %policy, "removed an old version of a policy to make room");
            removed.push(policy.to_string());
        }
    }
    Ok(removed)
}

/// `None` if the upload would not fit anyway.
fn versions_to_remove(view: &State, upload: Upload<'_>) -> Option<Vec<Digest>> {
    if view.policy(upload.digest).is_some() {
        return Some(Vec::new());
    }
    let active = view.active_policy();
    let in_use = [Some(active.policy), active.previous(), active.shadow];
    let versions = view.policies().filter(|policy| &*policy.name == upload.name);
    let mut unused = Vec::from_iter(versions.filter(|policy| !in_use.contains(&Some(policy.digest))));
    unused.sort_by_key(|policy| policy.put_index);

    let count = view.policies().count() + 1;
    let mut bytes = view.policies().map(|policy| policy.component.len()).sum::<usize>() + upload.bytes;
    let mut obsolete = Vec::new();
    while count - obsolete.len() > MAX_POLICIES || bytes > MAX_COMPONENTS {
        let oldest = unused.get(obsolete.len())?;
        bytes -= oldest.component.len();
        obsolete.push(oldest.digest);
    }
    Some(obsolete)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::testing::{session, three};
    use headwater_node_metadata::{Answer, Needs};

    const MIB: usize = 1 << 20;

    #[test]
    fn only_unused_versions_of_the_name_are_removed_and_only_if_that_suffices() {
        let mut cluster = three();
        let by = session(1, 10);
        let digests = [0, 1, 2, 3, 4, 5].map(|number| {
            let name = if number == 0 { "other" } else { "mine" }.into();
            let component = vec![number; 2 * MIB + MIB / 2].into();
            let put = Command::PutPolicy { name, version: "1".into(), needs: Needs::default(), component };
            let Outcome::Applied(Answer::Policy(digest)) = cluster.propose(by, put) else {
                panic!("rejected")
            };
            digest
        });
        cluster.propose(by, Command::ActivatePolicy { policy: digests[1], after: None });
        cluster.propose(by, Command::ActivatePolicy { policy: digests[2], after: None });
        cluster.propose(by, Command::ShadowPolicy { policy: Some(digests[3]) });
        let removed = |digest, mib| {
            versions_to_remove(&cluster.state, Upload { name: "mine", digest, bytes: mib * MIB })
        };
        let new = Digest([7; 32]);
        assert_eq!(removed(new, 1).unwrap(), []);
        assert_eq!(removed(new, 2).unwrap(), digests[4..5]);
        assert_eq!(removed(new, 6).unwrap(), digests[4..]);
        assert_eq!(removed(new, 7), None);
        assert_eq!(removed(digests[5], 2).unwrap(), []);
    }
}
