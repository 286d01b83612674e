//! The encoding of a queue in the snapshots of version 7. It has each template once, however many messages share it.
//!
//! It is a sequence of parts with a fixed number of messages, so it does not depend on the chunks of a replica.

use std::collections::HashMap;
use std::fmt;

use ahash::RandomState;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::row::{Numbers, Row, TEMPLATE};
use super::{Packed, differences};
use crate::Delivery;
use crate::collections::Interned;

const PART_LEN: usize = 4096;

/// Encodes a queue in the compact form, or decodes one.
#[derive(Default)]
pub(crate) struct Compact<T>(pub(crate) T);

#[derive(Default, Serialize, Deserialize)]
struct Part {
    /// The templates that no earlier part has. A row names its template by its position among all, counted from 1.
    templates: Vec<Delivery>,
    rows: Vec<u8>,
}

type Positions = HashMap<Interned, u64, RandomState>;

impl Serialize for Compact<&Packed> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(packed) = self;
        let mut rows = packed.front.clone().map(Row::from).into_iter().chain(packed.rest.rows());
        let mut positions = Positions::default();
        let parts = 0..packed.len().div_ceil(PART_LEN);
        serializer.collect_seq(parts.map(|_| Part::of(rows.by_ref().take(PART_LEN), &mut positions)))
    }
}

impl<'de> Deserialize<'de> for Compact<Packed> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Parts).map(Self)
    }
}

impl Part {
    fn of(rows: impl Iterator<Item = Row>, positions: &mut Positions) -> Self {
        let mut part = Self::default();
        let mut previous = Numbers::default();
        for Row { mut numbers, template } in rows {
            numbers.0[TEMPLATE] = template.map_or(0, |template| part.add_template(template, positions));
            differences::write(&mut part.rows, &previous, &numbers);
            previous = numbers;
        }
        part
    }

    /// Returns its position.
    fn add_template(&mut self, template: Interned, positions: &mut Positions) -> u64 {
        let next = positions.len() as u64 + 1;
        *positions.entry(template).or_insert_with_key(|template| {
            self.templates.push(template.decode());
            next
        })
    }

    /// Returns `None` if the part is damaged.
    fn append_to(self, packed: &mut Packed, templates: &mut Vec<Interned>) -> Option<()> {
        templates.extend(self.templates.iter().map(Interned::new));
        let mut bytes = self.rows.as_slice();
        let mut numbers = Numbers::default();
        while !bytes.is_empty() {
            differences::read(&mut bytes, &mut numbers)?;
            let template = match numbers.0[TEMPLATE].checked_sub(1) {
                Some(at) => Some(templates.get(usize::try_from(at).ok()?)?),
                None => None,
            };
            packed.insert(usize::MAX, numbers.to_delivery(template));
        }
        Some(())
    }
}

struct Parts;

impl<'de> Visitor<'de> for Parts {
    type Value = Packed;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the parts of a queue")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Packed, A::Error> {
        let mut packed = Packed::new();
        let mut templates = Vec::new();
        while let Some(part) = parts.next_element::<Part>()? {
            part.append_to(&mut packed, &mut templates).ok_or_else(|| A::Error::custom("a queue is damaged"))?;
        }
        Ok(packed)
    }
}
