//! `/api/v1/exchanges`: the exchanges of AMQP clients.
//!
//! A path cannot have an empty name, so the default exchange is `amq.default` in every request and response.

use ciqadamq_api as api;
use ciqadamq_core::{
    AUDIT, Destination, ExchangeName, ExchangeRequest, ExchangeStatus, Exchanges, Page, QueueError, excerpt,
};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;

use super::amqp_queues::{LIMIT_DEFAULT, queues};
use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const OUTGOING_MAX: usize = 1000;

/// List AMQP exchanges
#[endpoint(
    operation_id = "list_exchanges", tags("queues"),
    parameters(
        ("after" = Option<String>, Query, description = "only the exchanges that follow this name"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "page size; default 100"),
    ),
    responses((status_code = 200, description = "one page", body = api::ExchangeList))
)]
pub(crate) async fn list_exchanges(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.limit()?.unwrap_or(LIMIT_DEFAULT);
    let after = query.take("after").map(|name| ExchangeName::from_resource(&name));
    let Page { items, next, .. } = exchanges(call)?.list_exchanges(after.as_ref().map(ExchangeName::as_str), limit);
    let next = next.map(|name| ExchangeName::new(&name).resource().into());
    Reply::json(&api::ExchangeList { exchanges: items.into_iter().map(Into::into).collect(), next })
}

/// Show an AMQP exchange and its bindings
#[endpoint(
    operation_id = "read_exchange", tags("queues"),
    parameters(("name" = String, Path, description = "percent-encoded; `amq.default` for the default exchange")),
    responses((status_code = 200, description = "the exchange", body = api::ExchangeDetails))
)]
pub(crate) async fn read_exchange(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let exchanges = exchanges(call)?;
    let name = ExchangeName::from_resource(&call.parameter);
    let settings = exchanges.exchange(&name).ok_or_else(missing)?;
    let outgoing = exchanges.bindings_from(&name);
    let destination = Destination::Exchange(name.clone());
    Reply::json(&api::ExchangeDetails {
        exchange: ExchangeStatus::new(name, settings, outgoing.len()).into(),
        outgoing: outgoing.iter().take(OUTGOING_MAX).map(|(to, binding)| api::Binding::new(to, binding)).collect(),
        incoming: exchanges.bindings_to(&destination).iter().map(|one| api::Binding::new(&destination, one)).collect(),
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
        let outcome =
            exchanges(&call)?.change_exchange(None, &name, ExchangeRequest::Delete { if_unused: false }).await;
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
    Ok(queues(call)?.exchanges())
}

pub(crate) fn missing() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "no such exchange")
}
