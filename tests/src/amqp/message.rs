//! Messages and their properties.

use super::wire::{Fields, Reader, Table};

/// A message that is sent or received.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// Empty for the default exchange.
    pub exchange: String,
    /// The routing key.
    pub key: String,
    /// The properties.
    pub properties: Properties,
    /// The body.
    pub body: Vec<u8>,
}

impl Message {
    /// A persistent message for `amq.topic`.
    pub fn new(key: &str, body: impl AsRef<[u8]>) -> Self {
        let properties = Properties { delivery_mode: Some(2), ..Properties::default() };
        Self { exchange: super::TOPIC.into(), key: key.into(), properties, body: body.as_ref().into() }
    }

    /// A persistent message for one queue, through the default exchange.
    pub fn direct(queue: &str, body: impl AsRef<[u8]>) -> Self {
        Self { exchange: String::new(), ..Self::new(queue, body) }
    }

    /// A persistent message for any exchange.
    pub fn to(exchange: &str, key: &str, body: impl AsRef<[u8]>) -> Self {
        Self { exchange: exchange.into(), ..Self::new(key, body) }
    }

    /// With changed properties.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut Properties)) -> Self {
        change(&mut self.properties);
        self
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// The properties of the class `basic`, in the order of their flags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the standard")]
pub struct Properties {
    pub content_type: Option<String>,
    pub content_encoding: Option<String>,
    /// Sent only if it has entries.
    pub headers: Table,
    pub delivery_mode: Option<u8>,
    pub priority: Option<u8>,
    pub correlation_id: Option<String>,
    pub reply_to: Option<String>,
    pub expiration: Option<String>,
    pub message_id: Option<String>,
    pub timestamp: Option<u64>,
    /// The property `type`.
    pub kind: Option<String>,
    pub user_id: Option<String>,
    pub app_id: Option<String>,
}

impl Properties {
    /// The flags and the values.
    pub(super) fn encode(&self) -> Vec<u8> {
        let text = |text: &Option<String>| text.as_ref().map(|text| Fields::new().short_text(text));
        let octet = |number: Option<u8>| number.map(|number| Fields::new().octet(number));
        let properties = [
            text(&self.content_type),
            text(&self.content_encoding),
            (!self.headers.is_empty()).then(|| Fields::new().table(&self.headers)),
            octet(self.delivery_mode),
            octet(self.priority),
            text(&self.correlation_id),
            text(&self.reply_to),
            text(&self.expiration),
            text(&self.message_id),
            self.timestamp.map(|secs| Fields::new().long_long(secs)),
            text(&self.kind),
            text(&self.user_id),
            text(&self.app_id),
        ];
        let flags = properties.iter().zip((0..16).rev()).map(|(value, bit)| u16::from(value.is_some()) << bit).sum();
        properties.iter().flatten().fold(Fields::new().short(flags), |fields, value| fields.raw(&value.0)).0
    }

    pub(super) fn decode(reader: &mut Reader) -> Self {
        let flags = reader.short();
        let has = |index: u8| flags & (0x8000 >> index) != 0;
        Self {
            content_type: has(0).then(|| reader.short_text()),
            content_encoding: has(1).then(|| reader.short_text()),
            headers: if has(2) { reader.table() } else { Table::new() },
            delivery_mode: has(3).then(|| reader.octet()),
            priority: has(4).then(|| reader.octet()),
            correlation_id: has(5).then(|| reader.short_text()),
            reply_to: has(6).then(|| reader.short_text()),
            expiration: has(7).then(|| reader.short_text()),
            message_id: has(8).then(|| reader.short_text()),
            timestamp: has(9).then(|| reader.long_long()),
            kind: has(10).then(|| reader.short_text()),
            user_id: has(11).then(|| reader.short_text()),
            app_id: has(12).then(|| reader.short_text()),
        }
    }
}
