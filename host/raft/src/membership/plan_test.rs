use super::*;

const SILENCE: Duration = Duration::from_secs(5);

fn member(node: u64, votes: bool) -> MemberState<'static> {
    let unresponsive = Some(Duration::ZERO);
    let reachable = false;
    MemberState {
        node: NodeId(node),
        zone: "",
        stopping: false,
        set_aside: false,
        votes,
        caught_up: true,
        unresponsive,
        reachable,
        gone: false,
        registered: true,
        left: false,
        removed: None,
    }
}

fn unresponsive(state: MemberState<'static>, seconds: u64) -> MemberState<'static> {
    MemberState { unresponsive: Some(Duration::from_secs(seconds)), ..state }
}

fn next(members: &[(u64, MemberState)]) -> Option<Change> {
    plan(&members.iter().copied().collect(), 1, 3, SILENCE)
}

#[test]
fn caught_up_learners_fill_voter_vacancies() {
    let lagging = MemberState { caught_up: false, ..member(2, false) };
    assert_eq!(next(&[(1, member(1, true)), (2, lagging)]), None);
    assert_eq!(next(&[(1, member(1, true)), (2, member(2, false))]), Some(Change::Promote(2)));
    let full = [(1, member(1, true)), (2, member(2, true)), (3, member(3, true))];
    assert_eq!(next(&[&full[..], &[(4, member(4, false))]].concat()), None);
}

#[test]
fn a_removed_node_loses_its_vote_only_if_the_quorum_survives() {
    let step = |second, votes, seconds| {
        let removed = Some(Duration::from_secs(seconds));
        let third = MemberState { removed, left: true, registered: false, ..member(3, votes) };
        next(&[(1, member(1, true)), (2, second), (3, third)])
    };
    assert_eq!(step(member(2, true), true, 0), Some(Change::Demote(3)));
    assert_eq!(step(unresponsive(member(2, true), 2), true, 60), None);
    assert_eq!(step(member(2, true), false, 0), None, "it is not promoted again");
    assert_eq!(step(member(2, true), false, 1), Some(Change::Remove(3)));
}

#[test]
fn the_second_voter_has_a_session() {
    let starting = MemberState { registered: false, ..member(2, false) };
    let two = [(1, member(1, true)), (2, starting)];
    assert_eq!(next(&two), None, "nobody would hear that it leaves");
    assert_eq!(next(&[&two[..], &[(3, member(3, true))]].concat()), Some(Change::Promote(2)));
}

#[test]
fn second_voter_must_have_responded_recently() {
    let dead = unresponsive(member(2, false), 1);
    let leaving = MemberState { left: true, ..member(1, true) };
    for first in [member(1, true), leaving] {
        let members = [(1, first), (2, dead), (3, member(3, false))];
        assert_eq!(next(&members[..2]), None);
        assert_eq!(next(&members), Some(Change::Promote(3)));
    }
}

#[test]
fn leaving_second_voter_is_demoted() {
    let leaving = |votes| MemberState { registered: false, left: true, ..member(2, votes) };
    assert_eq!(next(&[(1, member(1, true)), (2, leaving(true))]), Some(Change::Demote(2)));
    assert_eq!(next(&[(1, member(1, true)), (2, leaving(false))]), None, "nor does it vote again");
    assert_eq!(next(&[(1, member(1, true)), (2, unresponsive(leaving(true), 6))]), None, "too late");
    let three = [(1, member(1, true)), (2, leaving(true)), (3, member(3, true))];
    assert_eq!(next(&three), None, "two of three are a quorum, and it may come back");
}

#[test]
fn leaving_sole_voter_promotes_a_learner() {
    let next = |members: [(u64, MemberState); 2]| plan(&members.into(), 1, 1, SILENCE);
    let leaving = MemberState { left: true, ..member(1, true) };
    assert_eq!(next([(1, member(1, true)), (2, member(2, false))]), None);
    assert_eq!(next([(1, leaving), (2, member(2, false))]), Some(Change::Promote(2)));
    assert_eq!(next([(1, leaving), (2, member(2, true))]), None, "it hands over now");
    assert_eq!(next([(1, member(1, true)), (2, member(2, true))]), Some(Change::Demote(2)));
}

#[test]
fn live_learner_replaces_a_dead_voter() {
    let two = [(1, member(1, true)), (2, member(2, true))];
    let dead = unresponsive(member(3, true), 11);
    assert_eq!(next(&[&two[..], &[(3, dead)]].concat()), None);
    let with = [&two[..], &[(3, dead), (4, member(4, false))]].concat();
    assert_eq!(next(&with), Some(Change::Swap { out: 3, into: 4 }));
    let restarting = [&two[..], &[(3, unresponsive(member(3, true), 6)), (4, member(4, false))]].concat();
    assert_eq!(next(&restarting), None);
}

/// Cases: RFT-07.
#[test]
fn long_dead_learner_is_removed() {
    let full = [(1, member(1, true)), (2, member(2, true)), (3, member(3, true))];
    let with = |seconds| [&full[..], &[(4, unresponsive(member(4, false), seconds))]].concat();
    assert_eq!(next(&with(59)), None);
    assert_eq!(next(&with(60)), Some(Change::Remove(4)));
    let installing = MemberState { reachable: true, ..unresponsive(member(4, false), 60) };
    assert_eq!(next(&[&full[..], &[(4, installing)]].concat()), None);
    // A dead voter is not removed.
    let dead = [(1, member(1, true)), (2, member(2, true)), (3, unresponsive(member(3, true), 600))];
    assert_eq!(next(&dead), None);
}

#[test]
fn leader_without_a_quorum_changes_nothing() {
    let cut_off = [member(2, true), member(3, true)].map(|state| unresponsive(state, 600));
    let members = [(1, member(1, true)), (2, cut_off[0]), (3, cut_off[1]), (4, member(4, false))];
    assert_eq!(next(&members), None);
    let healing = [members[0], (2, member(2, true)), members[2], members[3]];
    assert_eq!(next(&healing), Some(Change::Swap { out: 3, into: 4 }));
}

#[test]
fn successor_replaces_a_lost_member_after_the_timeout() {
    let two = [(1, member(1, true)), (2, member(2, true))];
    let old = MemberState { registered: false, ..member(3, true) };
    let lost = |seconds| [&two[..], &[(3, unresponsive(old, seconds)), (9, member(3, false))]].concat();
    assert_eq!(next(&lost(1)), None);
    assert_eq!(next(&lost(6)), Some(Change::Replace { old: 3, new: 9 }));
}

#[test]
fn lost_member_with_voting_successor_is_demoted_then_removed() {
    let two = [(1, member(1, true)), (2, member(2, true))];
    let old = |votes| MemberState { registered: false, ..unresponsive(member(3, votes), 6) };
    let both = |votes| [&two[..], &[(3, old(votes)), (9, member(3, true))]].concat();
    assert_eq!(next(&both(true)), Some(Change::Demote(3)));
    assert_eq!(next(&both(false)), Some(Change::Remove(3)));
}

#[test]
fn a_replaced_process_that_still_runs_swaps_with_its_successor() {
    let step = |votes, successor| {
        let old = MemberState { registered: false, left: true, ..member(3, votes) };
        next(&[(1, member(1, true)), (2, member(2, true)), (3, old), (9, successor)])
    };
    assert_eq!(step(true, member(3, false)), Some(Change::Swap { out: 3, into: 9 }));
    assert_eq!(step(true, unresponsive(member(3, false), 2)), None);
    assert_eq!(step(false, member(3, true)), None, "it is removed only once it has exited");
}

#[test]
fn a_gone_voter_loses_its_vote_only_when_another_stops() {
    let step = |stopping, gone| {
        let second = MemberState { left: true, stopping, ..member(2, true) };
        let third = MemberState { left: true, gone, ..unresponsive(member(3, true), 3_600) };
        next(&[(1, member(1, true)), (2, second), (3, third)])
    };
    assert_eq!(step(true, true), Some(Change::Demote(3)));
    assert_eq!(step(false, true), None);
    assert_eq!(step(true, false), None);
}

/// Cases: ATT-24e.
#[test]
fn mistyped_node_id_removes_no_member() {
    let two = [(1, member(1, true)), (2, member(2, true))];
    let old = MemberState { registered: false, ..member(3, true) };
    // First the new process is unregistered. Then it is registered, but the old one is alive.
    let unregistered = MemberState { registered: false, ..member(3, false) };
    assert_eq!(next(&[&two[..], &[(3, unresponsive(old, 6)), (9, unregistered)]].concat()), None);
    assert_eq!(next(&[&two[..], &[(3, old), (9, member(3, false))]].concat()), None);
}

/// Members 1, 2, ... with one letter each for the zone. Capitals vote.
fn in_zones(zones: &'static str) -> MemberStates<'static> {
    let state = |(id, letter): (u64, char)| {
        let at = usize::from(letter.to_ascii_lowercase() as u8 - b'a');
        (id, MemberState { zone: &"abcd"[at..=at], ..member(id, letter.is_ascii_uppercase()) })
    };
    (1..).zip(zones.chars()).map(state).collect()
}

fn swap_in(zones: &'static str, change: impl Fn(u64, &mut MemberState<'static>)) -> Option<(u64, u64)> {
    let mut members = in_zones(zones);
    members.iter_mut().for_each(|(id, state)| change(*id, state));
    plan(&members, 1, members.values().filter(|state| state.votes).count(), SILENCE).map(
        |change| match change {
            Change::Swap { out, into } => (out, into),
            other => panic!("{other:?}"),
        },
    )
}

#[test]
fn a_stopping_voter_swaps_with_a_learner_that_stays() {
    let stop = |zones, stopping: &[u64]| swap_in(zones, |id, state| state.stopping = stopping.contains(&id));
    assert_eq!(stop("ABCadb", &[2]), Some((2, 6)), "its own zone comes first");
    assert_eq!(stop("ABCadb", &[2, 6]), Some((2, 5)), "then a zone without a voter");
    assert_eq!(stop("ABCadb", &[2, 5, 6]), Some((2, 4)));
    assert_eq!(stop("ABCadb", &[2, 4, 5, 6]), None);
    assert_eq!(stop("ABCa", &[1]), None, "the leader transfers its leadership first");
    let lagging = swap_in("ABCb", |id, state| (state.stopping, state.caught_up) = (id == 2, id != 4));
    assert_eq!(lagging, None);
}

#[test]
fn voters_spread_over_zones() {
    for (zones, expected) in [
        ("AABbcc", Some((2, 5))),
        ("AAAb", Some((3, 4))),
        ("AABb", None),
        ("AaBbCc", None),
        ("AAABCbc", Some((3, 6))),
        ("AABBCac", None),
    ] {
        assert_eq!(swap_in(zones, |_, _| {}), expected, "{zones}");
    }
    assert_eq!(swap_in("AABcc", |id, state| state.set_aside = id == 4), Some((2, 5)));
    assert_eq!(swap_in("AABc", |id, state| state.set_aside = id == 4), None);
    assert_eq!(plan(&in_zones("AaBbc"), 1, 3, SILENCE), Some(Change::Promote(5)));
    assert_eq!(plan(&in_zones("AABC"), 1, 3, SILENCE), Some(Change::Demote(2)));
}

#[test]
fn a_long_eviction_timeout_does_not_delay_a_swap_or_hide_a_lost_quorum() {
    let step = |second_silent: u64| {
        let second = unresponsive(member(2, true), second_silent);
        let third = unresponsive(member(3, true), 10);
        let members = [(1, member(1, true)), (2, second), (3, third), (4, member(4, false))];
        plan(&members.into(), 1, 3, Duration::from_secs(600))
    };
    assert_eq!(step(0), Some(Change::Swap { out: 3, into: 4 }));
    assert_eq!(step(10), None);
}
