//! Replicas that have diverged or cannot read a payload, and the start of version 2, which detects that.

use ciqadamq_session_state::*;

use crate::values::*;

/// One process and its replica. The test decides which entries it applies.
struct Replica {
    process: Process,
    state: State,
    node: Node,
    events: Vec<Event>,
    mismatches: usize,
}

impl Replica {
    fn new(node: u64) -> Self {
        let process = Process { node, boot: 1 };
        let node = Node::new(process, NodeConfig { pending_bytes_max: 1 << 20, retry_millis: 1000 });
        Self { process, state: State::default(), node, events: Vec::new(), mismatches: 0 }
    }

    fn poll(&mut self) -> Vec<Change> {
        self.node.poll_changes(&self.state, 0, usize::MAX)
    }

    fn apply(&mut self, bytes: &[u8]) {
        let applied = self.state.apply_encoded(self.state.applied() + 1, GROUP, bytes).unwrap();
        self.mismatches += applied.mismatches.len();
        self.events.extend(self.node.applied(&self.state, applied.effects.addressed));
    }

    /// Decoding rebuilds the indexes and reference counts, so this checks them too.
    fn snapshot(&self) -> State {
        let state = State::decode(GROUP, &self.state.encode(GROUP).unwrap()).unwrap();
        assert_eq!(state, self.state);
        state
    }

    fn packets(&mut self, id: ConnectionId) -> Vec<Outbound> {
        std::iter::from_fn(|| self.node.poll_send(&self.state, id, true)).collect()
    }
}

struct Pair {
    a: Replica,
    b: Replica,
    version: u16,
    log: Vec<u8>,
}

impl Pair {
    fn new(version: u16) -> Self {
        let mut pair = Self { a: Replica::new(1), b: Replica::new(2), version, log: Vec::new() };
        pair.settle();
        pair
    }

    /// A has applied an entry that took one number. B has applied an empty one at the same index.
    fn diverged(version: u16) -> Self {
        let mut pair = Self::new(version);
        pair.a.node.submit(Command::Publish(Box::new(retained("r", "forgotten")))).unwrap();
        let forgotten = pair.a.poll();
        pair.a.apply(&pair.entry(forgotten));
        pair.b.apply(&pair.entry(Vec::new()));
        pair
    }

    fn entry(&self, changes: Vec<Change>) -> Vec<u8> {
        let entry = VersionedEntry { version: self.version, leader: self.b.process, time: 5, limits: LIMITS, changes };
        entry.encode(GROUP).unwrap()
    }

    fn commit(&mut self, changes: Vec<Change>) {
        let entry = self.entry(changes);
        self.a.apply(&entry);
        self.b.apply(&entry);
        self.log.extend(entry);
    }

    fn settle(&mut self) {
        while let changes = [self.a.poll(), self.b.poll()].concat()
            && !changes.is_empty()
        {
            self.commit(changes);
        }
    }

    fn log_in_on_b(&mut self, user: &str) -> ConnectionId {
        let id = self.b.node.attach(login(user)).unwrap();
        self.settle();
        id
    }

    fn subscribe_on_b(&mut self, id: ConnectionId, filter: &str) {
        self.b.node.request(id, Request::Subscribe(subscription(filter, Q2))).unwrap();
        self.settle();
    }

    fn publish(&mut self, message: Message) {
        self.b.node.submit(Command::Publish(Box::new(message))).unwrap();
        self.settle();
    }
}

fn login(user: &str) -> Attach {
    Attach { owner: owner(user, 1), ..persistent(user) }
}

fn queued(state: &State, client_id: &str) -> usize {
    state.session(client_id).map(|session| session.queued() + session.in_flight().len()).unwrap()
}

#[test]
fn a_subscription_never_reaches_another_users_session() {
    for (version, misdelivered, mismatches) in [(1, 1, 0), (2, 0, 1)] {
        let mut pair = Pair::diverged(version);
        pair.log_in_on_b("u0");
        let u1 = pair.log_in_on_b("u1");
        pair.subscribe_on_b(u1, "chat/u1/#");
        pair.publish(message("chat/u1/m", Q1, "private"));
        assert_eq!(queued(&pair.b.state, "u1"), 1);
        assert_eq!((queued(&pair.a.state, "u0"), pair.a.mismatches), (misdelivered, mismatches));
    }
}

#[test]
fn a_direct_message_never_reaches_another_users_session() {
    let mut pair = Pair::diverged(2);
    pair.log_in_on_b("u0");
    pair.log_in_on_b("u1");
    let session = pair.b.state.session("u1").unwrap();
    let direct =
        Message { audience: Audience::Direct(session.handle().session, vec![]), ..message("p", Q1, "private") };
    let identities = Identities { session: None, addressee: Some(session.identity()) };
    pair.b.node.propose(Submitter::Node, Command::Publish(Box::new(direct)), identities).unwrap();
    pair.settle();
    assert_eq!(queued(&pair.b.state, "u1"), 1);
    assert_eq!((queued(&pair.a.state, "u0"), pair.a.mismatches), (0, 1));
}

#[test]
fn a_login_never_resumes_another_users_session() {
    let mut pair = Pair::new(2);
    let phone = |user| Attach { owner: owner(user, 1), ..persistent("phone") };
    pair.a.node.attach(phone("u0")).unwrap();
    pair.b.node.attach(phone("u1")).unwrap();
    let entries = [pair.a.poll(), pair.b.poll()].map(|changes| pair.entry(changes));
    pair.a.apply(&entries[0]);
    pair.b.apply(&entries[1]);
    // A must see B's next sequence number as the next one.
    let beat = Record::Proposal { process: pair.b.process, sequence: 1, command: Command::Beat };
    pair.commit(vec![beat.into()]);

    let holder = pair.b.state.session("phone").unwrap();
    let resume = Attach { claim: Some((holder.attach_epoch, Claim::Resume)), ..phone("u1") };
    pair.b.node.connect(1, resume, Some(holder.identity()), CLIENT).unwrap();
    pair.settle();
    assert_eq!((pair.a.state.session("phone").unwrap().owner.clone(), pair.a.mismatches), (owner("u0", 1), 1));
    assert_eq!(pair.b.mismatches, 0);
}

#[test]
fn a_connection_reads_no_other_session_of_a_replica_that_replaced_its_own() {
    let mut pair = Pair::new(2);
    let u0 = pair.a.node.attach(login("u0")).unwrap();
    let forgotten = pair.a.poll();
    pair.a.apply(&pair.entry(forgotten));
    pair.b.apply(&pair.entry(Vec::new()));
    let u1 = pair.log_in_on_b("u1");
    pair.subscribe_on_b(u1, "chat/u1/#");
    pair.publish(message("chat/u1/m", Q1, "private"));
    assert_eq!(pair.a.state.session("u0").unwrap().handle(), pair.b.state.session("u1").unwrap().handle());

    pair.a.state = pair.b.snapshot();
    assert_eq!(pair.a.packets(u0), []);
    assert_eq!(pair.a.node.replaced(&pair.a.state), [Event::Close(u0, CloseReason::Snapshot)]);
}

#[test]
fn a_process_goes_on_after_the_cluster_has_lost_its_proposals() {
    let mut pair = Pair::diverged(2);
    pair.a.state = pair.b.snapshot();
    pair.a.node.replaced(&pair.a.state);
    let sequence = pair.a.node.submit(Command::Beat).unwrap();
    pair.settle();
    assert_eq!(pair.a.events.last(), Some(&Event::Reply(sequence, Ok(Reply::Done))));
    assert_eq!(pair.a.state, pair.b.state);
}

#[test]
fn digests_differ_after_a_divergence_also_from_before_the_upgrade() {
    for first_version in [1, 2] {
        for (mut pair, are_equal) in [(Pair::new(first_version), true), (Pair::diverged(first_version), false)] {
            pair.version = 2;
            pair.log_in_on_b("u1");
            assert!(pair.a.state.digest().is_some());
            assert_eq!(pair.a.state.digest() == pair.b.snapshot().digest(), are_equal);
        }
    }
}

#[test]
fn the_version_in_force_and_the_time_never_go_back() {
    let mut pair = Pair::new(2);
    let old = Entry { leader: pair.b.process, time: 1, limits: LIMITS, records: Vec::new() };
    pair.a.apply(&old.encode(GROUP).unwrap());
    assert_eq!((pair.a.state.version(), pair.a.snapshot().time()), (2, Some(5)));
}

#[test]
fn version_1_is_encoded_as_it_was_released() {
    let mut pair = Pair::new(1);
    pair.b.node.attach(login("u1")).unwrap();
    let changes = pair.b.poll();
    let records: Vec<_> = changes.iter().filter_map(Change::record).cloned().collect();
    assert_eq!(Change::encode_all(GROUP, 1, &changes), Record::encode_all(GROUP, &records));
    let released = Entry { leader: pair.b.process, time: 5, limits: LIMITS, records };
    assert_eq!(pair.entry(changes), released.encode(GROUP).unwrap());
    assert!(Change::encode_all(GROUP, 1, &[Change::DropUnreadable(Vec::new())]).is_err());
}

/// Every kind of change of version 2. Returns the connection, which has a lost QoS 2 message in flight.
fn sample() -> (Pair, ConnectionId) {
    let mut pair = Pair::new(2);
    let attach = Attach { will: will("will", 0), window: 2.try_into().unwrap(), ..login("u1") };
    let id = pair.b.node.attach(attach).unwrap();
    pair.settle();
    pair.subscribe_on_b(id, "t");
    for message in [message("t", Q2, "lost"), message("t", Q1, "lost"), retained("t", "lost"), message("t", Q1, "kept")]
    {
        pair.publish(message);
    }
    let mut payloads: Vec<_> = pair.b.state.payloads().collect();
    payloads.pop();
    pair.commit(vec![Change::DropUnreadable(payloads)]);
    (pair, id)
}

#[test]
fn unreadable_content_is_dropped_and_its_qos_2_exchange_is_completed() {
    let (mut pair, id) = sample();
    assert!(pair.b.events.contains(&Event::Close(id, CloseReason::Snapshot)));
    let state = pair.b.snapshot();
    assert_eq!((state.usage().messages, state.retained_at("t"), state.due_will("u1")), (1, None, None));

    let claim = Some((state.session("u1").unwrap().attach_epoch, Claim::Resume));
    let id = pair.b.node.attach(Attach { claim, ..login("u1") }).unwrap();
    pair.settle();
    let packets = pair.b.packets(id);
    assert!(matches!(packets[..], [Outbound::Release(_), Outbound::Publish { .. }]), "{packets:?}");
}

#[test]
fn the_formats_of_version_2_do_not_change() {
    let (pair, _) = sample();
    let snapshot = pair.b.state.encode(GROUP).unwrap();
    assert_eq!((crc32fast::hash(&pair.log), crc32fast::hash(&snapshot)), (178897011, 2990652273));
}
