//! Scripted logs that cross the limits of named queues, exchanges, dead letters and policies.

use std::collections::BTreeMap;

use ciqadamq_core::{
    Address, Binding, ConsumerRank, DeadLettering, DeathReason, ExchangeKind, ExchangeName, ExchangeRequest,
    ExchangeSettings, Headers, POLICIES_MAX, PolicyName, PolicyScope, PolicyValue, QueueDeclaration, QueuePolicy,
    QueueRequest, QueueSettings, QueueStatus, Routing,
};
use ciqadamq_session_state::{
    DiscardCause, ExchangeCommand, Flow, KeyedMessage, Operation, QueueCommand, Refusal, RoutedMessage, ShareId,
};

use crate::history::{History, from_fields};
use crate::script::{BACKEND, message, names};

const FANOUT: &str = "amq.fanout";

/// Queues without room dead-letter to each other, which would make one copy for each path through them.
pub fn cascade_of_dead_letters(log: &mut History) {
    const OVERFLOW_WORK_MAX: u64 = 100_000;
    const QUEUES: usize = 9;
    /// Each dead letter visits these too, which spends the work of version 4 with fewer copies.
    const EMPTY_EXCHANGES: usize = 40;
    log.log_in(&[BACKEND], 10);
    log.change_settings(|policy| policy.work_per_entry = 20_000);
    for name in names("q", QUEUES) {
        log.declare(&name, dead_lettering(FANOUT, None, |settings| settings.messages_max = Some(0)));
        log.ask_queue(&name, QueueRequest::bind(binding(FANOUT, "")));
    }
    log.declare("observer", QueueDeclaration::new(QueueSettings::default(), None));
    log.ask_queue("observer", QueueRequest::bind(binding(FANOUT, "")));
    for name in names("e", if log.version == 4 { EMPTY_EXCHANGES } else { 0 }) {
        log.ask_exchange(BACKEND, &name, ExchangeRequest::Declare(ExchangeSettings::new(ExchangeKind::Fanout)));
        log.ask_exchange(BACKEND, &name, ExchangeRequest::Bind(binding(FANOUT, "")));
    }
    log.send_times(1, "q0");
    log.commit();
    if log.version == 4 {
        let work_per_letter = (QUEUES + EMPTY_EXCHANGES + 2) as u64;
        assert_eq!(log.status("observer").ready, OVERFLOW_WORK_MAX.div_ceil(work_per_letter));
    } else {
        // The observer takes every letter, so only the limit of copies can cause this discard.
        assert!(log.discarded(DiscardCause::Cycle) > 0 && log.state.has_work());
        log.wait(0);
    }
}

/// Messages overflow through more queues than `x-death` may list, and a consumer rejects one through as many.
pub fn chains_of_deaths(log: &mut History) {
    let deaths_max = if log.version == 4 { 16 } else { 64 };
    log.log_in(&[BACKEND], 10);
    let overflowing = log.declare_chain("o", deaths_max + 2, Some(0));
    overflowing.iter().for_each(|name| log.send_times(1, name));
    log.wait(0);
    assert_eq!(log.status("o-end").ready, deaths_max as u64 - 2);

    let rejecting = log.declare_chain("r", deaths_max + 2, None);
    log.send_times(1, "r0");
    for (position, name) in (0_u64..).zip(&rejecting) {
        log.ask_queue(name, QueueRequest::Get);
        let ranks = BTreeMap::<ShareId, ConsumerRank>::new();
        let flow = from_fields((Flow::default(), vec![(position, DeathReason::Rejected)], ranks));
        log.operate(Operation::QueueFlow(log.handle_of(BACKEND), flow));
    }
    log.ask_queue("r-end", QueueRequest::Get);
    log.wait(0);
    let (_, letter) = log.session_of(BACKEND).in_flight().next().expect("the letter has reached the last queue");
    assert_eq!(letter.provenance().deaths.len(), deaths_max);
}

/// A queue holds more dead letters than one round tries. Their target then appears, and later takes only some.
pub fn many_held_letters(log: &mut History) {
    const MISSES_MAX: u64 = 256;
    const LETTERS: u64 = MISSES_MAX + 44;
    log.log_in(&[BACKEND], 10);
    let mut source = dead_lettering(FANOUT, None, |settings| {
        settings.is_quorum = true;
        settings.rejects_publish = true;
        settings.message_ttl_millis = Some(0);
        settings.expires_millis = Some(1500);
    });
    source.options.is_at_least_once = Some(true);
    log.declare("source", source);
    log.send_times(LETTERS as usize, "source");
    log.wait(0);
    // From version 7 on, the time between two retries doubles four times.
    let (retries, retry_millis) = if log.version >= 7 { (6, 16_000) } else { (2, 1000) };
    (0..retries).for_each(|_| _ = log.wait(retry_millis));
    assert_eq!(log.status("source").held, LETTERS);

    let narrow = QueueSettings { rejects_publish: true, messages_max: Some(200), ..QueueSettings::default() };
    log.declare("target", QueueDeclaration::new(narrow, None));
    log.ask_queue("target", QueueRequest::bind(binding(FANOUT, "")));
    log.change_settings(|policy| policy.work_per_entry = 100);
    assert!(log.wait(retry_millis) > 1, "one entry has routed all letters");
    assert_eq!(log.status("source").held, LETTERS - 200);
    log.ask_queue("target", QueueRequest::Purge);
    log.wait(retry_millis);
    assert_eq!(log.status("target").ready, LETTERS - 200);
}

/// A user reaches its quarter of the links between exchanges, and the backend takes the rest.
pub fn many_links(log: &mut History) {
    const LINKS_MAX: usize = 4096;
    log.log_in(&[BACKEND, "user"], 10);
    log.ask_exchange(BACKEND, "h", ExchangeRequest::Declare(ExchangeSettings::new(ExchangeKind::Headers)));
    log.ask_exchange(BACKEND, "e", ExchangeRequest::Declare(ExchangeSettings::new(ExchangeKind::Fanout)));
    for (client_id, allowed) in [("user", LINKS_MAX / 4), (BACKEND, LINKS_MAX / 4 * 3)] {
        for key in names(&client_id[..1], allowed + 1) {
            log.ask_exchange(client_id, "e", ExchangeRequest::Bind(binding("h", &key)));
        }
        log.commit();
        assert_eq!(log.refused(Refusal::TooManyObjects), 1);
    }
    log.declare("q", QueueDeclaration::new(QueueSettings::default(), None));
    log.ask_queue("q", QueueRequest::bind(binding("h", "")));
    log.commit();
    assert_eq!(log.refused(Refusal::TooManyObjects), 1);
    log.ask_exchange(BACKEND, "e", ExchangeRequest::Delete { if_unused: false });
    log.commit();
}

/// Policies reach many queues and shorten a long one over several entries, and then reach their own limit.
pub fn many_policies(log: &mut History) {
    const PATTERNS_PER_WORK: usize = 8;
    log.log_in(&[BACKEND], 10);
    log.change_settings(|policy| policy.work_per_entry = 20);
    log.declare("spilled", QueueDeclaration::new(QueueSettings::default(), None));
    names("q", 30).iter().for_each(|name| log.declare(name, dead_lettering("", Some("spilled"), |_| {})));
    log.send_times(100, "q0");
    let names = names("p", POLICIES_MAX + 1);
    let (applying, idle) = names.split_at(2 * PATTERNS_PER_WORK);
    applying.iter().for_each(|name| log.limit_length(name, PolicyScope::Queues));
    assert!(log.wait(0) > 5, "a few entries have reviewed all queues");
    assert_eq!((log.status("q0").ready, log.status("spilled").ready), (2, 98));

    idle.iter().for_each(|name| log.limit_length(name, PolicyScope::Streams));
    log.commit();
    assert_eq!(log.refused(Refusal::TooManyPolicies), 1);
    log.commit();
}

/// Queues that are longer than the budget expire, end and are purged. The leader restarts in between.
pub fn long_queues(log: &mut History) {
    log.log_in(&[BACKEND], 10);
    log.change_settings(|policy| policy.work_per_entry = 5);
    log.declare("dead", QueueDeclaration::new(QueueSettings::default(), None));
    let mut expiring = dead_lettering("", Some("dead"), |settings| {
        settings.message_ttl_millis = Some(1000);
        settings.expires_millis = Some(5000);
    });
    expiring.dead_lettering.take_if(|_| log.version < 4);
    log.declare("expiring", expiring);
    log.send_times(60, "expiring");
    log.send_times(200, "dead");
    log.ask_queue("dead", QueueRequest::Purge);
    assert_eq!(log.wait(0) > 1, log.version >= 5);

    log.send_times(1, "expiring");
    log.commit();
    log.now += 500;
    log.restart(1);
    log.commit();
    log.wait(6000);
    assert!(log.state.queue("expiring").is_none());
    // Earlier versions end the queue with the messages that the budget has left.
    assert_eq!(log.status("dead").ready == 61, log.version >= 5);
}

impl History {
    pub fn status(&self, name: &str) -> QueueStatus {
        self.state.queue(name).expect("the script has declared the queue")
    }

    pub fn declare(&mut self, name: &str, declaration: QueueDeclaration) {
        self.ask_queue(name, declaration.into_request());
    }

    /// Each queue dead-letters to the next, and the last one to `PREFIX-end`.
    fn declare_chain(&mut self, prefix: &str, count: usize, messages_max: Option<u64>) -> Vec<String> {
        let end = format!("{prefix}-end");
        self.declare(&end, QueueDeclaration::new(QueueSettings::default(), None));
        let chain = names(prefix, count);
        for (name, next) in chain.iter().zip(chain.iter().skip(1).chain([&end])) {
            self.declare(name, dead_lettering("", Some(next), |settings| settings.messages_max = messages_max));
        }
        chain
    }

    pub fn ask_queue(&mut self, name: &str, request: QueueRequest) {
        let session = Some(self.handle_of(BACKEND));
        self.operate(Operation::Queue(Box::new(QueueCommand { session, name: name.into(), request })));
    }

    fn ask_exchange(&mut self, client_id: &str, name: &str, request: ExchangeRequest) {
        let session = Some(self.handle_of(client_id));
        let name = ExchangeName::new(name);
        self.operate(Operation::Exchange(Box::new(ExchangeCommand { session, name, request })));
    }

    pub fn send_times(&mut self, count: usize, queue: &str) {
        let handle = self.handle_of(BACKEND);
        let message = message("", 10);
        let operation = if self.version < 4 {
            let key = queue.into();
            let keyed = KeyedMessage { message, reaches_sessions: false, key, is_direct: true, expiry_millis: None };
            Operation::PublishKeyed(handle, Box::new(keyed))
        } else {
            let address = Address::new(ExchangeName::Default, queue);
            let routing = Routing { address, may_enter_mqtt: false, body_bytes: 5 };
            let routed = RoutedMessage { message, reaches_sessions: false, routing, expiry_millis: None };
            Operation::PublishRouted(handle, Box::new(routed))
        };
        (0..count).for_each(|_| self.operate(operation.clone()));
    }

    fn limit_length(&mut self, name: &str, scope: PolicyScope) {
        let definition = [("max-length".into(), PolicyValue::Number(2))].into();
        let policy = QueuePolicy { pattern: "^q".into(), scope, priority: 0, definition };
        let name = PolicyName { is_operator: false, name: name.into() };
        self.operate(Operation::SetPolicy(name, Some(Box::new(policy))));
    }
}

pub fn dead_lettering(exchange: &str, key: Option<&str>, change: impl FnOnce(&mut QueueSettings)) -> QueueDeclaration {
    let mut settings = QueueSettings::default();
    change(&mut settings);
    let target = DeadLettering { exchange: ExchangeName::new(exchange), key: key.map(Into::into) };
    QueueDeclaration::new(settings, Some(target))
}

pub fn binding(source: &str, key: &str) -> Binding {
    Binding { source: ExchangeName::new(source), key: key.into(), arguments: Headers::default() }
}
