//! How a group divides its messages among its members: fairness, affinity, returns and purges.

use std::collections::BTreeMap;

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, device, rig, worker};
use crate::values::*;

const GROUP_FILTER: &str = "$share/g/in/+";

/// Sends a message as the driver does: it names a member if one is online, here by the number of the sender.
fn send(rig: &mut Rig, sender: usize, number: usize) {
    let share = rig.state().share(&subscription(GROUP_FILTER, Q1).key).unwrap();
    let online: Vec<_> = rig.state().online_members(share).map(|member| (share, member.session)).collect();
    let members = online.get(sender % online.len().max(1)).copied().into_iter().collect();
    let message = message(&format!("in/{sender}"), Q1, &format!("{sender} {number:03}"));
    rig.publish(Message { members, publisher: sender.to_string().into(), ..message }).unwrap();
}

#[test]
fn a_member_that_hangs_holds_only_its_receive_maximum() {
    let mut rig = Rig::new(Policy::default(), LIMITS);
    for (name, receive_max) in [("hung", 10), ("busy", 5)] {
        rig.connect(persistent(name), receive_max);
        rig.request(name, Request::Subscribe(subscription("$share/g/job", Q1))).unwrap();
    }
    rig.publish_numbers("job", Q1, 0..50);
    assert_eq!(rig.state().groups().map(|group| (group.members, group.backlog)).collect::<Vec<_>>(), [(2, 35)]);
    assert_eq!((rig.texts("busy").len(), rig.texts("hung").len()), (40, 10));
}

#[test]
fn private_messages_do_not_use_up_a_members_share() {
    let mut rig = Rig::new(Policy::default(), LIMITS);
    rig.connect(persistent("worker"), 2);
    for filter in ["$share/g/job", "own"] {
        rig.request("worker", Request::Subscribe(subscription(filter, Q1))).unwrap();
    }
    rig.publish_numbers("own", Q1, 0..5);
    rig.publish_numbers("job", Q1, 5..10);
    assert_eq!(rig.state().queued_in_groups(), 3);
    assert_eq!(rig.texts("worker"), numbers(0..10));
}

#[test]
fn a_senders_messages_stay_with_one_worker_across_a_backlog() {
    for affinity in [Affinity::Topic, Affinity::Publisher] {
        let mut rig = rig(Overflow::Refuse, ROOMY);
        rig.configure(|policy| policy.affinity = Some(affinity));
        let workers = ["a", "b", "c"];
        workers.iter().for_each(|name| rig.subscriber(worker(name), &[GROUP_FILTER]));
        let round = |rig: &mut Rig, number| (0..6).for_each(|sender| send(rig, sender, number));
        (0..5).for_each(|number| round(&mut rig, number));
        workers.iter().for_each(|name| rig.disconnect(name));
        (5..10).for_each(|number| round(&mut rig, number));
        for (number, name) in (10..).zip(workers) {
            rig.connect(Attach { window: 4.try_into().unwrap(), ..worker(name) }, 4);
            round(&mut rig, number);
        }
        rig.disconnect("a");
        round(&mut rig, 13);
        let mut senders = BTreeMap::<String, Vec<_>>::new();
        for name in ["b", "c"] {
            for text in rig.texts(name) {
                let (sender, number) = text.split_once(' ').unwrap();
                senders.entry(sender.into()).or_default().push((name, number.parse::<usize>().unwrap()));
            }
        }
        assert_eq!(senders.len(), 6);
        for got in senders.values() {
            assert_eq!(*got, Vec::from_iter((0..14).map(|number| (got[0].0, number))), "{affinity:?}");
        }
        // Once they have caught up, the publisher's node decides again.
        round(&mut rig, 14);
        assert_eq!((rig.texts("b").len(), rig.texts("c").len()), (3, 3));
    }
}

#[test]
fn a_message_that_a_member_may_not_read_goes_back_to_the_group() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    for name in ["allowed", "revoked"] {
        rig.subscriber(worker(name), &[GROUP_FILTER]);
        rig.disconnect(name);
    }
    rig.publish_numbers("in/1", Q2, 0..10);
    rig.connect(worker("revoked"), 100);
    rig.request("revoked", Request::Unsubscribe(subscription(GROUP_FILTER, Q1).key)).unwrap();
    let id = rig.connections["revoked"];
    loop {
        while let Some(Outbound::Publish { packet_id, .. }) = rig.node.poll_send(&rig.store.state, id, true) {
            rig.node.declined(&rig.store.state, id, packet_id.unwrap(), Q2, Decline::Return).unwrap();
        }
        if !rig.step() {
            break;
        }
    }
    rig.connect(worker("allowed"), 100);
    assert_eq!(rig.texts("allowed"), numbers(0..10));
}

#[test]
fn a_users_group_keeps_its_length_limit_and_can_be_purged() {
    let mut rig = rig(Overflow::Refuse, Limits { queue_messages: 5, ..ROOMY });
    rig.subscriber(device("phone", "ann"), &[GROUP_FILTER]);
    let mut rig = rig.restored();
    rig.publish_numbers("in/1", Q1, 0..8);
    let key = subscription(GROUP_FILTER, Q1).key;
    assert_eq!(rig.state().group_backlog(&key).unwrap().len(), 5);
    assert_eq!(rig.operate(Operation::PurgeGroup(key)), Ok(Reply::Discarded(5)));
    assert_eq!(rig.operate(Operation::PurgeGroup(subscription("$share/h/x", Q1).key)), Ok(Reply::NotFound));
    assert_eq!(rig.state().usage().messages, 0);
}
