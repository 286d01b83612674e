//! Reads a response with one long list while it arrives. The list of users with their hashes has no pages.

use std::fmt;
use std::io::{self, BufReader, Read};
use std::time::Duration;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::{Api, Failure, TIMEOUT};

const PAGE_SIZE: usize = 1000;
/// The time for the whole list. Each of its parts must still arrive within [`TIMEOUT`].
const DURATION_MAX: Duration = Duration::from_secs(3600);

/// The items of the list. serde cannot pause in the middle of a document, so a thread parses it.
pub(crate) struct StreamedList {
    pages: mpsc::Receiver<Vec<Value>>,
    parser: JoinHandle<serde_json::Result<()>>,
    base: String,
    field: &'static str,
}

impl Api {
    /// Requests an object whose field `field` is the list.
    pub(crate) async fn stream_list(&self, path: &str, field: &'static str) -> Result<StreamedList, Failure> {
        let silent = |_| Failure::Unreachable(format!("{} did not respond in time", self.base));
        let response = timeout(TIMEOUT, self.follow(path, DURATION_MAX)).await.map_err(silent)??;
        let body = Body { response, runtime: Handle::current(), chunk: io::Cursor::default() };
        let (sender, pages) = mpsc::channel(1);
        let parser = spawn_blocking(move || {
            let mut reader = serde_json::Deserializer::from_reader(BufReader::new(body));
            reader.deserialize_map(List { field, pages: &sender })?;
            reader.end()
        });
        Ok(StreamedList { pages, parser, base: self.base.clone(), field })
    }
}

impl StreamedList {
    /// The next items. `None` once the whole response has arrived and is valid; do not call it again then.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Value>>, Failure> {
        if let Some(page) = self.pages.recv().await {
            return Ok(Some(page));
        }
        let Self { base, field, .. } = self;
        match (&mut self.parser).await {
            Ok(Ok(())) => Ok(None),
            Ok(Err(error)) if error.is_io() => {
                Err(Failure::Unreachable(format!("the response of {base} is incomplete: {}", io::Error::from(error))))
            }
            Ok(Err(error)) if error.is_data() => {
                Err(Failure::Refused(format!("the response is not a list of {field}; check --api")))
            }
            _ => Err(Failure::Refused(format!("{base} did not respond like a ciqadamq node; check --api"))),
        }
    }
}

/// A response's body for a blocking reader.
struct Body {
    response: reqwest::Response,
    runtime: Handle,
    chunk: io::Cursor<Vec<u8>>,
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let length @ 1.. = self.chunk.read(buffer)? {
                return Ok(length);
            }
            let next = self.runtime.block_on(async { timeout(TIMEOUT, self.response.chunk()).await })?;
            let Some(chunk) = next.map_err(io::Error::other)? else { return Ok(0) };
            self.chunk = io::Cursor::new(chunk.into());
        }
    }
}

/// Visits the response's object, and then the list in it.
#[derive(Clone, Copy)]
struct List<'a> {
    field: &'static str,
    pages: &'a mpsc::Sender<Vec<Value>>,
}

impl<'de> DeserializeSeed<'de> for List<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for List<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of {}", self.field)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let mut has_list = false;
        while let Some(key) = fields.next_key::<String>()? {
            if key == self.field {
                fields.next_value_seed(self)?;
                has_list = true;
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        if has_list { Ok(()) } else { Err(A::Error::missing_field(self.field)) }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let send = |page| self.pages.blocking_send(page).map_err(A::Error::custom);
        let mut page = Vec::new();
        while let Some(item) = items.next_element()? {
            page.push(item);
            if page.len() == PAGE_SIZE {
                send(std::mem::take(&mut page))?;
            }
        }
        if page.is_empty() { Ok(()) } else { send(page) }
    }
}
