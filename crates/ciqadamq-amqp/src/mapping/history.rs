//! The headers that tell a consumer what has happened to a message in the queues.

use amq_protocol::types::{AMQPValue, FieldTable};
use ciqadamq_core::{Death, Provenance};

use super::broker_headers::{DEATHS, DELIVERY_COUNT, FIRST_DEATH, LAST_DEATH};
use super::dead_letters::parse;
use crate::protocol::{Content, Property, RawProperties, integer};

/// The fields that identify an entry of `x-death`.
const IDENTITY: [&str; 2] = ["queue", "reason"];
const COUNT: &str = "count";

/// Readdresses a dead letter and adds its `x-death`. A `delivery_count` above 0 becomes `x-delivery-count`.
///
/// With `counts_republished`, the deaths are added to those in the header that the publisher sent. Otherwise they
/// replace that header.
pub(crate) fn add_history(
    content: &mut Content,
    provenance: Provenance,
    delivery_count: u32,
    counts_republished: bool,
) {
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
        let mut earlier = if counts_republished { republished_entries(&content.properties) } else { Vec::new() };
        if earlier.is_empty() {
            added.extend(FIRST_DEATH.into_iter().zip(summary(first)));
        }
        let mut entries: Vec<_> =
            deaths.iter().map(|death| continued(entry(death, expiration), &mut earlier)).collect();
        entries.append(&mut earlier);
        let entries: Vec<_> = entries.into_iter().map(AMQPValue::FieldTable).collect();
        added.push((DEATHS, AMQPValue::FieldArray(entries.into())));
        added.extend(LAST_DEATH.into_iter().zip(summary(last)));
        properties.set(Property::Expiration, None);
    }
    let headers = properties.headers_with(&added);
    properties.set(Property::Headers, Some(&headers));
    content.properties = properties.encode();
}

/// The entries of the `x-death` that a message was published with.
fn republished_entries(properties: &[u8]) -> Vec<FieldTable> {
    let properties = parse(properties.to_vec());
    let header = properties.headers().as_ref().and_then(|headers| headers.inner().get(DEATHS));
    let entries = header.and_then(AMQPValue::as_array).into_iter().flatten();
    entries.filter_map(AMQPValue::as_field_table).cloned().collect()
}

/// Takes the entry for the same queue and reason from `earlier`, and adds the count of `new` to it.
fn continued(new: FieldTable, earlier: &mut Vec<FieldTable>) -> FieldTable {
    let is_same = |old: &FieldTable| IDENTITY.iter().all(|name| old.inner().get(*name) == new.inner().get(*name));
    let Some(position) = earlier.iter().position(is_same) else { return new };
    let mut old = earlier.remove(position);
    let count = |entry: &FieldTable| entry.inner().get(COUNT).and_then(integer).unwrap_or(1);
    let sum = count(&old).saturating_add(count(&new));
    old.insert(COUNT.into(), AMQPValue::LongLongInt(sum));
    old
}

fn entry(death: &Death, expiration: Option<&[u8]>) -> FieldTable {
    let mut table = FieldTable::default();
    for (name, value) in ["queue", "reason", "exchange"].into_iter().zip(summary(death)) {
        table.insert(name.into(), value);
    }
    table.insert(COUNT.into(), AMQPValue::LongLongInt(death.count.try_into().unwrap_or(i64::MAX)));
    table.insert("time".into(), AMQPValue::Timestamp(death.at.unsigned_abs() / 1000));
    table.insert("routing-keys".into(), AMQPValue::FieldArray(vec![text(&death.key)].into()));
    if let Some(expiration) = expiration.filter(|_| death.is_first) {
        table.insert("original-expiration".into(), AMQPValue::LongString(expiration.into()));
    }
    table
}

/// The queue, reason and exchange of a death.
fn summary(death: &Death) -> [AMQPValue; 3] {
    [&*death.queue, death.reason.name(), death.exchange.as_str()].map(text)
}

fn text(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}
