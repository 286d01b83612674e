//! The order in which the proposals of one node's connections reach the log.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::values::*;

const BATCH_BYTES: usize = 20_000;
const ROOM_BYTES: usize = 1_000_000;

/// A process whose proposals take turns as soon as one waits. It commits only when it is told to.
struct Turns(Rig);

impl Turns {
    fn new() -> Self {
        let mut rig = Rig::with_version(LATEST_VERSION, Policy::default(), LIMITS);
        rig.checks_entries = false;
        rig.process.boot += 1;
        rig.node = Node::new(rig.process, NodeConfig { pending_bytes_max: ROOM_BYTES, retry_millis: 1000 });
        rig.node.take_turns(1);
        let mut turns = Self(rig);
        turns.commit();
        turns
    }

    fn attach(&mut self, client_id: &str) -> ConnectionId {
        let holder = self.0.state().session(client_id).map(|session| (session.attach_epoch, session.identity()));
        let attach = Attach { claim: holder.map(|(epoch, _)| (epoch, Claim::Resume)), ..persistent(client_id) };
        self.0.node.connect(1, attach, holder.map(|(_, identity)| identity), CLIENT).unwrap()
    }

    fn connect(&mut self, client_id: &str) -> ConnectionId {
        let id = self.attach(client_id);
        self.commit();
        id
    }

    /// Proposes messages on the topics `NAME/0`, `NAME/1` and so on, and returns the ticket of the last.
    fn publish(&mut self, id: ConnectionId, name: &str, count: usize, bytes: usize) -> u64 {
        let request =
            |number| Request::Publish(Box::new(message(&format!("{name}/{number}"), Q1, &"x".repeat(bytes))), None);
        (0..count).map(|number| self.0.node.request(id, request(number)).unwrap()).max().unwrap()
    }

    fn poll(&mut self) -> Vec<Change> {
        self.0.node.poll_changes(&self.0.store.state, 0, BATCH_BYTES)
    }

    /// Commits one batch, and names its proposals.
    fn commit(&mut self) -> Vec<String> {
        let batch = self.poll();
        let names = batch.iter().map(name).collect();
        self.0.commit(batch);
        names
    }

    fn commit_all(&mut self) -> Vec<String> {
        std::iter::from_fn(|| Some(self.commit()).filter(|names| !names.is_empty())).flatten().collect()
    }
}

fn name(change: &Change) -> String {
    match change.record() {
        Some(Record::Proposal { command, .. }) => match command {
            Command::Session(_, Request::Publish(message, _)) => message.topic.to_string(),
            Command::Session(_, Request::Detach(..)) => "detach".into(),
            Command::Attach(_) => "attach".into(),
            Command::Beat => "beat".into(),
            _ => "other".into(),
        },
        _ => "other".into(),
    }
}

fn count(names: &[String], prefix: &str) -> usize {
    names.iter().filter(|name| name.starts_with(prefix)).count()
}

fn position(names: &[String], wanted: &str) -> usize {
    names.iter().position(|name| name == wanted).unwrap()
}

#[test]
fn a_message_and_a_login_are_in_the_next_batch_during_a_burst() {
    let mut turns = Turns::new();
    let [backend, phone] = ["backend", "phone"].map(|client_id| turns.connect(client_id));
    turns.publish(backend, "burst", 500, 1000);
    turns.commit();
    turns.publish(phone, "chat", 1, 100);
    let login = turns.attach("tablet");
    let batch = turns.commit();
    assert_eq!((count(&batch, "chat"), count(&batch, "attach")), (1, 1), "{batch:?}");
    assert!(turns.0.node.session(turns.0.state(), login).is_some());
}

#[test]
fn bursts_share_by_bytes_and_each_keeps_its_order() {
    let mut turns = Turns::new();
    let [large, small] = ["large", "small"].map(|client_id| turns.connect(client_id));
    turns.publish(large, "large", 100, 4000);
    turns.publish(small, "small", 400, 1000);
    let first: Vec<_> = (0..20).flat_map(|_| turns.commit()).collect();
    let ratio = count(&first, "small") as f64 / (4 * count(&first, "large")) as f64;
    assert!((0.6..1.1).contains(&ratio), "{ratio}");

    let all = [first, turns.commit_all()].concat();
    for (name, total) in [("large", 100), ("small", 400)] {
        let own = all.iter().filter(|topic| topic.starts_with(name)).cloned();
        assert!(own.eq((0..total).map(|number| format!("{name}/{number}"))), "{name}");
    }
}

#[test]
fn a_picture_does_not_starve_among_many_small_senders() {
    let mut turns = Turns::new();
    let phones: Vec<_> = (0..200).map(|number| turns.connect(&format!("phone-{number}"))).collect();
    let camera = turns.connect("camera");
    turns.publish(phones[0], "chat", 1, 100);
    turns.publish(camera, "picture", 1, 200_000);
    let has_picture = (0..3).any(|_| {
        phones.iter().for_each(|phone| _ = turns.publish(*phone, "chat", 2, 100));
        count(&turns.commit(), "picture") == 1
    });
    assert!(has_picture);
}

#[test]
fn the_end_of_a_connection_and_its_successor_follow_its_messages() {
    let mut turns = Turns::new();
    let [backend, other] = ["backend", "other"].map(|client_id| turns.connect(client_id));
    turns.publish(other, "other", 200, 1000);
    turns.publish(backend, "burst", 100, 1000);
    turns.0.node.detach(backend, Detach::default());
    turns.attach("backend");
    let all = turns.commit_all();
    assert!(position(&all, "burst/99") < position(&all, "detach"));
    assert!(position(&all, "detach") < position(&all, "attach"));
    assert!(position(&all, "attach") < position(&all, "other/199"));
}

#[test]
fn the_last_retained_message_of_a_topic_stays_whoever_has_sent_the_one_before() {
    let mut turns = Turns::new();
    let [backend, first, second] = ["backend", "first", "second"].map(|client_id| turns.connect(client_id));
    turns.publish(backend, "burst", 100, 1000);
    let set = retained("state", &"x".repeat(10_000));
    let clear = Message { retain: Retain::Clear, ..retained("state", "") };
    for (id, message) in [(first, set), (second, clear)] {
        turns.0.node.request(id, Request::Publish(Box::new(message), None)).unwrap();
    }
    assert_eq!(count(&turns.commit_all(), "state"), 2);
    assert!(turns.0.state().retained_at("state").is_none());
}

#[test]
fn a_command_of_the_node_follows_all_earlier_proposals_and_delays_no_later_one() {
    let mut turns = Turns::new();
    let [backend, phone] = ["backend", "phone"].map(|client_id| turns.connect(client_id));
    turns.publish(backend, "burst", 100, 1000);
    turns.0.node.submit(Command::Beat).unwrap();
    turns.publish(phone, "chat", 1, 100);
    let all = turns.commit_all();
    assert!(position(&all, "chat/0") < 5);
    assert_eq!(all.last().unwrap(), "beat");
}

#[test]
fn a_result_names_the_ticket_also_after_a_lost_batch() {
    let mut turns = Turns::new();
    let [backend, phone] = ["backend", "phone"].map(|client_id| turns.connect(client_id));
    let last_of_burst = turns.publish(backend, "burst", 100, 1000);
    let chat = turns.publish(phone, "chat", 1, 100);
    drop(turns.poll());
    // The second batch arrives, and has no effect.
    turns.commit();
    turns.0.node.retry();
    turns.commit_all();

    let tickets = turns.0.events.iter().map(|event| match event {
        Event::Reply(ticket, Ok(_)) => *ticket,
        other => panic!("{other:?}"),
    });
    let (chats, burst): (Vec<_>, Vec<_>) = tickets.enumerate().partition(|(_, ticket)| *ticket == chat);
    assert!(matches!(chats[..], [(position, _)] if position < 5), "{chats:?}");
    assert!(burst.into_iter().map(|(_, ticket)| ticket).eq(last_of_burst - 99..=last_of_burst));
    assert_eq!(turns.0.node.pending(), 0);
}

#[test]
fn bursts_that_use_up_the_room_leave_some_for_others() {
    let mut turns = Turns::new();
    let [backend, phone] = ["backend", "phone"].map(|client_id| turns.connect(client_id));
    while turns.0.node.has_room_for(Submitter::Connection(backend)) {
        turns.publish(backend, "burst", 1, 1000);
    }
    assert!(turns.0.node.pending() <= ROOM_BYTES / 1000);
    assert!(turns.0.node.has_room_for(Submitter::Connection(phone)));
    assert!(turns.0.node.has_room_for(Submitter::Api) && !turns.0.node.has_room_for(Submitter::Bulk(1)));
    turns.publish(phone, "picture", 1, ROOM_BYTES / 4);
    assert!(!turns.0.node.has_room_for(Submitter::Urgent));
}

#[test]
fn a_full_reserve_does_not_keep_the_usual_room_closed() {
    let mut turns = Turns::new();
    let [backend, phone] = ["backend", "phone"].map(|client_id| turns.connect(client_id));
    while turns.0.node.has_room() {
        turns.publish(backend, "burst", 1, 1000);
    }
    turns.publish(phone, "picture", 1, ROOM_BYTES / 4);
    assert_eq!(count(&turns.commit(), "picture"), 0);
    assert!(turns.0.node.has_room_for(Submitter::Connection(backend)));
}

#[test]
fn the_reserve_takes_several_small_messages_of_one_sender() {
    let mut turns = Turns::new();
    turns.0.node.take_turns(BATCH_BYTES / 2);
    let [camera, backend] = ["camera", "backend"].map(|client_id| turns.connect(client_id));
    turns.publish(camera, "picture", 1, ROOM_BYTES);
    turns.publish(backend, "chat", 5, 1000);
    assert!(turns.0.node.has_room_for(Submitter::Connection(backend)));
    turns.publish(backend, "chat", 5, 1000);
    assert!(!turns.0.node.has_room_for(Submitter::Connection(backend)));
}

#[test]
fn a_change_to_a_session_passes_a_burst_and_precedes_its_next_login() {
    let mut turns = Turns::new();
    let [backend, phone] = ["backend", "phone"].map(|client_id| turns.connect(client_id));
    turns.publish(backend, "burst", 100, 1000);
    let session = Submitter::Session(turns.0.node.identity(phone).unwrap());
    turns.0.node.detach(phone, Detach::default());
    turns.0.node.propose(session, Command::Beat, Identities::default()).unwrap();
    turns.attach("phone");
    let mut batch = turns.commit();
    batch.retain(|name| !name.starts_with("burst"));
    assert_eq!(batch, ["detach", "beat", "attach"]);
}

#[test]
fn a_login_does_not_wait_for_all_pictures_of_one_size() {
    let mut turns = Turns::new();
    let cameras: Vec<_> = (10..30).map(|number| turns.connect(&format!("camera-{number}"))).collect();
    cameras.iter().for_each(|camera| _ = turns.publish(*camera, "picture", 1, 2 * BATCH_BYTES));
    (0..3).for_each(|_| _ = turns.commit());
    turns.attach("phone");
    let all = turns.commit_all();
    assert!(position(&all, "attach") <= 1, "{all:?}");
}

#[test]
fn no_message_overtakes_those_whose_order_is_settled() {
    let mut turns = Turns::new();
    let [old, new] = ["old", "new"].map(|client_id| turns.connect(client_id));
    turns.publish(old, "old", 100, 1000);
    turns.0.node.settle_order();
    turns.publish(new, "new", 1, 100);
    assert_eq!(position(&turns.commit_all(), "new/0"), 100);
}

#[test]
fn a_larger_message_passes_a_burst_while_single_messages_fill_the_batches() {
    let mut turns = Turns::new();
    let phones: Vec<_> = (0..40).map(|number| turns.connect(&format!("phone-{number}"))).collect();
    let [backend, writer] = ["backend", "writer"].map(|client_id| turns.connect(client_id));
    turns.publish(backend, "burst", 200, 4000);
    (0..phones.len()).for_each(|number| _ = turns.publish(phones[number], &number.to_string(), 1, 1000));
    turns.publish(writer, "letter", 1, 1500);
    let has_letter = (0..10).any(|_| {
        let batch = turns.commit();
        for number in batch.iter().filter_map(|topic| topic.strip_suffix("/0")?.parse::<usize>().ok()) {
            turns.publish(phones[number], &number.to_string(), 1, 1000);
        }
        count(&batch, "letter") == 1
    });
    assert!(has_letter);
}
