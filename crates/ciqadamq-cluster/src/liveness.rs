//! Probes the other nodes to find out which are alive. An open port is no proof, because a paused process keeps it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ciqadamq_core::{ClusterPart, NodeId, Peers, RaftRole};
use ciqadamq_os::ticks::sleep_to_tick;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::wire::{Answer, Ask, NodeState, Phase, call};

/// The interval between probes of a node.
const EVERY: Duration = Duration::from_millis(250);
/// The timeout of a probe.
const ANSWER: Duration = Duration::from_millis(500);
/// A node counts as dead after this much silence and `DEAD_MISSES` missed probes. The margin is for busy machines.
/// The time is just under six intervals, so that the sixth probe counts even if the last response took a while.
const DEAD_AFTER: Duration = Duration::from_millis(1450);
const DEAD_MISSES: u32 = 3;
/// A node counts as dead after it has reported for this long that it is not a member. Nodes also report that briefly
/// while the cluster forms.
const OUT_AFTER: Duration = Duration::from_secs(3);
/// How long messages are still queued for a silent node. It keeps its clients until the session log marks it down, which
/// takes 3 s and possibly an election.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// The smallest majority of these members.
pub fn majority(members: &[NodeId]) -> usize {
    members.len() / 2 + 1
}

/// What is known of another node.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// Its last reported state, or `None` if it has never responded.
    pub state: Option<NodeState>,
    /// Since when it is dead.
    pub dead_since: Option<Instant>,
    /// It has called this process, so it can resolve and reach this node's address.
    pub has_called: bool,
    /// The boot that its last probe has named.
    calling_boot: Option<u64>,
    /// Set while the node is a target: its boot, and when it last reported that it serves.
    serving: Option<(u64, Instant)>,
    /// The last boot that has reported the end of its drain. It is never a target again.
    drained_boot: Option<u64>,
    answered: Instant,
    /// Since when it has reported that it is not a member.
    out_since: Option<Instant>,
    misses: u32,
}

impl View {
    fn new() -> Self {
        Self {
            state: None,
            dead_since: None,
            has_called: false,
            calling_boot: None,
            serving: None,
            drained_boot: None,
            answered: Instant::now(),
            out_since: None,
            misses: 0,
        }
    }

    /// Its last reported state, unless it is dead.
    pub fn alive(&self) -> Option<&NodeState> {
        self.state.as_ref().filter(|_| self.dead_since.is_none())
    }

    fn has_boot(&self, boot: u64) -> bool {
        self.calling_boot == Some(boot) || self.state.as_ref().is_some_and(|state| state.boot == boot)
    }

    fn is_silent(&self) -> bool {
        self.misses > 0
    }

    /// Takes a state from a request or a response. These can overtake each other, so only a new boot undoes `serves`.
    fn note_serving(&mut self, state: &NodeState, now: Instant) {
        if self.drained_boot == Some(state.boot) {
            return;
        }
        if state.serves && !state.out {
            self.serving = Some((state.boot, now));
        } else {
            self.serving.take_if(|(boot, _)| *boot != state.boot);
        }
    }

    /// Whether it has reported for [`OUT_AFTER`] that it is not a member.
    fn is_out(&mut self, now: Instant) -> bool {
        now.duration_since(*self.out_since.get_or_insert(now)) >= OUT_AFTER
    }

    fn note(&mut self, answer: Result<NodeState, String>, now: Instant) -> Change {
        match answer {
            Ok(state) if state.out && self.is_out(now) => {
                (self.answered, self.misses, self.state) = (now, 0, Some(state));
                self.serving = None;
                if self.dead_since.is_some() {
                    return Change::None;
                }
                self.dead_since = Some(now);
                Change::Out
            }
            Ok(state) => {
                self.out_since = self.out_since.filter(|_| state.out);
                self.note_serving(&state, now);
                let back = self.dead_since.take().is_some() || self.state.is_none();
                let restarted = self.state.as_ref().is_some_and(|old| old.boot != state.boot);
                self.state = Some(state);
                self.answered = now;
                self.misses = 0;
                match (back, restarted) {
                    (true, _) => Change::Back,
                    (_, true) => Change::Restarted,
                    _ => Change::None,
                }
            }
            Err(reason) => {
                self.out_since = None;
                self.misses = self.misses.saturating_add(1);
                if self.misses >= DEAD_MISSES {
                    let left =
                        self.state.as_ref().filter(|state| state.phase == Phase::Leaving).map(|state| state.boot);
                    self.serving.take_if(|(boot, at)| left == Some(*boot) || now.duration_since(*at) >= GIVE_UP_AFTER);
                }
                let silent = now.duration_since(self.answered);
                if self.dead_since.is_none() && self.misses >= DEAD_MISSES && silent >= DEAD_AFTER {
                    self.dead_since = Some(now);
                    return Change::Died { reason, silent };
                }
                Change::None
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Change {
    None,
    /// The node is not a member.
    Out,
    Died {
        /// The error of the last probe.
        reason: String,
        silent: Duration,
    },
    Back,
    Restarted,
}

/// This node's own state, and what it knows of the others.
///
/// A *target* is a node that messages are forwarded to: it serves, and has not been silent for [`GIVE_UP_AFTER`].
pub(crate) struct Liveness {
    peers: Arc<dyn Peers>,
    users: Arc<dyn ClusterPart>,
    own: Mutex<NodeState>,
    views: RwLock<BTreeMap<NodeId, View>>,
    /// Signals every update of `views`.
    changed: watch::Sender<()>,
}

impl Liveness {
    pub fn new(peers: Arc<dyn Peers>, users: Arc<dyn ClusterPart>, node: NodeId, others: &[NodeId]) -> Self {
        let boot = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_micros() as u64);
        Self {
            peers,
            users,
            own: Mutex::new(NodeState::new(node, boot)),
            views: RwLock::new(others.iter().map(|node| (*node, View::new())).collect()),
            changed: watch::Sender::new(()),
        }
    }

    /// The state that this node reports.
    pub fn own(&self) -> NodeState {
        let (out, targets) = (self.users.raft().role == RaftRole::Out, self.targets());
        NodeState { out, targets, ..self.own.lock().clone() }
    }

    pub fn update(&self, change: impl FnOnce(&mut NodeState)) {
        change(&mut self.own.lock());
    }

    pub(crate) fn set_phase(&self, phase: Phase) {
        self.own.lock().phase = phase;
    }

    /// The other nodes.
    pub(crate) fn views(&self) -> BTreeMap<NodeId, View> {
        self.views.read().clone()
    }

    /// Whether a node missed the latest probe.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.views.read().get(&node).is_some_and(View::is_silent)
    }

    pub fn targets(&self) -> Vec<NodeId> {
        self.views.read().iter().filter(|(_, view)| view.serving.is_some()).map(|(node, _)| *node).collect()
    }

    pub(crate) fn non_targets(&self) -> Vec<NodeId> {
        self.views.read().iter().filter(|(_, view)| view.serving.is_none()).map(|(node, _)| *node).collect()
    }

    pub(crate) fn is_target(&self, node: NodeId) -> bool {
        self.target_boot(node).is_some()
    }

    /// The boot of a node, if it is a target.
    pub(crate) fn target_boot(&self, node: NodeId) -> Option<u64> {
        self.views.read().get(&node)?.serving.map(|(boot, _)| boot)
    }

    /// Waits until [`Self::target_boot`] differs from `boot`.
    pub(crate) async fn target_changed(&self, node: NodeId, boot: Option<u64>) {
        let mut changed = self.changed.subscribe();
        while self.target_boot(node) == boot && changed.changed().await.is_ok() {}
    }

    /// Waits until a probe in either direction has shown this boot of a node. A node of another cluster gets no probe
    /// through.
    pub(crate) async fn boot_seen(&self, node: NodeId, boot: u64) {
        let is_seen = || self.views.read().get(&node).is_some_and(|view| view.has_boot(boot));
        let mut changed = self.changed.subscribe();
        while !is_seen() && changed.changed().await.is_ok() {}
    }

    /// Takes the state that another node sent with its probe.
    pub(crate) fn probed_by(&self, state: &NodeState) {
        // A request can be left over from an earlier boot, so it never ends forwarding.
        self.edit(state.node, |view| {
            view.has_called = true;
            view.calling_boot = Some(state.boot);
            if state.serves {
                view.note_serving(state, Instant::now());
            }
        });
    }

    /// Ends the forwarding to this boot of a node. Returns `false` if another boot has called since.
    pub(crate) fn note_drained(&self, node: NodeId, boot: u64) -> bool {
        let is_current = self.edit(node, |view| {
            view.drained_boot = Some(boot);
            view.serving.take_if(|(serving, _)| *serving == boot);
            view.calling_boot == Some(boot)
        });
        is_current == Some(true)
    }

    /// Tells another node that this one has drained.
    pub(crate) async fn report_drained(&self, to: NodeId) {
        let NodeState { node, boot, .. } = *self.own.lock();
        // A node that misses this waits for its time limits.
        drop(call(&*self.peers, to, &Ask::Drained { node, boot }, ANSWER).await);
    }

    /// Probes a node for as long as the process runs.
    pub async fn follow(self: Arc<Self>, node: NodeId) {
        loop {
            tokio::join!(self.probe(node), sleep_to_tick(EVERY));
        }
    }

    /// Exchanges states with a node once.
    pub async fn probe(&self, node: NodeId) {
        let answer = match call(&*self.peers, node, &Ask::State(self.own()), ANSWER).await {
            Ok(Answer::State(state)) if state.node == node => Ok(state),
            Ok(Answer::State(state)) => Err(format!("its address belongs to node {}", state.node)),
            Ok(_) => Err("unexpected response".into()),
            Err(error) => Err(format!("{error:#}")),
        };
        match self.edit(node, |view| view.note(answer, Instant::now())).unwrap_or(Change::None) {
            Change::Died { reason, silent } => {
                let silent_ms = silent.as_millis() as u64;
                warn!(node, silent_ms, reason, "node does not respond; marked down");
            }
            Change::Out => info!(node, "node is not a member; marked down"),
            Change::Back => info!(node, "node is up"),
            Change::Restarted => info!(node, "node was restarted"),
            Change::None => {}
        }
    }

    fn edit<T>(&self, node: NodeId, edit: impl FnOnce(&mut View) -> T) -> Option<T> {
        let result = self.views.write().get_mut(&node).map(edit);
        self.changed.send_replace(());
        result
    }
}

#[cfg(test)]
impl View {
    /// The view of a live node that has reported this state.
    pub(crate) fn said(state: NodeState) -> Self {
        Self { state: Some(state), has_called: true, ..Self::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(boot: u64) -> Result<NodeState, String> {
        Ok(NodeState { phase: Phase::Running, serves: true, ..NodeState::new(2, boot) })
    }

    fn miss() -> Result<NodeState, String> {
        Err("no answer".into())
    }

    #[test]
    fn only_a_new_boot_undoes_serving() {
        let (mut view, now) = (View::new(), Instant::now());
        view.note(state(1), now);
        view.note(Ok(NodeState::new(2, 1)), now);
        assert!(view.serving.is_some());
        view.note(Ok(NodeState::new(2, 2)), now);
        assert!(view.serving.is_none());
    }

    #[test]
    fn a_dead_node_stays_a_target_for_a_while_unless_it_left() {
        for (phase, stays) in [(Phase::Running, true), (Phase::Leaving, false)] {
            let (mut view, start) = (View::new(), Instant::now());
            view.note(state(1).map(|state| NodeState { phase, ..state }), start);
            for second in 1..=6 {
                view.note(miss(), start + Duration::from_secs(second));
            }
            assert!(view.alive().is_none());
            assert_eq!(view.serving.is_some(), stays);
            view.note(miss(), start + GIVE_UP_AFTER);
            assert!(view.serving.is_none());
        }
    }

    #[test]
    fn a_node_is_dead_only_after_enough_misses_and_enough_time() {
        let mut view = View::new();
        let start = Instant::now();
        assert_eq!(view.note(state(1), start), Change::Back);
        for miss in 1..=5 {
            assert_eq!(view.note(self::miss(), start + EVERY * miss), Change::None, "miss {miss}");
        }
        let died = view.note(miss(), start + DEAD_AFTER);
        assert_eq!(died, Change::Died { reason: "no answer".into(), silent: DEAD_AFTER });
        assert!(view.alive().is_none());
        assert_eq!(view.note(state(1), start + DEAD_AFTER * 2), Change::Back);
        assert!(view.alive().is_some());
    }

    #[test]
    fn a_node_is_silent_from_its_first_missed_probe() {
        let mut view = View::new();
        view.note(state(1), Instant::now());
        assert!(!view.is_silent());
        view.note(miss(), Instant::now());
        assert!(view.is_silent() && view.alive().is_some());
        view.note(state(1), Instant::now());
        assert!(!view.is_silent());
    }

    #[test]
    fn a_non_member_counts_as_dead_until_it_is_added() {
        let out = |out| state(1).map(|state| NodeState { out, ..state });
        let mut view = View::new();
        let start = Instant::now();
        assert_eq!(view.note(out(true), start), Change::Back);
        assert_eq!(view.note(out(true), start + OUT_AFTER / 2), Change::None, "it may be one in a moment");
        assert_eq!(view.note(out(true), start + OUT_AFTER), Change::Out);
        assert!(view.alive().is_none() && view.dead_since.is_some());
        assert_eq!(view.note(out(true), start + OUT_AFTER * 2), Change::None);
        assert_eq!(view.note(out(false), start + OUT_AFTER * 3), Change::Back);
        assert!(view.alive().is_some());
    }

    #[test]
    fn a_pause_of_this_process_marks_no_node_as_dead() {
        let mut view = View::new();
        let start = Instant::now();
        view.note(state(1), start);
        // A probe that was in flight when this process was paused times out when it resumes.
        assert_eq!(view.note(miss(), start + Duration::from_secs(30)), Change::None);
        assert_eq!(view.note(state(1), start + Duration::from_secs(31)), Change::None);
    }

    #[test]
    fn a_restart_is_noticed_even_if_it_was_quick() {
        let mut view = View::new();
        view.note(state(1), Instant::now());
        assert_eq!(view.note(state(2), Instant::now()), Change::Restarted);
    }
}
