//! Stored forms of openraft's types, so that updating the library cannot change a file format.

use crate::error::DecodeError;
use crate::types::{self, MemberInfo, Proposal};
use headwater_node_metadata::{self as metadata, NodeId};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LogId {
    term: u64,
    leader: u64,
    index: u64,
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> LogId {
        LogId { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl LogId {
    pub(crate) fn load(self) -> types::LogId {
        types::LogId::new(types::LeaderId { term: self.term, node_id: self.leader }, self.index)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    leader: u64,
    committed: bool,
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Vote {
        Vote { term: vote.leader_id.term, leader: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl Vote {
    pub(crate) fn load(self) -> types::Vote {
        let leader_id = types::LeaderId { term: self.term, node_id: self.leader };
        openraft::Vote { leader_id, committed: self.committed }
    }
}

#[derive(Serialize, Deserialize)]
struct Membership {
    /// Two sets during joint consensus.
    voters: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, NodeId>,
}

impl From<&openraft::Membership<u64, MemberInfo>> for Membership {
    fn from(membership: &openraft::Membership<u64, MemberInfo>) -> Membership {
        let members = membership.nodes().map(|(member, info)| (*member, info.node)).collect();
        Membership { voters: membership.get_joint_config().clone(), members }
    }
}

impl Membership {
    fn load(self) -> Result<openraft::Membership<u64, MemberInfo>, DecodeError> {
        let members: BTreeMap<_, _> =
            self.members.into_iter().map(|(member, node)| (member, MemberInfo { node })).collect();
        openraft::Membership::new(self.voters, members)
            .map_err(|error| format!("invalid membership: {error}").into())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
enum Payload {
    Blank,
    Normal(Arc<metadata::Entry>),
    Membership(Membership),
}

impl From<&types::Entry> for Entry {
    fn from(entry: &types::Entry) -> Entry {
        let payload = match &entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(proposal) => Payload::Normal(proposal.0.clone()),
            EntryPayload::Membership(membership) => Payload::Membership(membership.into()),
        };
        Entry { id: entry.log_id.into(), payload }
    }
}

impl Entry {
    pub(crate) fn load(self) -> Result<types::Entry, DecodeError> {
        let payload = match self.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Normal(entry) => EntryPayload::Normal(Proposal(entry)),
            Payload::Membership(membership) => EntryPayload::Membership(membership.load()?),
        };
        Ok(openraft::Entry { log_id: self.id.load(), payload })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotMeta {
    last: Option<LogId>,
    membership_id: Option<LogId>,
    membership: Membership,
    /// Always empty.
    reserved: String,
}

impl From<&types::SnapshotMeta> for SnapshotMeta {
    fn from(meta: &types::SnapshotMeta) -> SnapshotMeta {
        SnapshotMeta {
            last: meta.last_log_id.map(LogId::from),
            membership_id: meta.last_membership.log_id().map(LogId::from),
            membership: meta.last_membership.membership().into(),
            reserved: String::new(),
        }
    }
}

impl SnapshotMeta {
    pub(crate) fn load(self) -> Result<types::SnapshotMeta, DecodeError> {
        let last_membership =
            types::StoredMembership::new(self.membership_id.map(LogId::load), self.membership.load()?);
        Ok(types::SnapshotMeta { last_log_id: self.last.map(LogId::load), last_membership })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;
    use headwater_node_metadata::codec;

    /// Version 14 bytes of two voter sets and three members.
    const JOINT: [u8; 13] = [2, 1, 7, 2, 7, 8, 3, 7, 1, 8, 2, 9, 3];

    // Peer messages still use openraft's layout, so these tests also fail if an update changes it.
    #[test]
    fn entry_layout_is_pinned() {
        let cases: [(&[u8], &[u8]); 3] = [
            (&[0], b"\xa5Blank"),
            (&[1, 2, 3, 4], b"\x81\xa6Normal\x81\xa6Silent\x92\x03\x04"),
            (
                &[&[2][..], &JOINT].concat(),
                b"\x81\xaaMembership\x92\x92\x91\x07\x92\x07\x08\x83\x07\x01\x08\x02\x09\x03",
            ),
        ];
        for (v14, v15) in cases {
            let v14 = [&[5, 7, 9], v14].concat();
            let v15 = [&[0x92, 0x93, 5, 7, 9], v15].concat();
            let entry = wire::decode::<Entry>(&v14).unwrap().load().unwrap();
            assert_eq!(wire::encode(&entry), v14);
            assert_eq!(wire::encode(&Entry::from(&entry)), v14);
            assert_eq!(codec::encode(&Entry::from(&entry)), v15);
            assert_eq!(codec::decode::<Entry>(&v15).unwrap().load().unwrap(), entry);
        }
    }

    #[test]
    fn vote_and_snapshot_layouts_are_pinned() {
        let vote = wire::decode::<Vote>(&[5, 7, 1]).unwrap().load();
        assert_eq!(wire::encode(&vote), [5, 7, 1]);
        assert_eq!(wire::encode(&Vote::from(vote)), [5, 7, 1]);
        for bytes in [[&[1, 5, 7, 9, 1, 4, 8, 6][..], &JOINT, &[0]].concat(), vec![0; 5]] {
            let meta = wire::decode::<SnapshotMeta>(&bytes).unwrap().load().unwrap();
            assert_eq!(wire::encode(&meta), bytes);
            assert_eq!(wire::encode(&SnapshotMeta::from(&meta)), bytes);
        }
    }
}
