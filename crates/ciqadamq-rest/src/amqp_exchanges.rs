//! `/api/v1/exchanges`: the exchanges of AMQP clients.
//!
//! A path cannot have an empty name, so the default exchange is `amq.default` in every request and response.

use std::collections::BTreeMap;

use ciqadamq_core::{
    AUDIT, Binding, Destination, ExchangeName, ExchangeRequest, ExchangeStatus, Exchanges, Page, QueueError, excerpt,
};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::{ToSchema, endpoint};
use serde::Serialize;
use serde_json::Value;

use crate::amqp_queues::{LIMIT_DEFAULT, queues};
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Exchange))]
struct ExchangeView {
    /// `amq.default` for the default exchange
    name: String,
    /// `direct`, `fanout`, `topic` or `headers`
    kind: &'static str,
    /// MQTT clients publish to it and subscribe to it
    mqtt: bool,
    /// it exists without a declaration, and cannot be deleted
    built_in: bool,
    /// as declared; every exchange is stored
    durable: bool,
    /// it ends with the last binding that leads from it
    auto_delete: bool,
    /// clients cannot publish to it
    internal: bool,
    /// gets the messages that match none of its bindings
    alternate_exchange: Option<String>,
    /// the number of bindings that lead from it
    bindings: usize,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = Binding))]
pub(crate) struct BindingView {
    /// the exchange that it leads from
    source: String,
    destination: String,
    /// `queue` or `exchange`
    destination_kind: &'static str,
    key: String,
    /// a headers exchange compares them with a message's headers
    arguments: BTreeMap<String, Value>,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ExchangeList))]
struct ExchangeList {
    /// the default exchange, and then the others by name
    exchanges: Vec<ExchangeView>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ExchangeDetails))]
struct ExchangeDetails {
    exchange: ExchangeView,
    /// the first 1,000 bindings that lead from it
    outgoing: Vec<BindingView>,
    /// the bindings that lead to it
    incoming: Vec<BindingView>,
}

const OUTGOING_MAX: usize = 1000;

/// List AMQP exchanges
#[endpoint(
    operation_id = "list_exchanges", tags("queues"),
    parameters(
        ("after" = Option<String>, Query, description = "only the exchanges that follow this name"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = ExchangeList))
)]
pub(crate) async fn list_exchanges(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT);
    let after = query.take("after").map(|name| ExchangeName::from_resource(&name));
    let Page { items, next, .. } = exchanges(call)?.list_exchanges(after.as_ref().map(ExchangeName::as_str), limit);
    let next = next.map(|name| ExchangeName::new(&name).resource().into());
    Reply::json(&ExchangeList { exchanges: items.into_iter().map(Into::into).collect(), next })
}

/// Show an AMQP exchange and its bindings
#[endpoint(
    operation_id = "read_exchange", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded; `amq.default` for the default exchange")),
    responses((status_code = 200, description = "the exchange", body = ExchangeDetails))
)]
pub(crate) async fn read_exchange(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let exchanges = exchanges(call)?;
    let name = ExchangeName::from_resource(&call.parameter);
    let settings = exchanges.exchange(&name).ok_or_else(missing)?;
    let outgoing = exchanges.bindings_from(&name);
    let destination = Destination::Exchange(name.clone());
    Reply::json(&ExchangeDetails {
        exchange: ExchangeStatus::new(name, settings, outgoing.len()).into(),
        outgoing: outgoing.iter().take(OUTGOING_MAX).map(|(to, binding)| BindingView::new(to, binding)).collect(),
        incoming: exchanges.bindings_to(&destination).iter().map(|one| BindingView::new(&destination, one)).collect(),
    })
}

/// Delete an AMQP exchange with its bindings
///
/// Queues keep their messages. After 503, the exchange may be gone.
#[endpoint(
    operation_id = "delete_exchange", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded, `/` as `%2F`")),
    responses((status_code = 204, description = "deleted"))
)]
pub(crate) async fn delete_exchange(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?.clone();
    let name = ExchangeName::from_resource(&call.parameter);
    exchanges(&call)?.exchange(&name).ok_or_else(missing)?;
    let busy = |_| ApiError::unavailable("too many changes are in progress; nothing was changed");
    let permit = call.app.changes.clone().try_acquire_owned().map_err(busy)?;
    // A caller that hangs up must not separate the change from its audit event.
    let task = tokio::spawn(async move {
        let _permit = permit;
        let outcome = exchanges(&call)?.change_exchange(&name, ExchangeRequest::Delete { if_unused: false }).await;
        if matches!(outcome, Ok(()) | Err(QueueError::Unavailable(_))) {
            let exchange = excerpt(&call.parameter);
            tracing::info!(target: AUDIT, event = "exchange_changed", exchange, action = "delete", by = call.by, peer = call.peer(), "exchange changed");
        }
        outcome.map_err(ApiError::from)
    });
    task.await.map_err(|_| ApiError::internal("the deletion of an exchange was interrupted"))??;
    Ok(Reply::no_content())
}

fn exchanges(call: &Call) -> Result<&dyn Exchanges, ApiError> {
    queues(call)?.exchanges().ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "this broker has no exchanges"))
}

pub(crate) fn missing() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "no such exchange")
}

impl BindingView {
    pub(crate) fn new(destination: &Destination, binding: &Binding) -> Self {
        Self {
            source: binding.source.resource().into(),
            destination: destination.name().into(),
            destination_kind: destination.kind(),
            key: binding.key.to_string(),
            arguments: binding.arguments.iter().map(|(name, value)| (name.to_string(), value.to_json())).collect(),
        }
    }
}

impl From<ExchangeStatus> for ExchangeView {
    fn from(ExchangeStatus { name, settings, bindings, .. }: ExchangeStatus) -> Self {
        Self {
            name: name.resource().into(),
            kind: settings.kind.name(),
            mqtt: name == ExchangeName::Mqtt,
            built_in: name.is_reserved(),
            durable: settings.is_durable,
            auto_delete: settings.is_auto_delete,
            internal: settings.is_internal,
            alternate_exchange: settings.alternate.map(|name| name.resource().into()),
            bindings,
        }
    }
}
