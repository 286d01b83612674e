use super::*;

const STEP: Duration = Duration::from_millis(100);
const SMALL: Option<Duration> = Some(Duration::ZERO);

struct Rig {
    watchdog: Watchdog,
    seen: Observation,
}

impl Rig {
    fn new() -> Self {
        let leader = Some(Vote { term: 1, node: 1 });
        let seen = Observation {
            now: Duration::ZERO,
            leader,
            can_elect: true,
            is_lease_current: true,
            delay: Duration::ZERO,
            leader_allowance: Duration::ZERO,
        };
        let mut rig = Self { watchdog: Watchdog::default(), seen };
        rig.watchdog.review(&rig.seen);
        rig
    }

    fn propose(&mut self, allowance: Option<Duration>) {
        self.watchdog.proposed(self.seen.now, allowance);
    }

    fn step(&mut self) -> Intervention {
        self.seen.now += STEP;
        self.watchdog.review(&self.seen)
    }

    /// The milliseconds until the condition holds, or `None` after two minutes.
    fn until(&mut self, holds: impl Fn(&Intervention, &Self) -> bool) -> Option<u32> {
        (1..=1200).find(|_| holds(&self.step(), self)).map(|steps| steps * 100)
    }

    fn until_given_up(&mut self) -> Option<u32> {
        self.until(|verdict, _| verdict.gives_up)
    }

    fn elect(&mut self) {
        self.seen.leader = self.seen.leader.map(|vote| Vote { term: vote.term + 1, ..vote });
        self.watchdog.review(&self.seen);
    }
}

#[test]
fn an_idle_node_sends_nothing_and_keeps_its_leader() {
    let mut rig = Rig::new();
    assert_eq!(rig.until(|verdict, rig| *verdict != Intervention::default() || rig.watchdog.needs_canary()), None);
}

#[test]
fn a_waiting_proposal_causes_canaries_then_refusal_of_the_leader_then_loss_of_readiness() {
    let mut rig = Rig::new();
    rig.propose(SMALL);
    assert_eq!(rig.until(|verdict, _| verdict.raises_doubt), Some(400));
    rig.propose(SMALL);
    assert_eq!(rig.until_given_up(), Some(1300), "a retry starts no new wait");
    assert!(rig.watchdog.refuses(rig.seen.leader.unwrap()));
    assert_eq!(rig.until(|_, rig| rig.watchdog.is_blocked(rig.seen.now)), Some(2400));

    rig.watchdog.committed(rig.seen.now);
    assert!(!rig.watchdog.refuses(rig.seen.leader.unwrap()));
    assert!(!rig.watchdog.is_blocked(rig.seen.now) && !rig.watchdog.needs_canary());
}

#[test]
fn another_nodes_large_message_gives_the_leader_more_time_once() {
    let mut rig = Rig::new();
    rig.propose(SMALL);
    rig.seen.leader_allowance = Duration::from_secs(4);
    assert_eq!(rig.until_given_up(), Some(5700));
}

#[test]
fn a_canary_raises_no_doubt() {
    let mut rig = Rig::new();
    rig.watchdog.request_canary();
    assert!(rig.watchdog.needs_canary());
    rig.propose(None);
    assert_eq!(rig.until(|verdict, _| verdict.raises_doubt || verdict.gives_up), Some(1700));
}

#[test]
fn a_leader_that_was_given_up_is_refused_and_accepted_in_turn() {
    let mut rig = Rig::new();
    rig.propose(SMALL);
    rig.until_given_up();
    let refuses = |rig: &Rig| rig.watchdog.refuses(rig.seen.leader.unwrap());
    for _ in 0..2 {
        assert_eq!(rig.until(|_, rig| !refuses(rig)), Some(2000));
        assert_eq!(rig.until(|_, rig| refuses(rig)), Some(500));
    }
}

#[test]
fn a_leader_is_kept_if_no_other_can_be_elected() {
    let mut rig = Rig::new();
    rig.seen.can_elect = false;
    rig.propose(SMALL);
    assert_eq!(rig.until(|verdict, rig| verdict.gives_up || rig.watchdog.refuses(rig.seen.leader.unwrap())), None);
    assert!(rig.watchdog.is_blocked(rig.seen.now));
}

#[test]
fn commits_that_are_always_slow_raise_one_doubt() {
    let mut rig = Rig::new();
    let mut doubts = 0;
    for _ in 0..5 {
        rig.propose(SMALL);
        doubts += (0..10).filter(|_| rig.step().raises_doubt).count();
        rig.watchdog.committed(rig.seen.now);
    }
    assert_eq!(doubts, 1);
}

#[test]
fn a_large_proposal_and_a_slow_node_give_the_leader_more_time() {
    let mut rig = Rig::new();
    rig.propose(Some(Duration::from_secs(10)));
    assert_eq!(rig.until_given_up(), Some(11_700));

    let mut rig = Rig::new();
    rig.seen.delay = Duration::from_secs(1);
    rig.propose(SMALL);
    assert_eq!(rig.until_given_up(), Some(4100));
}

#[test]
fn the_time_doubles_from_the_third_leader_in_a_row() {
    let mut rig = Rig::new();
    rig.propose(SMALL);
    for expected in [1700, 1700, 3300, 6500] {
        assert_eq!(rig.until_given_up(), Some(expected));
        rig.elect();
    }
    rig.watchdog.committed(rig.seen.now);
    assert_eq!(rig.until_given_up(), None);
    rig.propose(SMALL);
    assert_eq!(rig.until_given_up(), Some(1700));
}

#[test]
fn each_lapse_of_the_lease_causes_one_canary() {
    let mut rig = Rig::new();
    for _ in 0..2 {
        rig.seen.is_lease_current = false;
        assert!(rig.until(|_, rig| rig.watchdog.needs_canary()).is_some());
        rig.propose(None);
        rig.watchdog.committed(rig.seen.now);
        assert_eq!(rig.until(|_, rig| rig.watchdog.needs_canary()), None);
        rig.seen.is_lease_current = true;
        rig.step();
    }
}
