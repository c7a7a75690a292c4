//! Builds and parses every object key in the store.
//!
//! Prefixes end at a path segment boundary, so node 1 never matches the objects of node 10.

use headwater_node_metadata::{Epoch, LogPoint, NodeId, ObjectKey, Session, WalSeq};
use object_store::path::Path;

/// The folder of the automatic restores that may have left an archive behind.
pub const RESTORES: &str = "restores";
/// The folder through which a standby watches its successor.
pub const STANDBY: &str = "standby";
/// The folder of the records of recent starts.
pub const STARTS: &str = "starts";

/// The first segment of every key that has several.
pub const FOLDERS: [&str; 12] = [
    "backup",
    "data",
    "files",
    "generations",
    "meta",
    "peers",
    "probe",
    "reached",
    RESTORES,
    STANDBY,
    STARTS,
    "wal",
];

/// The objects and prefixes of which any one shows that a place holds a cluster, a WAL store or a backup.
pub fn marks() -> [Path; 4] {
    [cluster(), wal_store_owner(), archives(), backup_journal()]
}

/// The object that holds the id of the cluster.
pub fn cluster() -> Path {
    Path::from("cluster")
}

/// The object that marks a separate WAL store. It holds the id of the cluster's main store.
pub fn wal_store_owner() -> Path {
    Path::from("wal-store")
}

/// The object in which a WAL store lists the locations of its main store, one per line.
pub fn main_store() -> Path {
    Path::from("main-store")
}

/// The object that holds the Raft cluster id after the `number`-th restore.
pub fn generation(number: u64) -> Path {
    if number == 0 { cluster() } else { Path::from(format!("generations/{number}")) }
}

/// Prefix of all generations after the first.
pub fn generations() -> Path {
    Path::from("generations")
}

/// Prefix of all metadata archives.
pub fn archives() -> Path {
    Path::from("meta")
}

/// Prefix of one generation's metadata archive.
pub fn archive(cluster: u128) -> Path {
    Path::from(format!("{}/{cluster:032x}", archives()))
}

/// The peer addresses of one node.
pub fn peer(node: NodeId) -> Path {
    Path::from(format!("peers/{node}"))
}

/// Prefix of the peer addresses.
pub fn peers() -> Path {
    Path::from("peers")
}

/// A GC watermark: records that the metadata log reached `point`.
pub fn reached(point: LogPoint) -> Path {
    Path::from(format!("reached/{:020}-{:020}", point.term, point.index))
}

/// Prefix of the GC watermarks.
pub fn all_reached() -> Path {
    Path::from("reached")
}

/// An entry of a backup's journal. Entry 0 exists in every store that a backup was written to.
pub fn backup_entry(number: u64) -> Path {
    backup_journal().join(format!("{number:020}"))
}

/// Prefix of a backup's journal.
pub fn backup_journal() -> Path {
    Path::from("backup/journal")
}

/// The metadata snapshot written by a backup run.
pub fn backup_state(run: u64) -> Path {
    backup_states().join(format!("{run:020}"))
}

/// Prefix of a backup's metadata snapshots.
pub fn backup_states() -> Path {
    Path::from("backup/states")
}

/// A backup run's list of the data objects that only earlier states reference.
pub fn backup_obsolete(run: u64) -> Path {
    all_backup_obsolete().join(format!("{run:020}"))
}

/// Prefix of those lists.
pub fn all_backup_obsolete() -> Path {
    Path::from("backup/obsolete")
}

/// Prefix of all data objects.
pub fn all_data() -> Path {
    Path::from("data")
}

/// Prefix of all WAL objects.
pub fn all_wals() -> Path {
    Path::from("wal")
}

/// Prefix of the probe objects.
pub fn probes() -> Path {
    Path::from("probe")
}

/// A temporary object that tests the store at startup.
pub fn probe(nonce: u128) -> Path {
    Path::from(format!("probe/{nonce:032x}"))
}

/// A temporary object that tells a session, which has this process nonce, that its WAL is being sealed.
pub(crate) fn seal_notice(session: Session, nonce: u128) -> Path {
    probe(nonce ^ u128::from(session.epoch.0))
}

/// An object of the write-ahead log of a session.
pub fn wal(session: Session, seq: WalSeq) -> Path {
    Path::from(format!("wal/{}/{}/{seq:020}", session.node, session.epoch))
}

/// Prefix of a session's WAL objects.
pub fn wal_of(session: Session) -> Path {
    Path::from(format!("wal/{}/{}", session.node, session.epoch))
}

/// The directory of a file WAL. No object key has this prefix, so a put cannot recreate it after the seal.
pub fn log_folder(session: Session) -> Path {
    Path::from(format!("files/{}/{}", session.node, session.epoch))
}

/// The directory of a sealed file WAL.
pub fn sealed_folder(session: Session) -> Path {
    // Planted bug: see tests/simulation/workloads/planted.rs.
    headwater_node_env::fail_point_blocking!("bug.skip_seal", {
        return log_folder(session);
    });
    Path::from(format!("files/{}/{}.sealed", session.node, session.epoch))
}

/// A data object.
pub fn data(key: ObjectKey) -> Path {
    Path::from(format!("data/{}/{}/{:020}", key.session.node, key.session.epoch, key.number))
}

/// Prefix of a session's data objects.
pub fn data_of(session: Session) -> Path {
    Path::from(format!("data/{}/{}", session.node, session.epoch))
}

/// Prefix of the data objects of all sessions of a node.
pub(crate) fn data_of_node(node: NodeId) -> Path {
    Path::from(format!("data/{node}"))
}

/// Parses the canonical key of a data object.
pub fn parse_data(path: &Path) -> Option<ObjectKey> {
    let (session, number) = parse("data", path)?;
    Some(ObjectKey { session, number })
}

/// Parses the canonical key of a WAL object.
pub fn parse_wal(path: &Path) -> Option<(Session, WalSeq)> {
    let (session, number) = parse("wal", path)?;
    Some((session, WalSeq(number)))
}

/// Parses the key of a GC watermark.
pub fn parse_reached(path: &Path) -> Option<LogPoint> {
    let (term, index) = path.as_ref().strip_prefix("reached/")?.split_once('-')?;
    let point = LogPoint { term: term.parse().ok()?, index: index.parse().ok()? };
    (reached(point) == *path).then_some(point)
}

/// Parses the key of a generation after the first.
pub fn parse_generation(path: &Path) -> Option<u64> {
    let number = path.as_ref().strip_prefix("generations/")?.parse().ok()?;
    (generation(number) == *path).then_some(number)
}

/// Parses the key of a peer address.
pub fn parse_peer(path: &Path) -> Option<NodeId> {
    let node = NodeId(path.as_ref().strip_prefix("peers/")?.parse().ok()?);
    (peer(node) == *path).then_some(node)
}

fn parse(kind: &str, path: &Path) -> Option<(Session, u64)> {
    let mut parts = path.as_ref().split('/');
    if parts.next()? != kind {
        return None;
    }
    let node = NodeId(parts.next()?.parse().ok()?);
    let epoch = Epoch(parts.next()?.parse().ok()?);
    let number: u64 = parts.next()?.parse().ok()?;
    let exact = format!("{kind}/{node}/{epoch}/{number:020}");
    (exact == path.as_ref()).then_some((Session { node, epoch }, number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed_exactly() {
        let session = Session { node: NodeId(1), epoch: Epoch(7) };
        let key = ObjectKey { session, number: 3 };
        assert_eq!(parse_data(&data(key)), Some(key));
        assert_eq!(parse_wal(&wal(session, WalSeq(u64::MAX))), Some((session, WalSeq(u64::MAX))));
        assert_eq!(parse_data(&wal(session, WalSeq(3))), None);
        for foreign in
            ["data/1/7/3", "data/01/7/00000000000000000003", "data/1/7/00000000000000000003/x", "data/1/7"]
        {
            assert_eq!(parse_data(&Path::from(foreign)), None, "{foreign}");
        }
        assert_eq!(parse_peer(&peer(NodeId(12))), Some(NodeId(12)));
        assert_eq!(parse_peer(&Path::from("peers/012")), None);
        let point = LogPoint { term: 3, index: u64::MAX };
        assert_eq!(parse_reached(&reached(point)), Some(point));
        assert_eq!(parse_reached(&Path::from("reached/3-4")), None);
    }

    #[test]
    fn prefixes_end_at_a_segment() {
        let one = Session { node: NodeId(1), epoch: Epoch(1) };
        let ten = Session { node: NodeId(10), epoch: Epoch(1) };
        assert!(data(ObjectKey { session: one, number: 0 }).prefix_matches(&data_of(one)));
        assert!(!data(ObjectKey { session: ten, number: 0 }).prefix_matches(&data_of(one)));
        assert!(!wal(ten, WalSeq(0)).prefix_matches(&wal_of(one)));
        let later = Session { node: NodeId(1), epoch: Epoch(10) };
        assert!(!wal(later, WalSeq(0)).prefix_matches(&wal_of(one)));
    }
}
