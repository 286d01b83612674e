//! The part of an AMQP message that is stored after its MQTT form.
//!
//! This is a stored format: a byte for the kind of exchange, the exchange's name if it has one, the routing key, and
//! the encoded properties. The name and the key are each preceded by their length in one byte.

use ciqadamq_core::ExchangeName;

const MQTT: u8 = 0;
const DEFAULT: u8 = 1;
/// An exchange with a name. This kind exists from cluster version 4 on.
const NAMED: u8 = 2;

pub(super) fn join(exchange: &ExchangeName, key: &[u8], properties: &[u8]) -> Vec<u8> {
    let key_len = [key.len() as u8];
    match exchange {
        ExchangeName::Mqtt => [&[MQTT][..], &key_len, key, properties].concat(),
        ExchangeName::Default => [&[DEFAULT][..], &key_len, key, properties].concat(),
        ExchangeName::Named(name) => {
            [&[NAMED, name.len() as u8][..], name.as_bytes(), &key_len, key, properties].concat()
        }
    }
}

/// The exchange, the key and the properties. `None` for a message from MQTT, which has no annex.
pub(super) fn split(annex: &[u8]) -> Option<(ExchangeName, Vec<u8>, Vec<u8>)> {
    let (exchange, rest) = match annex.split_first()? {
        (&MQTT, rest) => (ExchangeName::Mqtt, rest),
        (&DEFAULT, rest) => (ExchangeName::Default, rest),
        (_, rest) => {
            let (name, rest) = short_string(rest)?;
            (ExchangeName::Named(std::str::from_utf8(name).ok()?.into()), rest)
        }
    };
    let (key, properties) = short_string(rest)?;
    Some((exchange, key.into(), properties.into()))
}

fn short_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first()?;
    rest.split_at_checked((*len).into())
}
