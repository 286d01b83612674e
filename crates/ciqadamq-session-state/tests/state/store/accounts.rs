//! What a user creates counts against its account, and only a trusted creator's queue is the backend's.

use ciqadamq_core::{
    Address, Binding, ExchangeKind, ExchangeName, ExchangeRequest, HeaderValue, QueueArgument, QueueDeclaration,
    QueueError, QueueRequest, Revision, Routing,
};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::{binding, dead_letter_to};
use crate::rig::chat::{CHAT, POLICIES, ROOMY, chat_policy, device, rig, worker};
use crate::values::*;

fn limited(account_bytes: u64, overflow: Overflow, limits: Limits) -> Rig {
    let mut rig = rig(overflow, limits);
    rig.limit_accounts(|policy| policy.account_bytes = account_bytes);
    rig
}

#[test]
fn subscriptions_count_until_they_end() {
    let mut rig = limited(4000, Overflow::Refuse, CHAT);
    let filters = ["chat/ann/#", "$share/tabs/chat/ann/#"];
    let bytes: u64 = filters.iter().map(|filter| subscription(filter, Q1).key.memory_bytes()).sum();
    ["phone", "tablet"].iter().for_each(|name| rig.subscriber(device(name, "ann"), &filters));
    rig.subscriber(worker("backend"), &filters);
    assert_eq!([rig.state().account("ann").memory_bytes, rig.state().account("root").memory_bytes], [2 * bytes, 0]);
    let has_room = |rig: &Rig, name| rig.state().has_room_in_account(rig.state().session(name).unwrap(), bytes);
    assert_eq!((has_room(&rig, "phone"), has_room(&rig, "backend")), (false, true));
    assert_eq!(&*rig.state().largest_accounts(5)[0].userid, "ann");
    rig.request("tablet", Request::End { publish_will: false }).unwrap();
    assert!(has_room(&rig, "phone"));
    assert_eq!(rig.restored().state().account("ann").memory_bytes, bytes);
    rig.request("phone", Request::End { publish_will: false }).unwrap();
    assert_eq!(rig.state().largest_accounts(5), []);
}

#[test]
fn long_binding_keys_fill_the_account_on_any_connection() {
    let mut rig = limited(4 << 20, Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.users_queue("eve", "q", &[], &[]);
    let key = |number: usize| format!("{number:03}{}", ".a".repeat(126));
    let bind = |rig: &mut Rig, number| rig.ask_as_user("eve", "q", QueueRequest::Bind(key(number).into()));
    let accepted = (0..1000).take_while(|number| bind(&mut rig, *number).is_ok()).count();
    assert_eq!((accepted, rig.last_refusal()), (77, Some(("eve", "account_full"))));
    rig.disconnect("eve");
    assert_eq!(bind(&mut rig, 999), Err(QueueError::TooMany));
    rig.ask("q", QueueRequest::Unbind(key(0).into())).unwrap();
    assert_eq!(bind(&mut rig, 999), Ok(0));
    rig.check();
    assert_eq!(rig.restored().state().account("eve"), rig.state().account("eve"));
    rig.ask("q", QueueRequest::Delete { if_unused: false, if_empty: false }).unwrap();
    assert_eq!(rig.state().account("eve").memory_bytes, 0);
}

#[test]
fn users_cannot_use_up_the_links_between_exchanges() {
    let mut rig = limited(0, Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    let mut links_of = |user: &str| {
        rig.users_exchange(user, user, ExchangeKind::Direct);
        let link = |number: &usize| ExchangeRequest::Bind(binding(user, &number.to_string()));
        (0..4096).take_while(|number| rig.change_users_exchange(user, user, link(number)).is_ok()).count()
    };
    assert_eq!(["a", "b", "c", "d"].map(&mut links_of), [1024, 1024, 1024, 0]);
    rig.exchange("backend", ExchangeKind::Direct);
    rig.link("amq.topic", "backend", "in");
    rig.change_exchange("a", ExchangeRequest::Delete { if_unused: false }).unwrap();
    rig.check();
    assert_eq!(rig.state().largest_accounts(9).len(), 3);
}

#[test]
fn routing_headers_are_kept_once_and_count_against_their_publisher() {
    let mut rig = limited(0, Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    rig.users_exchange("eve", "wide", ExchangeKind::Fanout);
    rig.users_exchange("eve", "dead", ExchangeKind::Headers);
    (0..100)
        .for_each(|number| rig.users_queue("eve", &format!("q{number}"), &[dead_letter_to("dead")], &[("wide", "")]));
    let header = |number: usize| (number.to_string().into(), HeaderValue::new(&"x".repeat(900).into()));
    rig.users_queue("eve", "parked", &[], &[]);
    let by_header = Binding { arguments: [header(7)].into(), ..binding("dead", "") };
    rig.ask_as_user("eve", "parked", QueueRequest::bind(by_header)).unwrap();
    let before = rig.state().account("eve").memory_bytes;
    rig.limit_accounts(|policy| policy.account_bytes = before + 550_000);
    let send = |rig: &mut Rig| {
        let address =
            Address { headers: (0..100).map(header).collect(), ..Address::new(ExchangeName::new("wide"), "") };
        let routing = Routing { address, may_enter_mqtt: false, body_bytes: 1 };
        let publication = from_amqp(sized("x", "m", 90_000), routing, None, 0);
        rig.node.publish(rig.version, rig.connections["eve"], publication).unwrap();
        rig.reply()
    };
    assert_eq!((0..9).take_while(|_| send(&mut rig).is_ok()).count(), 5);
    assert_eq!(rig.last_refusal(), Some(("eve", "account_full")));
    assert!(rig.state().encode(GROUP).unwrap().len() < 600_000);
    rig.check();
    for rig in [&mut rig.restored(), &mut rig] {
        rig.reject_next("q0");
        assert_eq!(rig.drain("parked"), ["m"]);
        (0..100).for_each(|number| drop(rig.ask(&format!("q{number}"), QueueRequest::Purge)));
        assert_eq!(rig.state().account("eve").memory_bytes, before);
    }
}

#[test]
fn a_users_queue_refuses_only_messages_from_that_user_or_for_that_queue_alone() {
    let mut rig = limited(0, Overflow::Refuse, CHAT);
    let arguments = [("x-max-length", QueueArgument::Number(0)), ("x-overflow", QueueArgument::Text("reject-publish"))];
    rig.users_queue("eve", "trap", &arguments, &[("amq.topic", "fanout.#")]);
    assert_eq!(rig.publish_as("eve", message("fanout/x", Q1, "own")), Err(Refusal::StoreFull));
    assert_eq!(rig.send("", "trap", "only for it"), Err(Refusal::StoreFull));
    rig.offline("phone");
    rig.node.submit(Command::Revoke { username: "eve".into(), before: Revision(9), clear_retained: true }).unwrap();
    rig.reply().unwrap();
    for rig in [&mut rig.restored(), &mut rig] {
        rig.publish(message("fanout/x", Q1, "news")).unwrap();
        assert_eq!((rig.fetch("phone"), rig.discarded("trap", "length_limit")), (vec!["news".to_owned()], 1));
        rig.queue("backend", &arguments, &[("amq.topic", "fanout.#")]);
        assert_eq!(rig.publish(message("fanout/x", Q1, "news")), Err(Refusal::StoreFull));
    }
}

#[test]
fn a_users_durable_queues_displace_nothing_of_the_backend() {
    for overflow in POLICIES {
        let mut rig = limited(0, overflow, Limits { store_messages: 4000, ..ROOMY });
        rig.checks_entries = false;
        rig.durable_queue("input", "chatsync");
        rig.publish_numbers("chatsync", Q1, 0..1000);
        (0..100).for_each(|number| {
            rig.users_queue("eve", &format!("q{number}"), &[], &[("amq.topic", &format!("eve{number}"))])
        });
        (0..100).for_each(|number| rig.publish_numbers(&format!("eve{number}"), Q1, 0..40));
        rig.publish_numbers("chatsync", Q1, 1000..1100);
        rig.check();
        assert_eq!((rig.ready("input"), rig.state().account("eve").queued.messages), (1100, 1000));
        assert_eq!(rig.discarded("q99", "account_full"), 40);
    }
}

#[test]
fn a_queue_becomes_the_backends_when_its_creator_declares_it_as_a_superuser() {
    let mut rig = Rig::with_version(5, chat_policy(Overflow::Refuse, 256), CHAT);
    let is_backend = |rig: &Rig| rig.state().largest_queues().next().unwrap().is_backend;
    rig.users_queue("worker", "jobs", &[], &[("amq.topic", "jobs")]);
    rig.publish_numbers("jobs", Q1, 0..1);
    // Before version 6, another trusted user's declaration changes nothing.
    rig.queue("jobs", &[], &[]);
    assert!(!is_backend(&rig));
    rig.disconnect("worker");
    let attach = Attach { owner: owner("worker", 1), ..clean("worker") };
    let id = rig.node.connect(5, attach, None, Client::new(1.try_into().unwrap(), true)).unwrap();
    rig.settle();
    rig.ask_as(id, "jobs", QueueDeclaration::default().into_request()).unwrap();
    assert!(is_backend(&rig) && rig.state().account("worker").queues == 0);
}
