//! From the protocol header to `connection.open-ok`.

use amq_protocol::protocol::connection::{AMQPMethod, OpenOk, Start, StartOk, Tune, TuneOk, UpdateSecretOk};
use amq_protocol::types::parsing::parse_field_table;
use amq_protocol::types::{AMQPValue, FieldTable};
use ciqadamq_core::Secret;

use super::frames::PROTOCOL_HEADER;
use super::{Code, Connection, Event, Exception, Phase};

/// RabbitMQ's defaults.
const CHANNEL_MAX: u16 = 2047;
const FRAME_MAX: u32 = 131_072;
const HEARTBEAT_SECS: u16 = 60;
/// The smallest `frame_max` that a client may choose (AMQP 0-9-1 §4.2.3).
const FRAME_MIN: u32 = 4096;

const CANCEL_CAPABILITY: &str = "consumer_cancel_notify";
const BLOCKED_CAPABILITY: &str = "connection.blocked";
const CAPABILITIES: [&str; 9] = [
    "publisher_confirms",
    "basic.nack",
    CANCEL_CAPABILITY,
    BLOCKED_CAPABILITY,
    "authentication_failure_close",
    "per_consumer_qos",
    "exchange_exchange_bindings",
    "consumer_priorities",
    "direct_reply_to",
];

impl Connection {
    pub(crate) fn accept_login(&mut self) {
        let tune = Tune { channel_max: CHANNEL_MAX, frame_max: FRAME_MAX, heartbeat: HEARTBEAT_SECS };
        self.send_connection(AMQPMethod::Tune(tune));
        self.phase = Phase::Tune;
    }

    /// Replaces the name that the property `user_id` must have.
    pub(crate) fn set_username(&mut self, username: &str) {
        self.username = username.into();
    }

    pub(crate) fn accept_open(&mut self) {
        self.send_connection(AMQPMethod::OpenOk(OpenOk {}));
        self.phase = Phase::Running;
    }

    pub(crate) fn accept_secret(&mut self) {
        self.send_connection(AMQPMethod::UpdateSecretOk(UpdateSecretOk {}));
    }

    /// Tells a client of another protocol or version which one the server speaks (AMQP 0-9-1 §4.2.2).
    pub(super) fn refuse_header(&mut self) {
        self.output.raw(PROTOCOL_HEADER);
        self.failure = Some(Code::FrameError.with("the client does not speak AMQP 0-9-1"));
        self.phase = Phase::Closed;
    }

    pub(super) fn start(&mut self) {
        let mut capabilities = FieldTable::default();
        for name in CAPABILITIES {
            capabilities.insert(name.into(), AMQPValue::Boolean(true));
        }
        let mut server_properties = FieldTable::default();
        server_properties.insert("product".into(), AMQPValue::LongString(self.config.product.into()));
        server_properties.insert("version".into(), AMQPValue::LongString(self.config.version.into()));
        server_properties.insert("capabilities".into(), AMQPValue::FieldTable(capabilities));
        self.send_connection(AMQPMethod::Start(Start {
            version_major: 0,
            version_minor: 9,
            server_properties,
            mechanisms: "PLAIN AMQPLAIN".into(),
            locales: "en_US".into(),
        }));
        self.phase = Phase::Start;
    }

    pub(super) fn handshake(&mut self, method: AMQPMethod) -> Result<Option<Event>, Exception> {
        match (self.phase, method) {
            (Phase::Start, AMQPMethod::StartOk(start)) => self.login(&start).map(Some),
            (Phase::Tune, AMQPMethod::TuneOk(tune)) => self.tune(&tune).map(|()| None),
            (Phase::Open, AMQPMethod::Open(open)) => Ok(Some(Event::Open { vhost: open.virtual_host.into() })),
            (Phase::Running, AMQPMethod::UpdateSecret(update)) => {
                Ok(Some(Event::UpdateSecret(Secret::new(update.new_secret.as_bytes()))))
            }
            _ => Err(Code::CommandInvalid.with("this connection method is not expected now")),
        }
    }

    fn login(&mut self, start: &StartOk) -> Result<Event, Exception> {
        let credentials = match start.mechanism.as_str() {
            "PLAIN" => plain(start.response.as_bytes()),
            "AMQPLAIN" => amqplain(start.response.as_bytes()),
            _ => return Err(Code::CommandInvalid.with("the authentication mechanism must be PLAIN or AMQPLAIN")),
        };
        let (username, password) =
            credentials.ok_or_else(|| Code::AccessRefused.with("the credentials are malformed"))?;
        if let Some(AMQPValue::FieldTable(capabilities)) = start.client_properties.inner().get("capabilities") {
            self.takes_cancel = capabilities.inner().get(CANCEL_CAPABILITY) == Some(&AMQPValue::Boolean(true));
            self.takes_blocked = capabilities.inner().get(BLOCKED_CAPABILITY) == Some(&AMQPValue::Boolean(true));
        }
        self.username.clone_from(&username);
        Ok(Event::Login { username, password })
    }

    /// Applies the limits that the client has chosen. A client that sets no limit gets the server's.
    fn tune(&mut self, tune: &TuneOk) -> Result<(), Exception> {
        let frame_max = if tune.frame_max == 0 { FRAME_MAX } else { tune.frame_max };
        if !(FRAME_MIN..=FRAME_MAX).contains(&frame_max) || tune.channel_max > CHANNEL_MAX {
            let text = format!("frame_max must be {FRAME_MIN} to {FRAME_MAX}, and channel_max at most {CHANNEL_MAX}");
            return Err(Code::NotAllowed.with(text));
        }
        self.input.frame_max = frame_max as usize;
        self.output.frame_max = frame_max as usize;
        self.channel_max = if tune.channel_max == 0 { CHANNEL_MAX } else { tune.channel_max };
        self.heartbeat_secs = tune.heartbeat;
        self.phase = Phase::Open;
        Ok(())
    }
}

/// Reads a PLAIN response (RFC 4616). The authorization identity is ignored.
fn plain(response: &[u8]) -> Option<(String, Secret)> {
    let mut parts = response.splitn(3, |byte| *byte == 0).skip(1);
    credentials(parts.next()?, parts.next()?)
}

/// Reads an AMQPLAIN response, which is a field table without its length.
fn amqplain(response: &[u8]) -> Option<(String, Secret)> {
    let table = [&u32::try_from(response.len()).ok()?.to_be_bytes(), response].concat();
    let (_, table) = parse_field_table(table.as_slice()).ok()?;
    let field = |name: &str| Some(table.inner().get(name)?.as_long_string()?.as_bytes());
    credentials(field("LOGIN")?, field("PASSWORD")?)
}

fn credentials(username: &[u8], password: &[u8]) -> Option<(String, Secret)> {
    Some((std::str::from_utf8(username).ok()?.into(), Secret::new(password)))
}
