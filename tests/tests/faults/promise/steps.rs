//! The steps of a round. Each fault strikes while letters are on their way.

use std::thread;

use ciqadamq_tests::{Random, Role};

use super::letter::Flaw;
use super::phone::Phone;
use super::phones::Phones;
use super::queue::Queue;
use super::workers::{Mishap, Point};
use super::{Backend, Devices as _, Mqtt, QUEUE_MESSAGES, Run, runs_without, userids};
use crate::actor::Mode;
use crate::violations::Kind;

/// A name for the output, and the action.
pub type Step<B> = (&'static str, fn(&mut Run<B>));

/// The letters of each phone in one chat.
const BURST: usize = 4;
const ROOM_MEMBERS: usize = 3;

const FAULTS: [Step<Mqtt>; 7] = [
    ("workers crash at each point", crash_workers),
    ("a worker hangs", hang_worker),
    ("a new worker replaces an old one", replace_worker),
    ("phones change their networks", move_phones),
    ("the leader is killed", kill_leader),
    ("a node shuts down or is killed", restart_node),
    ("a node is paused", pause_node),
];

pub fn round(order: &mut Random) -> Vec<Step<Mqtt>> {
    let mut steps = order.shuffled(FAULTS);
    // A bad letter would stop a plain group for good, which would hide its other violations.
    if !runs_without("work-queue") {
        steps.insert(0, ("phones send bad letters", send_bad_letters));
        steps.push(("the bad letters are parked", park));
    }
    // The letters behind a bad one could join the full queue at any time.
    steps.insert(*order.pick(&[0, steps.len()]), ("a device's queue overflows", overflow));
    steps.push(("each device reads its epoch", move_phones));
    steps
}

/// Each bad letter has good ones of its sender behind it.
fn send_bad_letters(run: &mut Run<Mqtt>) {
    chat(run);
    let senders = run.random.shuffled(userids().into_iter().enumerate());
    for ((index, sender), flaw) in senders.into_iter().zip(Flaw::ALL) {
        let letter = run.devices.ledger.write(&sender, vec![sender.clone()], Some(flaw));
        run.devices.phones[index].send(&letter);
        write_burst(run, &sender);
    }
    chat(run);
}

fn park(run: &mut Run<Mqtt>) {
    chat(run);
    let bad = run.devices.ledger.take_bad();
    let queue = Queue::of(&run.cluster[1].rest);
    run.violations.expect(Kind::WronglyParked, || {
        queue.retry_overdue();
        queue.check_parked(&bad)
    });
    run.settle();
    queue.delete_parked();
}

/// At most two crashes come together. After a third return, a letter would wait for half a minute.
pub fn crash_workers(run: &mut Run<Mqtt>) {
    for points in run.random.shuffled(Point::ALL).chunks(2) {
        points.iter().for_each(|point| run.backend.workers.plan(*point, Mishap::Crash));
        chat_through_mishaps(run);
    }
}

/// The later letters of the lane arrive only when the broker has disconnected the worker.
fn hang_worker(run: &mut Run<Mqtt>) {
    let point = *run.random.pick(&[Point::Received, Point::Published, Point::Recorded, Point::Confirmed]);
    run.backend.workers.plan(point, Mishap::Hang);
    chat_through_mishaps(run);
}

fn replace_worker(run: &mut Run<Mqtt>) {
    chat_for_a_moment(run);
    run.backend.workers.add();
    wait_until(run, "the workers connect", || run.backend.workers.have_obeyed());
    chat_for_a_moment(run);
    run.backend.workers.remove_oldest();
}

/// Each device abandons its connection in the middle of its exchanges.
pub fn move_phones(run: &mut Run<Mqtt>) {
    chat_for_a_moment(run);
    run.devices.all().for_each(|phone| phone.actor.run());
}

pub fn kill_leader<B: Backend>(run: &mut Run<B>) {
    let [leader, ..] = run.cluster.by_role::<3>(Role::Leader);
    kill_node(run, leader);
}

/// All letters must arrive before the node returns.
pub fn kill_node<B: Backend>(run: &mut Run<B>, node: u8) {
    chat_for_a_moment(run);
    run.cluster.kill(node);
    chat(run);
    run.settle();
    run.cluster[node].spawn();
    run.cluster.wait_ready();
}

pub fn restart_node(run: &mut Run<Mqtt>) {
    let node = choose_node(run);
    chat_for_a_moment(run);
    if run.random.below(3) == 0 {
        run.cluster.kill(node);
    } else {
        run.cluster[node].sigterm();
    }
    chat(run);
    run.cluster[node].spawn();
    run.cluster.wait_ready();
}

/// A long pause outlasts an election and the wait for an acknowledgement. The node then acts on stale input.
pub fn pause_node<B: Backend>(run: &mut Run<B>) {
    let node = choose_node(run);
    chat_for_a_moment(run);
    run.cluster.stop(node);
    chat(run);
    thread::sleep(run.random.millis(1000, 7000));
    run.cluster.resume(node);
    run.cluster.wait_ready();
}

/// The tablet sleeps through two batches, of which its queue holds only one. Its user's phone sleeps through the second.
fn overflow(run: &mut Run<Mqtt>) {
    let batch = QUEUE_MESSAGES * 11 / 20;
    let Phones { phones, tablet, ledger } = &run.devices;
    let phone = &phones[0];
    let name = tablet.actor.name();
    let count_before = ledger.count_of(name);
    let send_batch = || {
        // A sender's last letter goes to its own phone, which shows that the earlier ones are queued.
        let senders = &phones[1..];
        let to_sleeper = senders.iter().cycle().take(batch).map(|sender| (sender, phone));
        for (sender, to) in to_sleeper.chain(senders.iter().zip(senders)) {
            sender.send(&ledger.write(&sender.userid, vec![to.userid.clone()], None));
        }
        run.devices.balance();
    };
    put_to_sleep(run, tablet);
    send_batch();
    put_to_sleep(run, phone);
    ledger.expect_overflow(name);
    send_batch();
    phone.actor.run();
    tablet.actor.run();
    run.devices.balance();
    let lost = (count_before + 2 * batch).saturating_sub(ledger.count_of(name));
    run.violations.say(&format!("  {name} has lost {lost} letters"));
    if lost == 0 {
        run.violations.add(Kind::Stuck, "the queue has not overflowed".into());
    }
}

fn put_to_sleep(run: &Run<Mqtt>, phone: &Phone) {
    phone.actor.order(Mode::Stopped);
    run.devices.wait_until_obeyed();
    run.cluster[1].rest.wait_offline(phone.actor.name());
}

pub fn choose_node<B: Backend>(run: &mut Run<B>) -> u8 {
    let role = *run.random.pick(&Role::BOTH);
    run.cluster.by_role::<3>(role)[0]
}

fn chat_through_mishaps(run: &mut Run<Mqtt>) {
    chat(run);
    run.settle();
    wait_until(run, "the planned mishaps happen", || run.backend.workers.planned().is_empty());
}

/// Returns while the backend is in the middle of a burst.
pub fn chat_for_a_moment<B: Backend>(run: &mut Run<B>) {
    let enough = run.devices.deliveries() + 1 + run.random.below(8) as usize;
    chat(run);
    wait_until(run, "letters arrive", || run.devices.deliveries() >= enough);
}

/// Each user writes a burst, which meets the faults that the devices have of their own.
pub fn chat<B: Backend>(run: &mut Run<B>) {
    chat_undisturbed(run);
    run.devices.disturb(&mut run.random);
}

pub fn chat_undisturbed<B: Backend>(run: &mut Run<B>) {
    for sender in userids() {
        if !run.devices.is_held_up(&sender) {
            write_burst(run, &sender);
        }
    }
}

/// The letters go to one contact or to a room with that contact, who can therefore see any change of their order.
fn write_burst<B: Backend>(run: &mut Run<B>, sender: &str) {
    let mut userids = run.random.shuffled(userids().into_iter().filter(|userid| userid != sender));
    // Only a member may write to a room.
    userids.insert(1, sender.into());
    for _ in 0..BURST {
        let recipients = *run.random.pick(&[1, 1, ROOM_MEMBERS]);
        // An app that has missed the acknowledgement sends its letter again.
        let times = if run.random.below(20) == 0 { 2 } else { 1 };
        run.devices.write(sender, userids[..recipients].to_vec(), times);
    }
}

pub fn wait_until<B: Backend>(run: &Run<B>, what: &str, is_true: impl Fn() -> bool) {
    run.violations.expect(Kind::Stuck, || is_true().then_some(()).ok_or_else(|| format!("still not: {what}")));
}
