use std::collections::BTreeSet;

use ciqadamq_core::PeerError;
use openraft::raft::VoteRequest;
use openraft::{CommittedLeaderId, LogId, StoredMembership};
use tokio::time::Instant;

use super::*;
use crate::wire::Position;
use crate::{Member, Membership};

const TIMING: Timing = Timing {
    probe: Duration::from_millis(250),
    silence: Duration::from_millis(1200),
    slow: Duration::from_millis(100),
};

/// Node 1 of three, and what the other two respond.
struct Rig {
    leadership: Leadership<()>,
    own: Own<()>,
    others: Vec<Status<()>>,
}

fn entry(term: u64, index: u64) -> LogId<NodeId> {
    LogId::new(CommittedLeaderId::new(term, 1), index)
}

fn position(index: u64) -> Option<Position> {
    Some(entry(1, index).into())
}

fn healthy(node: NodeId) -> Status<()> {
    let reaches = (1..=3).filter(|other| *other != node).collect();
    Status { node, vote: Vote { term: 1, node: 1 }, last: position(5), is_active: true, reaches, ..Status::default() }
}

impl Rig {
    fn new() -> Self {
        let members = Membership::new(vec![BTreeSet::from([1, 2, 3])], ());
        let own = Own { members, ..Own::new(healthy(1), None) };
        let mut rig = Self { leadership: Leadership::new(TIMING), own, others: vec![healthy(2), healthy(3)] };
        rig.hear();
        rig
    }

    fn leader() -> Self {
        let mut rig = Self::new();
        rig.own.is_leader = true;
        rig
    }

    fn leaderless() -> Self {
        let mut rig = Self::new();
        rig.others.iter_mut().for_each(|status| status.wants_election = true);
        rig
    }

    fn hear(&mut self) {
        for status in &self.others {
            let now = Instant::now();
            self.leadership.record(status.node, now, now, Ok(status.clone()));
            self.leadership.note_call(status.node, now);
        }
    }

    fn observe(&self) -> Own<()> {
        let mut own = self.own.clone();
        self.leadership.complete(&mut own, |_| false);
        own
    }

    /// The first action within ten seconds, and its time in milliseconds from now.
    fn first_action(&mut self) -> Option<(Action, u64)> {
        (0..100).find_map(|tick| {
            self.hear();
            let action = self.leadership.review(&self.observe());
            self.leadership.advance(TICK);
            Some((action?, 100 * tick))
        })
    }

    fn handover(&mut self) -> Option<Handover> {
        self.hear();
        self.leadership.begin_handover(&self.observe())
    }

    fn may_grant(&self, last: u64) -> bool {
        let request = VoteRequest::new(openraft::Vote::new(2, 2), Some(entry(1, last)));
        self.leadership.may_grant(&self.observe(), &request)
    }
}

#[test]
fn a_node_campaigns_only_if_a_quorum_wants_an_election() {
    assert_eq!(Rig::new().first_action(), None);
    assert_eq!(Rig::leaderless().first_action(), Some((Action::Campaign, 800)), "two higher ids come first");
}

/// Node 2 leads and then refuses all probes. Returns after how many milliseconds node 1 wants an election.
fn patience_with_refusing_leader(still_probes: bool, still_appends: bool) -> Option<u32> {
    let mut rig = Rig::new();
    rig.own.status.vote.node = 2;
    rig.leadership.note_support();
    let start = Instant::now() + Duration::from_millis(1);
    rig.leadership.note_call(2, start - Duration::from_millis(1));
    (1..100).find_map(|tick| {
        let now = start + tick * TICK;
        rig.leadership.advance(TICK);
        rig.leadership.record(2, now, now, Err(PeerError::Unreachable("connection refused".into())));
        let wants_election = rig.observe().status.wants_election;
        if still_probes && tick % 3 == 0 {
            rig.leadership.note_call(2, now);
        }
        if still_appends {
            rig.leadership.note_support();
        }
        wants_election.then_some(100 * tick)
    })
}

#[test]
fn a_refusing_leader_is_given_up_early_only_if_it_has_stopped_calling() {
    assert_eq!(patience_with_refusing_leader(false, false), Some(400));
    assert_eq!(patience_with_refusing_leader(true, false), Some(1200));
    assert_eq!(patience_with_refusing_leader(false, true), None);
    assert_eq!(patience_with_refusing_leader(true, true), None);
}

#[test]
fn the_longest_log_campaigns_first_and_a_node_that_cannot_serve_last() {
    let mut rig = Rig::leaderless();
    rig.own.status.last = position(6);
    assert_eq!(rig.first_action(), Some((Action::Campaign, 0)));

    let mut rig = Rig::leaderless();
    rig.own.can_serve = false;
    assert_eq!(rig.first_action(), Some((Action::Campaign, 5000)));
}

#[test]
fn a_pause_of_this_process_does_not_count_as_silence_of_the_others() {
    let mut rig = Rig::leader();
    rig.leadership.advance(Duration::from_secs(60));
    assert!(rig.observe().status.is_leading);
}

#[test]
fn a_node_that_may_have_forgotten_votes_only_for_the_longest_log_of_all() {
    let mut rig = Rig::new();
    rig.others[1].last = position(7);
    rig.hear();
    assert!(rig.may_grant(5));
    rig.own.status.may_have_forgotten = true;
    assert!(!rig.may_grant(6) && rig.may_grant(7));

    rig.others.pop();
    rig.first_action();
    assert!(!rig.may_grant(7), "node 3 is silent");
    rig.own.removed.insert(3);
    assert!(rig.may_grant(5));
}

#[test]
fn a_leader_without_responses_resigns_once_and_resumes() {
    let mut rig = Rig::leader();
    let others = std::mem::take(&mut rig.others);
    assert_eq!(rig.first_action(), Some((Action::ReportPartition, 1500)));
    assert_eq!(rig.first_action(), None);
    let vote = rig.own.status.vote;
    assert_eq!(rig.leadership.resignation(vote), Some(Resignation { vote, successor: None }));
    rig.others = others;
    assert_eq!(rig.first_action(), None);
    assert!(rig.observe().status.is_leading);
}

#[test]
fn a_slow_leader_hands_over_to_a_much_faster_node_only() {
    let mut rig = Rig::leader();
    rig.own.delays.typical_append = Duration::from_millis(400);
    rig.others.iter_mut().for_each(|status| status.delay = Duration::from_millis(100));
    assert_eq!(rig.handover(), None);

    rig.others[0].delay = Duration::ZERO;
    rig.own.delays.is_busy = true;
    assert_eq!(rig.handover(), None, "the successor needs this node's vote");
    rig.own.delays.is_busy = false;
    assert_eq!(rig.handover(), Some(Handover { reason: StepDown::SlowDisk, successors: vec![2] }));
}

#[test]
fn a_leader_with_fewer_links_waits_until_all_have_noticed() {
    let mut rig = Rig::leader();
    rig.others.pop();
    assert_eq!(rig.first_action(), Some((Action::HandOver, 1900)));
}

/// The verdict of node 1. Each other node has its comparison with node 1, and the nodes that it agrees with.
fn is_outvoted(leader: NodeId, others: [(Option<bool>, &[NodeId]); 2]) -> bool {
    let mut rig = Rig::new();
    for (status, (is_same, agrees_with)) in rig.others.iter_mut().zip(others) {
        status.is_leading = status.node == leader;
        status.agreed = agrees_with.iter().map(|node| (*node, 5)).collect();
        if let Some(is_same) = is_same {
            rig.leadership.note_comparison(status.node, 5, is_same);
        }
    }
    rig.hear();
    rig.leadership.outvoted_by(&rig.own).is_some()
}

#[test]
fn a_quorum_that_agrees_outvotes_even_the_leader() {
    assert!(is_outvoted(1, [(Some(false), &[3]), (Some(false), &[2])]));
}

#[test]
fn one_differing_node_outvotes_nobody() {
    assert!(!is_outvoted(2, [(Some(false), &[]), (Some(true), &[1])]));
    assert!(!is_outvoted(2, [(Some(false), &[3]), (Some(true), &[1])]), "its report is outdated");
    assert!(!is_outvoted(2, [(Some(false), &[]), (None, &[])]), "the third node may agree with this one");
}

#[test]
fn the_leader_wins_if_all_differ() {
    assert!(is_outvoted(2, [(Some(false), &[]), (Some(false), &[])]));
    assert!(!is_outvoted(1, [(Some(false), &[]), (Some(false), &[])]));
}

#[test]
fn a_node_that_knows_no_voters_loses_no_tie() {
    let mut rig = Rig::new();
    rig.others[0].is_leading = true;
    rig.hear();
    rig.leadership.note_comparison(2, 4, false);
    assert_eq!(rig.leadership.outvoted_by(&Own::new(healthy(1), None)), None);
}

const RETURNED: Vote = Vote { term: 9, node: 3 };

/// Node 3 leads in a term that the other two have forgotten.
fn beside_a_returned_leader(mut rig: Rig) -> Rig {
    let last = LogId::new(CommittedLeaderId::new(RETURNED.term, RETURNED.node), 20);
    rig.others[1] =
        Status { vote: RETURNED, last: Some(last.into()), applied: Some(20), is_leading: true, ..healthy(3) };
    rig.hear();
    rig
}

#[test]
fn one_node_in_conflict_neither_leads_nor_deposes_nor_overrules() {
    let mut rig = beside_a_returned_leader(Rig::leader());
    rig.leadership.review(&rig.observe());
    assert!(!rig.leadership.yields_to(3, RETURNED), "no probe has followed the refusal");
    rig.hear();
    assert!(rig.leadership.yields_to(3, RETURNED));

    rig.leadership.note_conflict(3, Some(4));
    let own = rig.observe();
    assert!(own.status.is_leading && rig.leadership.leader(&own.status).is_none());
    assert!(!rig.leadership.yields_to(3, RETURNED));
    assert!(rig.leadership.refuses(RETURNED, own.status.vote));
    assert_eq!(rig.leadership.overruled_by(&own), None);

    rig.others.remove(0);
    rig.first_action();
    assert_eq!(rig.leadership.overruled_by(&rig.observe()), None, "the silent node may agree with this one");
}

#[test]
fn the_majority_elects_its_own_leader_beside_a_longer_log_in_conflict() {
    let mut rig = beside_a_returned_leader(Rig::leaderless());
    rig.own.status.may_have_forgotten = true;
    rig.leadership.note_rival(RETURNED, 4);
    let request = VoteRequest::new(openraft::Vote::new(10, 3), rig.others[1].last.map(Into::into));
    assert!(!rig.leadership.may_grant(&rig.observe(), &request));
    assert!(rig.may_grant(5));
    assert_eq!(rig.first_action(), Some((Action::Campaign, 400)));
}

#[test]
fn a_leader_in_conflict_with_a_quorum_gives_way_to_a_lower_term() {
    let mut rig = Rig::leader();
    rig.own.status.vote = Vote { term: 9, node: 1 };
    rig.leadership.note_conflict(2, Some(4));
    rig.leadership.note_conflict(3, Some(4));
    assert!(!rig.observe().status.is_leading);
    assert_eq!(rig.leadership.overruled_by(&rig.observe()), None, "the others have no leader yet");

    rig.others[0].is_leading = true;
    rig.hear();
    assert_eq!(rig.leadership.overruled_by(&rig.observe()), None, "that leader may be giving way to this one");

    rig.others[0].agreed = [(3, 4)].into();
    rig.hear();
    assert_eq!(rig.leadership.overruled_by(&rig.observe()), Some((2, 4)));
    assert_eq!(rig.leadership.overruled_by(&Own::new(healthy(1), None)), None, "the raft is stopped");
}

#[test]
fn a_rival_overrules_once_a_quorum_has_its_entries() {
    let mut rig = beside_a_returned_leader(Rig::new());
    rig.leadership.note_rival(RETURNED, 4);
    assert_eq!(rig.leadership.overruled_by(&rig.observe()), None);
    rig.others[0].last = rig.others[1].last;
    for _ in 0..12 {
        rig.hear();
        rig.leadership.review(&rig.observe());
        assert_eq!(rig.leadership.overruled_by(&rig.observe()), None, "a probe may still find an equal digest");
        rig.leadership.advance(TICK);
    }
    assert_eq!(rig.leadership.overruled_by(&rig.observe()), Some((3, 4)));

    rig.others[0].agreed = [(1, 4)].into();
    rig.hear();
    assert_eq!(rig.leadership.overruled_by(&rig.observe()), None, "this history has a term with the same vote");
}

fn members_at(index: u64, voters: &[NodeId]) -> StoredMembership<NodeId, Member> {
    StoredMembership::new(Some(entry(1, index)), Membership::new(vec![voters.iter().copied().collect()], ()))
}

/// Whether node 1, which leads node 2 and has had its voters since index 3, gives way to the leader 3.
fn gives_way_to(members: Option<StoredMembership<NodeId, Member>>, agreeing: &[NodeId]) -> bool {
    let mut rig = Rig::leader();
    rig.own.status.vote = Vote { term: 9, node: 1 };
    rig.others[1].is_leading = true;
    rig.others[1].agreed = agreeing.iter().map(|node| (*node, 9)).collect();
    rig.hear();
    rig.leadership.note_conflict(3, Some(4));
    rig.leadership.note_members(3, members, &members_at(3, &[1, 2, 3]));
    rig.leadership.overruled_by(&rig.observe()) == Some((3, 4))
}

#[test]
fn between_two_quorums_the_later_change_of_members_decides() {
    let five = [1, 2, 3, 4, 5];
    assert!(gives_way_to(Some(members_at(8, &five)), &[4, 5]), "the cluster has grown");
    assert!(gives_way_to(Some(members_at(8, &[3])), &[]), "nodes 1 and 2 were removed");
    assert!(!gives_way_to(Some(members_at(1, &five)), &[4, 5]), "nodes 4 and 5 were removed");
    assert!(!gives_way_to(Some(members_at(8, &five)), &[1, 2, 4]), "nodes 1 and 2 agreed before they were rewound");
    assert!(!gives_way_to(None, &[4, 5]));
}

#[test]
fn a_refused_leader_is_probed_although_it_is_no_known_member() {
    let mut rig = Rig::leader();
    rig.leadership.note_refused(4);
    assert_eq!(rig.leadership.due_probes([2], false, Instant::now()), [2, 4]);
    rig.leadership.note_refused(2);
    rig.leadership.hurry_probes();
    assert_eq!(rig.leadership.due_probes([2], false, Instant::now()), [2]);
}

#[test]
fn an_election_decides_if_all_histories_conflict() {
    let mut rig = Rig::leaderless();
    rig.leadership.note_conflict(2, Some(4));
    rig.leadership.note_conflict(3, Some(4));
    assert!(rig.may_grant(5));
    assert_eq!(rig.first_action(), Some((Action::Campaign, 5000)));
}

#[test]
fn an_entry_contradicts_a_commit_that_no_log_can_hold_with_it() {
    let committed = entry(2, 10);
    let own = |index| (index >= 5).then(|| entry(1, index));
    for fitting in [entry(2, 10), entry(2, 11), entry(3, 11), entry(1, 6), entry(2, 4)] {
        assert!(!contradicts(fitting, committed, own), "{fitting}");
    }
    for other in [entry(3, 10), entry(1, 10), entry(1, 11), entry(2, 6), entry(3, 4)] {
        assert!(contradicts(other, committed, own), "{other}");
    }
}
