//! Metrics of the process and its Raft member.

use super::Scrape;
use crate::AdminState;
use headwater_node_admin_api::Phase;
use headwater_node_metadata::version;
use headwater_node_raft::is_cut_off;

pub(crate) fn collect(scrape: &mut Scrape, state: &AdminState) {
    process(scrape, state);
    raft(scrape, state);
}

fn process(scrape: &mut Scrape, state: &AdminState) {
    let is_serving = matches!(*state.phase.borrow(), Phase::Serving(_));
    let is_ready = is_serving && !is_cut_off(&state.metadata) && state.metadata.holds_generation();
    let help = "1 while this node is registered and serving, and not cut off from the cluster.";
    scrape.gauge("headwater_ready", help).set(is_ready.into());
    let help = "The id of this node, which other nodes report as their peer label.";
    scrape.gauge("headwater_node_id", help).set(state.node.0);
    let memory = headwater_node_control::memory(&state.env);
    scrape.gauge("process_resident_memory_bytes", "Resident memory in bytes.").set(memory);
    let help = "The memory that counts against the limit: resident memory without the executable's pages.";
    scrape.gauge("headwater_memory_used_bytes", help).set(headwater_node_control::used_memory(&state.env));
    let limit = state.stores.main.memory().limit().unwrap_or(0);
    scrape.gauge("headwater_memory_limit_bytes", "The memory limit, or 0 if there is none.").set(limit);
    let help = "The newest cluster version that this node supports.";
    scrape.gauge("headwater_latest_version", help).set(version::LATEST.into());
    let help = "Log lines lost because stderr failed or was too slow.";
    scrape
        .counter("headwater_log_dropped_lines_total", help)
        .set(headwater_node_env::stderr::dropped_lines());
    if let Some(counters) = state.frontend.trace_counters() {
        scrape.fields("headwater_traces", counters.described());
    }
}

fn raft(scrape: &mut Scrape, state: &AdminState) {
    let metadata = &state.metadata;
    let status = state.metadata.status();
    scrape.gauge("headwater_raft_term", "The current Raft term.").set(status.term);
    scrape
        .gauge("headwater_raft_leader", "1 while this node is the Raft leader.")
        .set(status.is_leader.into());
    let help = "1 while this node is in contact with a quorum, which creating and moving streams needs.";
    scrape.gauge("headwater_raft_quorum", help).set(status.quorum.into());
    scrape.gauge("headwater_raft_last_log", "Index of the last Raft log entry.").set(status.last_log);
    scrape.gauge("headwater_raft_applied", "Index of the last applied Raft log entry.").set(status.applied);
    scrape.gauge("headwater_raft_voters", "Raft members with a vote.").set(status.voters.len() as u64);
    scrape.gauge("headwater_raft_learners", "Raft members without a vote.").set(status.learners.len() as u64);
    scrape.fields("headwater_raft", status.counters.described());
    let help = "Requests from other nodes, including those of Raft.";
    scrape.counter("headwater_peer_requests_total", help).set(metadata.transport().counters().requests);

    let help =
        "Time from proposing a metadata command until its outcome is applied here, or until it times out.";
    scrape.histogram("headwater_raft_proposal_duration_seconds", help).set(status.proposal_latency);
    let help = "1 while the node with this id responds. The leader reports all nodes; a follower reports the \
                leader, and the missing voters while there is no quorum.";
    let mut reachable = scrape.gauge("headwater_peer_reachable", help);
    for (node, is_reachable) in metadata.peer_reachability() {
        reachable.add(&[("peer", &node.to_string())], is_reachable.into());
    }
}
