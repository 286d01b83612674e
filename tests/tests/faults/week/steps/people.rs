//! The week from person to person. The example backend routes the letters, while it and the nodes fail.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Random, Role};

use super::{Step, jobs, operator, phones};
use crate::actor::{Actor, Mode};
use crate::violations::Kind;
use crate::week::example::COPIES;
use crate::week::ledger::{Cause, Ledger};
use crate::week::letters::{Address, Backend, Draft, Letter, TEXT_BYTES};
use crate::week::phones::Phones;
use crate::week::site::{DISCONNECT_KEY, STORE_MESSAGES, Site};
use crate::week::status::Row;
use crate::week::{Plan, Week};

pub const PLAN: Plan = Plan {
    adjust,
    enrol,
    first: ("the example backend opens", open),
    round: ROUND,
    last: ("the last letters arrive", finish),
};

const ROUND: &[Step] = &[
    ("copies of the backend are killed", kill_copies),
    ("the leader is killed", kill_leader),
    ("a node is cut off", cut_node_off),
    ("the store refuses the backend's letters", fill_store),
];

/// The members of the example's room. The first two are each other's contacts.
const PEOPLE: [&str; 3] = ["u1", "u2", "u3"];
const PHONES_EACH: usize = 3;
/// The letters that the phones send at once. The backend needs a moment for them, so a failure meets it at work.
const BURST: usize = 36;
/// A node that is cut off has lost its lease after this time.
const LEASE: Duration = Duration::from_millis(1500);
/// A node that keeps its connections stays cut off for this long. It refuses letters after five seconds.
const CUT_OFF: Duration = Duration::from_secs(10);

/// No device and no sender may reach a limit, because every missing letter counts as lost.
fn adjust(options: BrokerOptions) -> BrokerOptions {
    options
        .set("mqtt.max_mqueue_len", STORE_MESSAGES as i64)
        .set("limits.input_messages_per_user", STORE_MESSAGES as i64)
        .set(DISCONNECT_KEY, 2)
}

fn enrol(site: &Site, ledger: &Arc<Ledger>, random: &mut Random) -> Phones {
    let userids = PEOPLE.iter().cycle().take(PEOPLE.len() * PHONES_EACH).enumerate();
    let accounts =
        userids.map(|(number, userid)| site.any_node().create(&format!("app-{number}"), userid, false, false));
    Phones::with_accounts(accounts.collect(), site, ledger, random)
}

fn open(week: &mut Week) {
    (0..COPIES).for_each(|copy| start_copy(week, copy));
    week.phones.actors().for_each(Actor::run);
    week.wait_for_clients();
    chat(week);
}

fn finish(week: &mut Week) {
    chat(week);
    let running = week.example.running();
    if running < COPIES {
        week.ledger.violations.add(Kind::BackendFailed, format!("only {running} of {COPIES} copies run"));
    }
}

/// Each copy is killed in the middle of its work, and then all are at once.
fn kill_copies(week: &mut Week) {
    // That is already a violation. Without the last copy, the later steps would show nothing.
    if week.example.running() < COPIES {
        return week.ledger.violations.say("  skipped, because a copy cannot start");
    }
    let all: Vec<_> = (0..COPIES).collect();
    for victims in all.chunks(1).chain([all.as_slice()]) {
        chat_for_a_moment(week);
        victims.iter().for_each(|copy| week.example.kill(*copy));
        victims.iter().for_each(|copy| start_copy(week, *copy));
        week.settle();
    }
}

/// The chat goes on without the node. A few phones sleep through its death.
fn kill_leader(week: &mut Week) {
    let [leader, ..] = week.site.cluster().by_role::<3>(Role::Leader);
    let sleepers = week.phones.awake(&mut week.random);
    sleepers.iter().take(PEOPLE.len()).for_each(|phone| phone.actor.order(Mode::Stopped));
    week.wait_for_clients();
    fail_node(week, leader, |week| {
        chat_for_a_moment(week);
        week.site.cluster().kill(leader);
        chat(week);
        week.settle();
        week.site.node_mut(leader).spawn();
    });
    phones::wake_up(week);
}

/// A copy publishes through the node, which refuses that. The node must then make all its clients find another.
fn cut_node_off(week: &mut Week) {
    let publishing = week.example.publishing_nodes(&week.site);
    let Some(&node) = week.random.shuffled(publishing).first() else {
        return week.ledger.violations.add(Kind::BackendFailed, "no copy is connected to publish".into());
    };
    fail_node(week, node, |week| {
        // If a publish waited for its commit, the node would close that connection and refuse nothing.
        wait_for_empty_store(week);
        week.site.cluster().cut_off(node);
        thread::sleep(LEASE);
        chat(week);
        if week.site.disconnects_without_quorum {
            week.settle();
        } else {
            thread::sleep(CUT_OFF);
        }
        week.site.cluster().mend(node);
    });
}

/// An archive of the devices' topics is down, and reaches the backend's share. The store still takes the phones' letters.
fn fill_store(week: &mut Week) {
    let group = "archive/chat/#";
    // The events of earlier letters would leave room when they are handled.
    wait_for_empty_store(week);
    operator::run(week, &["groups", "declare", group]);
    let mut import = jobs::connect(week, "import");
    let old_letter = Publish::new("chat/nobody/inbox", "an old letter", 1);
    let packet_ids: Vec<_> = (0..STORE_MESSAGES).map(|_| import.send_publish(&old_letter)).collect();
    for packet_id in packet_ids {
        import.finish_publish(1, packet_id);
    }
    import.disconnect();

    chat(week);
    thread::sleep(week.random.millis(2000, 10_000));
    if week.ledger.is_balanced(&week.ledger.scope(week.phones.awake_ids())) {
        week.ledger.violations.add(Kind::Stuck, "the store has refused no letter".into());
    }
    operator::run(week, &["groups", "delete", group]);
    week.status.end(&Row::new("refused", "group", group));
}

/// Announces the causes, calls `outage`, and waits until the node is back.
fn fail_node(week: &mut Week, node: u8, outage: impl FnOnce(&mut Week)) {
    week.ledger.violations.say(&format!("  it is node {node}"));
    week.site.check_memory(node, &week.ledger);
    let causes = [Cause::Failure(node), Cause::Failover];
    causes.iter().for_each(|cause| week.ledger.causes.begin(cause));
    outage(week);
    week.site.cluster().wait_ready();
    causes.iter().for_each(|cause| week.ledger.causes.end(cause));
}

/// Waits until the backend has handled all events too.
fn wait_for_empty_store(week: &Week) {
    week.expect(Kind::Stuck, || match week.site.any_node().rest.metric("ciqadamq_session_store_messages", &[]) {
        0.0 => Ok(()),
        messages => Err(format!("the store keeps {messages} messages")),
    });
}

fn start_copy(week: &mut Week, copy: usize) {
    if let Err(text) = week.example.start(copy, &week.site) {
        week.ledger.violations.add(Kind::BackendFailed, text);
    }
}

/// Returns while the backend is in the middle of a burst.
fn chat_for_a_moment(week: &mut Week) {
    let letters = chat(week);
    let is_back = |letter: &Arc<Letter>| letter.sender.iter().any(|sender| week.ledger.has_received(sender, letter));
    week.expect(Kind::Stuck, || if letters.iter().any(is_back) { Ok(()) } else { Err("no letter arrives".into()) });
    thread::sleep(week.random.millis(0, 50));
}

/// The phones that are awake write to their contacts and to the room. Each gets its own letters too.
fn chat(week: &mut Week) -> Vec<Arc<Letter>> {
    let mut letters = Vec::new();
    for phone in week.phones.awake(&mut week.random).iter().cycle().take(BURST) {
        let contacts = &PEOPLE[..2];
        let has_contact = contacts.contains(&phone.userid.as_str());
        let contact = contacts.iter().find(|userid| has_contact && **userid != phone.userid);
        let to = match contact.filter(|_| week.random.below(4) > 0) {
            Some(contact) => Address::Pair([(*contact).to_owned(), phone.userid.clone()]),
            None => Address::Room(PEOPLE.map(String::from).into()),
        };
        letters.push(phone.send(Draft { to, bytes: TEXT_BYTES, via: Backend::External, own_list: None }));
    }
    letters
}
