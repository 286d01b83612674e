//! Describes what connections do, for the history and the traces. No description holds a password, payload or property.

mod departure;
mod history;
mod publishers;
mod streaks;
mod traces;
mod trouble;

use std::num::NonZeroU16;

use ciqadamq_core::jwt::redact;
use ciqadamq_core::{ClientHistory, FailedLogin, NodeId, Principal, RecentClient, Subject, Trace, TraceBatch, excerpt};
use ciqadamq_protocol::{Event, code};
use ciqadamq_session_state::Millis;
use parking_lot::Mutex;
use rmqtt::types::{CodecPublish, ConnectInfo, Id, Publish, QoS, Reason, TopicFilter};

pub(crate) use self::departure::Departure;
use self::history::{Action, History};
pub(crate) use self::history::{merge, merge_login, refusals_under_other_names};
pub(crate) use self::publishers::PublisherSample;
use self::publishers::Publishers;
use self::streaks::Streaks;
pub(crate) use self::streaks::{Device, Streak};
pub(crate) use self::traces::TooManyTraces;
use self::traces::Traces;
pub(crate) use self::trouble::{Awaited, Trouble, effective};
use crate::base::close::Close;
use crate::base::message::DropCause;

/// The most filters or Reason Codes of one packet that a trace shows.
const ITEMS_MAX: usize = 8;

pub(crate) struct Recorder {
    history: History,
    publishers: Mutex<Publishers>,
    streaks: Mutex<Streaks>,
    traces: Traces,
}

impl Recorder {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            history: History::default(),
            publishers: Mutex::default(),
            streaks: Mutex::default(),
            traces: Traces::new(node),
        }
    }

    pub(crate) fn history_of(&self, client_id: &str) -> ClientHistory {
        self.history.of(client_id)
    }

    pub(crate) fn departure(&self, client_id: &str) -> Option<Departure> {
        self.history.departure(client_id)
    }

    pub(crate) fn failed_logins(&self, username: &str) -> Vec<FailedLogin> {
        self.history.failed_logins(username)
    }

    /// The latest clients of a userid that have left this node.
    pub(crate) fn past_clients(&self, userid: &str) -> Vec<RecentClient> {
        self.history.past_clients(userid)
    }

    pub(crate) fn forget_userid(&self, userid: &str) {
        self.history.forget_userid(userid);
    }

    /// The chosen streaks that show a stuck device. `now` is the log time.
    pub(crate) fn proven_streaks(&self, now: Millis, is_chosen: impl Fn(&Streak) -> bool) -> Vec<Streak> {
        self.streaks.lock().proven(now).filter(|streak| is_chosen(streak)).cloned().collect()
    }

    /// The userids that have published lately. `now` is the log time.
    pub(crate) fn publishers(&self, now: Millis) -> PublisherSample {
        self.publishers.lock().sample(now)
    }

    /// Counts a user as a publisher. `now` is the log time.
    pub(crate) fn published(&self, subject: &Subject<'_>, denied_topic: Option<&str>, now: Millis) {
        self.publishers.lock().note(subject, denied_topic, now);
    }

    /// Call it when the node starts on a site that has run before. The node cannot know what the ACL allowed then, and
    /// would take a few denials for the fault of a new app.
    pub(crate) fn presume_allowed_publishes(&self, now: Millis) {
        self.publishers.lock().presume_allowed(now);
    }

    pub(crate) fn forget_denied_publishes(&self) {
        self.publishers.lock().forget_denials();
    }

    pub(crate) fn dropped_total(&self) -> u64 {
        self.history.dropped_total()
    }

    /// Starts or renews a trace, and takes its events.
    pub(crate) fn poll_trace(&self, trace: &Trace) -> Result<TraceBatch, TooManyTraces> {
        self.traces.poll(trace)
    }

    #[inline]
    pub(crate) fn is_tracing(&self) -> bool {
        self.traces.is_active()
    }

    pub(crate) fn connecting(&self, info: &ConnectInfo) {
        self.traces.record(info.id(), "in", || {
            let address = info.id().remote_addr.map(|address| address.to_string()).unwrap_or_default();
            let (username, level) = (excerpt(redact(info.id().username_ref())), info.proto_ver());
            let (clean, keep_alive) = (info.clean_start(), info.keep_alive());
            format!("CONNECT user={username:?} from={address} protocol={level} clean={clean} keep_alive={keep_alive}")
        });
    }

    pub(crate) fn refused_login(&self, id: &Id, code: u8) {
        self.deny_login(id, code_text(code));
    }

    pub(crate) fn refused_connect(&self, id: &Id, code: u8, reason: &str) {
        self.deny_login(id, format!("{reason} ({code:#04x})"));
    }

    #[inline]
    pub(crate) fn received(&self, id: &Id, event: &Event) {
        self.traces.record(id, "in", || event_text(event));
    }

    #[inline]
    pub(crate) fn sent(&self, id: &Id, packet: impl Fn() -> String) {
        self.traces.record(id, "out", packet);
    }

    #[inline]
    pub(crate) fn sent_publish(&self, id: &Id, publish: &CodecPublish) {
        self.sent(id, || publish_text(publish));
    }

    /// Like [`Self::sent_publish`], but builds the message only if a trace needs it.
    #[inline]
    pub(crate) fn sent_publish_with(&self, id: &Id, publish: impl Fn() -> Publish) {
        self.sent(id, || publish_text(&publish()));
    }

    #[inline]
    pub(crate) fn sent_ack(&self, id: &Id, packet_id: NonZeroU16, qos: QoS, code: u8) {
        self.sent_codes(id, if qos == QoS::ExactlyOnce { "PUBREC" } else { "PUBACK" }, packet_id, &[code]);
    }

    #[inline]
    pub(crate) fn sent_codes(&self, id: &Id, packet: &str, packet_id: NonZeroU16, codes: &[u8]) {
        self.sent(id, || {
            format!("{packet} id={packet_id} code={}", list(codes.iter().map(|code| format!("{code:#04x}"))))
        });
    }

    pub(crate) fn subscribed(&self, id: &Id, filter: &str, code: u8) {
        if code::is_failure(code) {
            self.denied(id, Action::Subscribe, filter, &code_text(code));
        } else {
            self.allowed(id, "subscribe", filter);
        }
    }

    pub(crate) fn refused_subscription(&self, id: &Id, subject: &str, reason: &str) {
        self.denied(id, Action::Subscribe, subject, reason);
    }

    #[inline]
    pub(crate) fn allowed(&self, id: &Id, action: &str, subject: &str) {
        self.traces.record(id, "allowed", || format!("{action} {:?}", excerpt(subject)));
    }

    /// Records a refused message. Without a `reason`, the record describes the Reason Code.
    pub(crate) fn refused_publish(&self, id: &Id, topic: &str, code: u8, reason: Option<&str>) {
        let reason = reason.map_or_else(|| code_text(code), Into::into);
        self.denied(id, Action::Publish, topic, &reason);
    }

    pub(crate) fn dropped(&self, id: &Id, cause: &DropCause, count: usize) {
        let reason = match cause {
            _ if count == 0 => return,
            DropCause::Other(Reason::MessageQueueFull) => "queue_full",
            DropCause::Other(Reason::MessageExpiration) => "expired",
            DropCause::Other(Reason::SessionExpiration) => "session_expired",
            DropCause::TooLarge => "too_large",
            DropCause::Forbidden | DropCause::Other(_) => "session_ended",
        };
        self.history.add_drops(&id.client_id, reason, count as u64);
        self.traces.record(id, "dropped", || format!("{reason} count={count}"));
    }

    pub(crate) fn closed(&self, id: &Id, principal: Option<&Principal>, close: &Close, is_revoked: bool) {
        let departure = Departure::new(id, principal, close, is_revoked);
        self.traces.record(id, "closed", || departure.text.to_string());
        self.history.set_departure(&id.client_id, departure);
    }

    /// `at` is the log time.
    pub(crate) fn failed(&self, device: Device, trouble: Trouble, at: Millis) {
        self.streaks.lock().note(device, trouble, at);
    }

    fn deny_login(&self, id: &Id, reason: String) {
        self.denied(id, Action::Connect, id.username_ref(), &reason);
        self.history.add_failed_login(id, reason);
    }

    fn denied(&self, id: &Id, action: Action, subject: &str, reason: &str) {
        self.history.add_denial(&id.client_id, action, subject, reason);
        self.traces.record(id, "denied", || format!("{} {:?}: {}", action.name(), excerpt(subject), excerpt(reason)));
    }
}

fn event_text(event: &Event) -> String {
    let quoted = |filter: TopicFilter| format!("{:?}", excerpt(&filter));
    match event {
        Event::Connect { .. } => "CONNECT".into(),
        Event::Publish(publish) => publish_text(publish),
        Event::DuplicatePublish(id) => format!("PUBLISH id={id} repeated"),
        Event::Release { packet_id, .. } => format!("PUBREL id={packet_id}"),
        Event::Acknowledged(id) => format!("PUBACK id={id}"),
        Event::Received(id) => format!("PUBREC id={id}"),
        Event::Rejected(id) => format!("PUBREC id={id} refused"),
        Event::Completed(id) => format!("PUBCOMP id={id}"),
        Event::Subscribe { packet_id, filters, .. } => {
            format!("SUBSCRIBE {} id={packet_id}", list(filters.clone().map(|(filter, _)| quoted(filter))))
        }
        Event::Unsubscribe { packet_id, filters } => {
            format!("UNSUBSCRIBE {} id={packet_id}", list(filters.clone().map(quoted)))
        }
        Event::Ping => "PINGREQ".into(),
        Event::Disconnect { .. } => "DISCONNECT".into(),
    }
}

fn publish_text(CodecPublish { topic, qos, retain, dup, packet_id, payload, .. }: &CodecPublish) -> String {
    let id = packet_id.map(|id| format!(" id={id}")).unwrap_or_default();
    let (retain, dup) = (if *retain { " retain" } else { "" }, if *dup { " dup" } else { "" });
    format!("PUBLISH {:?}{id} qos={} bytes={}{retain}{dup}", excerpt(topic), qos.value(), payload.len())
}

fn list(mut items: impl Iterator<Item = String>) -> String {
    let shown = items.by_ref().take(ITEMS_MAX).collect::<Vec<_>>().join(",");
    if items.next().is_some() { shown + ",..." } else { shown }
}

fn code_text(code: u8) -> String {
    let text = match code {
        code::NOT_AUTHORIZED => "not authorized",
        code::BAD_USER_NAME_OR_PASSWORD => "bad user name or password",
        code::CLIENT_IDENTIFIER_NOT_VALID => "client id not valid",
        code::SERVER_UNAVAILABLE | code::SERVER_BUSY => "server unavailable, or login throttled",
        code::QUOTA_EXCEEDED => "quota exceeded",
        code::TOPIC_FILTER_INVALID => "invalid topic filter",
        code::RETAIN_NOT_SUPPORTED => "retained messages are disabled",
        code::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED => "shared subscriptions are disabled",
        _ => "refused",
    };
    format!("{text} ({code:#04x})")
}
