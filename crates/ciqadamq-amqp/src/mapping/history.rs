//! The headers that tell a consumer what has happened to a message in the queues.

use amq_protocol::types::{AMQPValue, FieldTable};
use ciqadamq_core::{Death, Provenance};

use super::broker_headers::{DEATHS, DELIVERY_COUNT, FIRST_DEATH, LAST_DEATH};
use crate::protocol::{Content, Property, RawProperties};

/// Readdresses a dead letter and adds its `x-death`. A `delivery_count` above 0 becomes `x-delivery-count`.
pub(crate) fn add_history(content: &mut Content, provenance: Provenance, delivery_count: u32) {
    let Provenance { readdressed, deaths, .. } = provenance;
    if let Some((exchange, key)) = readdressed {
        content.exchange = exchange;
        content.key = key.as_bytes().into();
    }
    if deaths.is_empty() && delivery_count == 0 {
        return;
    }
    let mut properties = RawProperties::split(&content.properties).unwrap_or_default();
    let mut added = Vec::new();
    if delivery_count > 0 {
        added.push((DELIVERY_COUNT, AMQPValue::LongLongInt(delivery_count.into())));
    }
    if let Some((last, first)) = deaths.first().zip(deaths.iter().find(|death| death.is_first)) {
        let expiration = properties.get(Property::Expiration);
        let entries: Vec<_> = deaths.iter().map(|death| entry(death, expiration)).collect();
        added.push((DEATHS, AMQPValue::FieldArray(entries.into())));
        added.extend(FIRST_DEATH.into_iter().zip(summary(first)));
        added.extend(LAST_DEATH.into_iter().zip(summary(last)));
        properties.set(Property::Expiration, None);
    }
    let headers = properties.headers_with(&added);
    properties.set(Property::Headers, Some(&headers));
    content.properties = properties.encode();
}

fn entry(death: &Death, expiration: Option<&[u8]>) -> AMQPValue {
    let mut table = FieldTable::default();
    for (name, value) in ["queue", "reason", "exchange"].into_iter().zip(summary(death)) {
        table.insert(name.into(), value);
    }
    table.insert("count".into(), AMQPValue::LongLongInt(death.count.try_into().unwrap_or(i64::MAX)));
    table.insert("time".into(), AMQPValue::Timestamp(death.at.unsigned_abs() / 1000));
    table.insert("routing-keys".into(), AMQPValue::FieldArray(vec![text(&death.key)].into()));
    if let Some(expiration) = expiration.filter(|_| death.is_first) {
        table.insert("original-expiration".into(), AMQPValue::LongString(expiration.into()));
    }
    AMQPValue::FieldTable(table)
}

/// Its queue, reason and exchange.
fn summary(death: &Death) -> [AMQPValue; 3] {
    [&*death.queue, death.reason.name(), death.exchange.as_str()].map(text)
}

fn text(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}
