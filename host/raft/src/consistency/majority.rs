//! Majority vote over the members' digests at one log index. Pure.
//!
//! The electorate is every voter, responding or not, plus the learners that responded. Without a strict
//! majority the result is unsettled, as it is when the members of a two-node cluster disagree.

use super::rpc::DigestResponse;
use crate::membership::Members;
use headwater_node_metadata::{Digest, Digests};
use std::collections::{BTreeMap, BTreeSet};

/// What is known of one member's digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// The value at the requested index.
    Digest(Digest),
    /// No digest this time, and the last one differed from the local digest.
    PreviouslyDiffered,
}

/// Result of a majority vote on a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No member disagrees, or the majority has this digest.
    Agrees,
    /// These members form a majority with a different digest.
    Differs(BTreeSet<u64>),
    /// The digests differ and none has a majority.
    Unsettled,
}

/// Compares `digest` with the members' reports at one index. `reports` includes the digest's own member, if
/// any, and omits members that neither responded nor differed before.
pub(crate) fn tally(digest: Digest, reports: &BTreeMap<u64, Report>, voters: &BTreeSet<u64>) -> Verdict {
    if reports.values().all(|report| *report == Report::Digest(digest)) {
        return Verdict::Agrees;
    }
    let electorate = voters.len() + reports.keys().filter(|member| !voters.contains(member)).count();
    let mut groups: BTreeMap<Digest, BTreeSet<u64>> = BTreeMap::new();
    for (member, report) in reports {
        if let Report::Digest(digest) = report {
            groups.entry(*digest).or_default().insert(*member);
        }
    }
    match groups.into_iter().find(|(_, members)| members.len() * 2 > electorate) {
        Some((majority, _)) if majority == digest => Verdict::Agrees,
        Some((_, members)) => Verdict::Differs(members),
        None => Verdict::Unsettled,
    }
}

/// The majority, if any, whose fencing or placement digest differs from an offered state. The receiving
/// member has no vote.
pub(crate) fn opposing_majority(
    digests: &Digests,
    responses: &BTreeMap<u64, DigestResponse>,
    members: &Members,
) -> Option<BTreeSet<u64>> {
    let halves: [fn(&Digests) -> Digest; 2] = [|it| it.fencing, |it| it.placement];
    halves.into_iter().find_map(|half| {
        let reports = responses.iter().filter_map(|(member, response)| match response {
            DigestResponse::Digests(digests) => Some((*member, Report::Digest(half(digests)))),
            DigestResponse::Unknown { .. } | DigestResponse::Diverged => None,
        });
        match tally(half(digests), &reports.collect(), &members.voters) {
            Verdict::Differs(with) => Some(with),
            Verdict::Agrees | Verdict::Unsettled => None,
        }
    })
}

/// Tracks which members disagree on one of the two digests.
pub(crate) struct DigestTracker {
    /// Selects the fencing or the placement digest.
    pub of: fn(&Digests) -> Digest,
    /// Members whose last digest differed from the local one.
    pub differing: BTreeSet<u64>,
}

impl DigestTracker {
    /// Tallies responses for one index. A member that differed before and does not respond still counts as
    /// differing; one that has discarded its state does not.
    pub(crate) fn update(
        &mut self,
        me: u64,
        own: &Digests,
        responses: &BTreeMap<u64, DigestResponse>,
        members: &Members,
    ) -> Verdict {
        let own = (self.of)(own);
        let mut reports = BTreeMap::from([(me, Report::Digest(own))]);
        for member in members.others(me) {
            let differed = self.differing.remove(&member);
            match responses.get(&member) {
                Some(DigestResponse::Digests(digests)) => {
                    reports.insert(member, Report::Digest((self.of)(digests)));
                }
                None | Some(DigestResponse::Unknown { .. }) if differed => {
                    reports.insert(member, Report::PreviouslyDiffered);
                }
                None | Some(DigestResponse::Unknown { .. } | DigestResponse::Diverged) => {}
            }
        }
        let differing =
            reports.iter().filter(|(_, report)| **report != Report::Digest(own)).map(|(member, _)| *member);
        self.differing = differing.collect();
        tally(own, &reports, &members.voters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Digest = Digest([1; 32]);

    /// `1` and `2` are digests, `-` is no response, and `?` is no response after a different digest. The
    /// first three members are voters. The first evaluates its own digest, which is `1`.
    fn verdict(reports: &str) -> Verdict {
        let words = reports.chars().zip(1..).filter_map(|(report, member)| {
            let report = match report {
                '?' => Report::PreviouslyDiffered,
                '-' => return None,
                digit => Report::Digest(Digest([u8::try_from(digit).unwrap_or(0) - b'0'; 32])),
            };
            Some((member, report))
        });
        tally(OWN, &words.collect(), &BTreeSet::from([1, 2, 3]))
    }

    #[test]
    fn majority_counts_voters_and_responding_learners() {
        use Verdict::*;
        let differs = |members: &[u64]| Differs(members.iter().copied().collect());
        let table = [
            ("111", Agrees),
            ("1--", Agrees), // no member disagrees
            ("11-", Agrees),
            ("112", Agrees), // the third member is the minority
            ("122", differs(&[2, 3])),
            ("12-", Unsettled), // the third voter must respond first
            ("12?", Unsettled),
            ("11?", Agrees),
            ("1-?", Unsettled), // a member that differed still counts as differing
            ("123", Unsettled),
            ("1122", Unsettled), // responding learners count
            ("11221", Agrees),
            ("1-222", differs(&[3, 4, 5])),
            ("122-----", differs(&[2, 3])), // other learners do not
            ("1-22", Unsettled),
        ];
        for (reports, expected) in table {
            assert_eq!(verdict(reports), expected, "{reports}");
        }
    }

    #[test]
    fn disagreeing_voter_and_learner_have_no_majority() {
        let voters = BTreeSet::from([1]);
        let other = Digest([2; 32]);
        let reports = BTreeMap::from([(1, Report::Digest(OWN)), (2, Report::Digest(other))]);
        assert_eq!(tally(OWN, &reports, &voters), Verdict::Unsettled);
        assert_eq!(tally(other, &reports, &voters), Verdict::Unsettled);
        let alone = BTreeMap::from([(1, Report::Digest(OWN))]);
        assert_eq!(tally(OWN, &alone, &voters), Verdict::Agrees);
    }

    #[test]
    fn offered_snapshot_is_compared_with_the_majority() {
        let reports = |digests: &[u8]| {
            let words = digests.iter().map(|it| Report::Digest(Digest([*it; 32])));
            (1..).zip(words).collect::<BTreeMap<u64, Report>>()
        };
        let voters = BTreeSet::from([1, 2, 3]);
        assert_eq!(tally(OWN, &reports(&[2, 2, 1]), &voters), Verdict::Differs(BTreeSet::from([1, 2])));
        assert_eq!(tally(OWN, &reports(&[1]), &voters), Verdict::Agrees);
        assert_eq!(tally(OWN, &BTreeMap::new(), &voters), Verdict::Agrees);
    }

    #[test]
    fn disagreement_persists_until_the_next_response() {
        let digests = |it: u8| Digests { fencing: Digest([it; 32]), placement: Digest([9; 32]) };
        let members = Members { voters: BTreeSet::from([1, 2]), all: BTreeSet::from([1, 2]) };
        let mut half = DigestTracker { of: |digests| digests.fencing, differing: BTreeSet::new() };
        let mut update = |reports: Option<DigestResponse>| {
            let responses = reports.map(|reports| (2, reports)).into_iter().collect();
            half.update(1, &digests(1), &responses, &members)
        };
        assert_eq!(update(None), Verdict::Agrees);
        assert_eq!(update(Some(DigestResponse::Digests(digests(2)))), Verdict::Unsettled);
        assert_eq!(update(None), Verdict::Unsettled, "it died");
        assert_eq!(update(Some(DigestResponse::Unknown { applied: 1 })), Verdict::Unsettled, "it lags");
        assert_eq!(update(Some(DigestResponse::Digests(digests(1)))), Verdict::Agrees);
        assert_eq!(update(None), Verdict::Agrees);
        assert_eq!(update(Some(DigestResponse::Digests(digests(2)))), Verdict::Unsettled);
        assert_eq!(update(Some(DigestResponse::Diverged)), Verdict::Agrees, "it takes another state");
    }
}
