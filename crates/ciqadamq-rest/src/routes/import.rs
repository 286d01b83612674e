//! `/api/v1/import/rabbitmq`: passes the requests of `ciqadamq import rabbitmq` to the plugin that handles them.

use ciqadamq_api::import::Step;
use ciqadamq_core::{INTERNAL_BODY_BYTES_MAX, RABBITMQ_IMPORT_SERVICE, ServiceError};
use salvo::Depot;
use salvo::http::{Request, StatusCode};
use salvo::oapi::endpoint;
use serde_json::Value;

use crate::app::Call;
use crate::body::read_large_bytes;
use crate::error::ApiError;
use crate::reply::{Answer, Reply};

/// Import a batch of RabbitMQ users, or a queue
///
/// Used by `ciqadamq import rabbitmq`, which checks the definitions file and splits it. A request can be repeated.
#[endpoint(
    operation_id = "import_rabbitmq", tags("users"),
    request_body = Step,
    responses((status_code = 200, description = "its result", content_type = "application/json", body = Value))
)]
pub(crate) async fn import_rabbitmq(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let disabled = || {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "the plugin ciqadamq-rabbitmq is disabled on this node; remove it from plugins.disable and restart",
        )
    };
    let service = call.app.deps.internal.get(RABBITMQ_IMPORT_SERVICE).ok_or_else(disabled)?;
    let (body, _permit) = read_large_bytes(req, &call.app, INTERNAL_BODY_BYTES_MAX).await?;
    tracing::info!(by = call.by, peer = call.peer(), "RabbitMQ import request");
    match service.call_from(body, call.by, &call.peer()).await {
        Ok(response) => Ok(Reply::bytes("application/json", response)),
        Err(ServiceError::BadRequest(error)) => Err(ApiError::bad_request(error)),
        Err(ServiceError::Unavailable(error)) => Err(ApiError::unavailable(error)),
    }
}
