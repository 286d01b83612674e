//! What users do with their phones.

use crate::actor::Mode;
use crate::violations::Kind;
use crate::week::Week;
use crate::week::letters::{Address, Backend, Draft, TEXT_BYTES};

const PICTURE_BYTES: usize = 100_000;
/// A phone needs over three seconds for it.
const LARGE_PICTURE_BYTES: usize = 800_000;
const SLEEPERS: usize = 20;
/// Further phones fall asleep only while more than these are awake.
const AWAKE_MIN: usize = 50;

pub fn send_texts(week: &mut Week) {
    week.phones.chat(60, TEXT_BYTES, &mut week.random);
}

pub fn send_pictures(week: &mut Week) {
    week.phones.chat(10, PICTURE_BYTES, &mut week.random);
}

/// The members are at one event. They share an address, so the load balancer gives them all the same node.
pub fn send_picture_to_everybody(week: &mut Week) {
    let node = week.random.pick(&week.site.nodes).id;
    let members = &week.phones.regular;
    members.iter().for_each(|phone| phone.actor.order(Mode::Running(Some(node))));
    week.settle();

    let to = Address::Room(members.iter().map(|phone| phone.userid.clone()).collect());
    let via = *week.random.pick(&[Backend::Mqtt, Backend::Amqp]);
    let picture = week.random.pick(members).send(Draft { to, bytes: LARGE_PICTURE_BYTES, via, own_list: None });
    // No dropped event excuses a loss here, because the phones are online and their queues are short.
    week.expect(Kind::Stuck, || {
        match members.iter().filter(|phone| !week.ledger.has_received(phone.actor.name(), &picture)).count() {
            0 => Ok(()),
            lacking => Err(format!("{lacking} of {} slow phones lack the picture", members.len())),
        }
    });
}

/// The app mentions a person in a property that happens to have the name of the backend's list.
pub fn set_own_list(week: &mut Week) {
    let awake = week.phones.awake(&mut week.random);
    let sender = awake.iter().find(|phone| phone.version.is_v5()).unwrap();
    let mentioned = &awake[0].userid;
    let others = awake.iter().map(|phone| phone.userid.clone()).filter(|userid| userid != mentioned);
    let members: Vec<_> = others.take(3).collect();
    for via in Backend::ALL {
        for to in [Address::Person(members[0].clone()), Address::Room(members.clone())] {
            sender.send(Draft { to, bytes: TEXT_BYTES, via, own_list: Some(mentioned.clone()) });
        }
    }
}

/// Some apps disconnect, and the system suspends the others with their sockets open. They sleep through later steps.
pub fn fall_asleep(week: &mut Week) {
    for phone in week.phones.awake(&mut week.random).iter().skip(AWAKE_MIN).take(SLEEPERS) {
        phone.actor.order(*week.random.pick(&[Mode::Stopped, Mode::Frozen]));
    }
    week.wait_for_clients();
    send_texts(week);
}

pub fn wake_up(week: &mut Week) {
    let sleepers = week.phones.regular.iter().filter(|phone| !phone.actor.is_running());
    sleepers.for_each(|phone| phone.actor.run());
}

/// The broker still has each old connection when the new one arrives, and some are in the middle of a picture.
pub fn change_networks(week: &mut Week) {
    let awake = week.phones.awake(&mut week.random);
    let travellers = &awake[..20];
    let to = Address::Room(travellers.iter().map(|phone| phone.userid.clone()).collect());
    let via = *week.random.pick(&Backend::ALL);
    let picture = travellers[0].send(Draft { to, bytes: 2 * PICTURE_BYTES, via, own_list: None });
    let has_arrived = || travellers.iter().any(|phone| week.ledger.has_received(phone.actor.name(), &picture));
    let (early, late) = travellers.split_at(travellers.len() / 2);
    early.iter().for_each(|phone| phone.actor.run());
    week.expect(Kind::Stuck, || if has_arrived() { Ok(()) } else { Err("no traveller gets the picture".into()) });
    late.iter().for_each(|phone| phone.actor.run());
}
