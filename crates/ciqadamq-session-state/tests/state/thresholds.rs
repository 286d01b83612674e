//! Crosses each fixed limit of the state at its real size. The work is continued or refused, and nothing is lost.

use ciqadamq_core::{ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings, QueueDeclaration, QueueRequest};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::binding;
use crate::rig::chat::{CHAT, chat_policy, device, rig, worker};
use crate::values::*;

fn unchecked(overflow: Overflow, limits: Limits) -> Rig {
    let mut rig = rig(overflow, limits);
    rig.checks_entries = false;
    rig
}

impl Rig {
    /// Applies an administrator's operations in a few large entries, and returns the result of the last.
    fn operate_all(&mut self, all: impl Iterator<Item = Operation>) -> Result<Reply, Refusal> {
        for operation in all {
            if !self.node.has_room() {
                self.reply().unwrap();
                self.log.clear();
            }
            self.node.submit_operation(operation).unwrap();
        }
        self.reply()
    }

    fn publish_many(&mut self, message: &Message, count: usize) {
        for _ in 0..count {
            self.node.submit(Command::Publish(Box::new(message.clone()))).unwrap();
        }
        self.reply().unwrap();
    }
}

fn queue_operation(name: &str, request: QueueRequest) -> Operation {
    Operation::Queue(Box::new(QueueCommand { session: None, name: name.into(), request }))
}

fn exchange_operation(name: &str, request: ExchangeRequest) -> Operation {
    Operation::Exchange(Box::new(ExchangeCommand { session: None, name: ExchangeName::new(name), request }))
}

/// The operations up to `max` succeed, and the next one is refused.
fn assert_limit(rig: &mut Rig, max: usize, operation: impl Fn(String) -> Operation) {
    assert_eq!(rig.operate_all((0..max).map(|number| operation(number.to_string()))), Ok(Reply::Done));
    assert_eq!(rig.operate(operation(max.to_string())), Err(Refusal::TooManyObjects));
}

#[test]
fn the_cluster_refuses_queues_beyond_its_limit() {
    let declare = |name: String| queue_operation(&name, QueueDeclaration::default().into_request());
    assert_limit(&mut unchecked(Overflow::Refuse, CHAT), 100_000, declare);
}

#[test]
fn the_cluster_refuses_bindings_beyond_its_limit() {
    let mut rig = unchecked(Overflow::Refuse, CHAT);
    rig.queue("q", &[], &[]);
    assert_limit(&mut rig, 1_000_000, |key| queue_operation("q", QueueRequest::Bind(key.into())));
    rig.publish_numbers("999999", Q1, 0..1);
    assert_eq!(rig.ready("q"), 1);
}

#[test]
fn the_cluster_refuses_exchanges_links_and_header_bindings_beyond_its_limits() {
    let mut rig = unchecked(Overflow::Refuse, CHAT);
    let settings = ExchangeSettings::new(ExchangeKind::Direct);
    assert_limit(&mut rig, 10_000, |name| exchange_operation(&name, ExchangeRequest::Declare(settings.clone())));
    assert_limit(&mut rig, 4096, |key| exchange_operation("0", ExchangeRequest::Bind(binding("1", &key))));
    rig.queue("q", &[], &[]);
    assert_limit(&mut rig, 4096, |key| queue_operation("q", QueueRequest::bind(binding("amq.headers", &key))));
}

#[test]
fn a_message_that_needs_too_many_drops_is_refused_and_then_fits() {
    let mut rig = unchecked(Overflow::DropOldest, Limits { queue_messages: 100_000, store_bytes: 2_000_000, ..CHAT });
    ["phone", "tablet"].iter().for_each(|name| rig.offline(name));
    rig.publish_many(&message("phone", Q1, "small"), 70_000);
    let large = sized("tablet", "large", 1_900_000);
    assert_eq!((rig.publish(large.clone()), rig.state().evicted()), (Err(Refusal::StoreFull), 50_000));
    assert_eq!((rig.publish(large), rig.discarded("phone", "store_full")), (Ok(Reply::Published(1)), 60_000));
}

#[test]
fn a_purge_frees_its_messages_and_their_quota_over_many_entries() {
    let mut rig = unchecked(Overflow::Refuse, CHAT);
    rig.durable_queue("input", "in");
    let user = rig.user("ann");
    for _ in 0..10_000 {
        rig.node.request(user, Request::Publish(Box::new(message("in", Q1, "x")), None)).unwrap();
    }
    rig.reply().unwrap();
    rig.node.submit_operation(queue_operation("input", QueueRequest::Purge)).unwrap();
    rig.step();
    assert_eq!((rig.ready("input"), rig.state().usage().messages), (0, 8400));
    rig.check();
    assert_eq!(rig.reply(), Ok(Reply::Discarded(10_000)));
    assert_eq!((rig.state().usage().messages, rig.state().account("ann").input.messages), (0, 0));
    assert_eq!(rig.releases_max, 1600);
}

#[test]
fn a_long_group_expires_and_ends_within_the_budget() {
    let mut rig = unchecked(Overflow::Refuse, CHAT);
    rig.subscriber(Attach { expiry_secs: 10, ..worker("backend") }, &["$share/g/in"]);
    rig.disconnect("backend");
    rig.publish_many(&Message { expiry_secs: 5, ..message("in", Q1, "brief") }, 1000);
    rig.publish_many(&message("in", Q1, "lasting"), 1000);
    rig.advance(5000);
    assert_eq!((rig.discarded("g/in", "expired"), rig.state().usage().messages), (1000, 1000));
    rig.advance(5000);
    rig.advance(2000);
    rig.check();
    assert_eq!((rig.discarded("g/in", "group_ended"), rig.state().groups().count(), rig.releases_max), (1000, 0, 100));
}

#[test]
fn readers_with_many_subscriptions_are_served_over_many_entries() {
    let mut rig = Rig::with_version(5, chat_policy(Overflow::Refuse, 2), CHAT);
    rig.checks_entries = false;
    let filters = numbers(0..400);
    let filters: Vec<_> = filters.iter().map(String::as_str).collect();
    (0..10).for_each(|number| rig.subscriber(device(&format!("tab{number}"), "eve"), &filters));
    rig.node.submit(Command::Publish(Box::new(message("7", Q1, "text")))).unwrap();
    rig.step();
    assert_eq!(rig.state().sessions().filter(|session| session.in_flight().len() > 0).count(), 1);
    assert_eq!(rig.texts("tab9"), ["text"]);
}

#[test]
fn losses_beyond_the_limit_of_waiting_ones_are_reported_as_discards() {
    const SURPLUS_MAX: usize = 100_000;
    let mut rig = unchecked(Overflow::Refuse, Limits { store_messages: 1, ..CHAT });
    rig.absent_worker("backend", "$share/g/$events/dropped/+");
    for batch in 0..=SURPLUS_MAX / 10_000 {
        let attach = |number| Attach { owner: owner("ann", 1), ..clean(&format!("{batch}-{number}")) };
        let ids: Vec<_> = (0..10_000).map(|number| rig.node.attach(attach(number)).unwrap()).collect();
        rig.settle();
        for id in ids {
            rig.node.report_loss(&rig.store.state, id, LossReason::TooLarge);
            rig.node.detach(id, Detach::default());
        }
        rig.settle();
    }
    let untold = rig.discarded("ann", "backend_full");
    rig.limits.store_messages = 0;
    assert_eq!(rig.resume_worker("backend").len() as u64 + untold, 110_000);
    assert!(untold > 0);
}
