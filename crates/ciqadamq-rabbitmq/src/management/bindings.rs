//! `/api/bindings`, under the caller's permissions.

use ciqadamq_core::{Binding, Destination, ExchangeName, ExchangeRequest, HeaderValue, Headers, QueueRequest};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::Call;
use super::reply::{Pieces, Reply, Response};
use crate::exchanges::{binding_row, read_arguments};
use crate::plugin::App;

const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// The bytes of the arguments' hash in a `properties_key`. They distinguish bindings that differ only in their
/// arguments.
const HASH_BYTES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Bind,
    Unbind,
}

impl Call {
    /// Routes the calls for the bindings between one source and one destination. `rest` may hold a `properties_key`.
    pub(super) async fn route_binding(
        &self,
        method: &str,
        source: ExchangeName,
        destination: &Destination,
        rest: &[&str],
    ) -> Response {
        self.find_exchange(&source)?;
        match (method, rest) {
            ("GET", []) => self.list_bindings_to(destination, Some(&source)).await,
            ("POST", []) => self.bind(source, destination).await,
            ("GET", [properties]) => {
                self.show(self.describe_binding(destination, &self.find_binding(&source, destination, properties)?))
            }
            ("DELETE", [properties]) => {
                let binding = self.find_binding(&source, destination, properties)?;
                self.change_binding(Change::Unbind, destination, binding).await?;
                Reply::done()
            }
            _ => Err(Reply::unsupported()),
        }
    }

    /// The bindings that lead from one exchange, or from all.
    pub(super) async fn list_bindings(&self, source: Option<&ExchangeName>) -> Response {
        source.map(|name| self.find_exchange(name)).transpose()?;
        let mut destinations = self.visible_queues(|queue| Some(Destination::Queue(queue.name.into()))).await;
        let exchanges = self.app.exchanges().into_iter().filter(|_| self.sees_queues());
        destinations.extend(exchanges.map(|exchange| Destination::Exchange(exchange.name)));
        self.send_bindings(destinations, source.cloned()).await
    }

    pub(super) async fn list_bindings_to(&self, destination: &Destination, source: Option<&ExchangeName>) -> Response {
        self.find_destination(destination)?;
        self.send_bindings(vec![destination.clone()], source.cloned()).await
    }

    /// A JSON list with the rows that `row` gives for the bindings to these destinations.
    pub(super) fn render_bindings(
        &self,
        destinations: Vec<Destination>,
        row: impl Fn(&Self, &Destination, &Binding) -> Option<Value> + Send + 'static,
    ) -> Pieces {
        let app = self.app.clone();
        let bindings = destinations.into_iter().flat_map(move |destination| {
            bindings_to(&app, &destination).into_iter().map(move |binding| (destination.clone(), binding))
        });
        self.render(bindings, move |call, (destination, binding)| row(call, &destination, &binding))
    }

    async fn send_bindings(&self, destinations: Vec<Destination>, source: Option<ExchangeName>) -> Response {
        let rows = self.render_bindings(destinations, move |call, destination, binding| {
            let is_wanted = source.as_ref().is_none_or(|source| binding.source == *source);
            is_wanted.then(|| call.describe_binding(destination, binding))
        });
        Reply::streamed(rows).await
    }

    async fn bind(&self, source: ExchangeName, destination: &Destination) -> Response {
        let key = self.read(|body| match body.get("routing_key").is_null() {
            true => Ok(String::new()),
            false => body.short_text("routing_key").map(String::from),
        })?;
        let given = self.read(read_arguments)?;
        let arguments = given.into_iter().map(|(name, value)| (name.into(), HeaderValue::new(&value))).collect();
        let binding = Binding { source, key: key.into(), arguments };
        // Terraform reads the binding's identity from the last segment.
        let location = format!("{}/{}", encode(destination.name()), encode(&properties_key(&binding)));
        self.change_binding(Change::Bind, destination, binding).await?;
        Reply::created_at(location)
    }

    async fn change_binding(&self, change: Change, destination: &Destination, binding: Binding) -> Result<(), Reply> {
        if binding.source == ExchangeName::Default {
            return Err(Reply::refused("Access refused: the bindings of the default exchange cannot be changed"));
        }
        if binding.source == ExchangeName::Mqtt && binding.key.starts_with('$') && !self.user.superuser {
            return Err(Reply::refused("Access refused: a binding key that starts with $ needs a superuser"));
        }
        match (destination, change) {
            (Destination::Queue(name), Change::Bind) => self.change_queue(name, QueueRequest::bind(binding)).await,
            (Destination::Queue(name), Change::Unbind) => self.change_queue(name, QueueRequest::unbind(binding)).await,
            (Destination::Exchange(name), Change::Bind) => {
                self.change_exchange(name, ExchangeRequest::Bind(binding)).await
            }
            (Destination::Exchange(name), Change::Unbind) => {
                self.change_exchange(name, ExchangeRequest::Unbind(binding)).await
            }
        }
    }

    fn find_destination(&self, destination: &Destination) -> Result<(), Reply> {
        match destination {
            Destination::Queue(name) => self.find_queue(name).map(drop),
            Destination::Exchange(name) => self.find_exchange(name).map(drop),
        }
    }

    /// The binding with this `properties_key`. A `properties_key` is already percent-encoded, and some clients do not
    /// encode it a second time for the path, so the plain binding key is accepted too.
    fn find_binding(
        &self,
        source: &ExchangeName,
        destination: &Destination,
        properties: &str,
    ) -> Result<Binding, Reply> {
        self.find_destination(destination)?;
        let mut all = bindings_to(&self.app, destination);
        all.retain(|binding| binding.source == *source);
        let exact = all.iter().find(|binding| properties_key(binding) == properties);
        let has_key = |binding: &&Binding| *binding.key == *properties && binding.arguments.is_empty();
        exact.or_else(|| all.iter().find(has_key)).cloned().ok_or_else(Reply::not_found)
    }

    fn describe_binding(&self, destination: &Destination, binding: &Binding) -> Value {
        let mut row = binding_row(destination, binding);
        row["vhost"] = self.profile.vhost.as_str().into();
        row["properties_key"] = properties_key(binding).into();
        row
    }
}

/// Lists the bindings to a destination. For a queue, the list starts with its implicit binding to the default exchange.
fn bindings_to(app: &App, destination: &Destination) -> Vec<Binding> {
    let mut all = app.bindings_to(destination);
    if let Destination::Queue(name) = destination {
        all.insert(0, Binding { source: ExchangeName::Default, key: name.clone(), arguments: Headers::new() });
    }
    all
}

/// Identifies a binding in a path.
fn properties_key(binding: &Binding) -> String {
    if binding.arguments.is_empty() {
        return if binding.key.is_empty() { "~".into() } else { encode(&binding.key) };
    }
    let hash = Sha256::digest(binding.arguments_json().to_string());
    hash.iter().take(HASH_BYTES).fold(encode(&binding.key) + "~", |key, byte| format!("{key}{byte:02x}"))
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, UNRESERVED).to_string()
}
