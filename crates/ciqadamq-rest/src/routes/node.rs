//! Whether the node is alive and ready, and what it counts: `/health`, `/ready`, `/metrics`. Also `/api/v1/token`.

use std::collections::BTreeMap;

use ciqadamq_api as api;
use ciqadamq_core::{ApiScope, Condition};
use salvo::Depot;
use salvo::http::StatusCode;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::error::ApiError;
use crate::metrics;
use crate::reply::{Answer, Reply};

/// Is the node alive
///
/// Needs no token.
#[endpoint(
    operation_id = "show_health", tags("node"),
    responses((status_code = 200, description = "alive", body = api::Alive))
)]
pub(crate) async fn show_health() -> Answer {
    Reply::json(&api::Alive { status: "ok".into() })
}

/// Is the node ready to take clients
///
/// Needs no token. 503, with the reasons, while it is not.
#[endpoint(
    operation_id = "show_ready", tags("node"),
    responses(
        (status_code = 200, description = "ready", body = api::Readiness),
        (status_code = 503, description = "not ready, and why", body = api::Readiness),
    )
)]
pub(crate) async fn show_ready(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let health = &call.app.deps.health;
    let is_ready = health.is_ready();
    let reasons: BTreeMap<String, String> = health
        .conditions()
        .into_iter()
        .filter_map(|(name, condition)| match condition {
            Condition::Met => None,
            Condition::Degraded(reason) | Condition::Unmet(reason) => Some((name.to_owned(), reason)),
        })
        .collect();
    if is_ready {
        return Reply::json(&api::Readiness { ready: true, error: None, reasons });
    }
    let listed = reasons.iter().map(|(name, reason)| format!("{name}: {reason}")).collect::<Vec<_>>().join("; ");
    let error = Some(format!("not ready: {listed}"));
    Ok(Reply::json(&api::Readiness { ready: false, error, reasons })?.with_status(StatusCode::SERVICE_UNAVAILABLE))
}

/// Metrics in the Prometheus text format
#[endpoint(
    operation_id = "show_metrics", tags("node"),
    responses((status_code = 200, description = "metrics", content_type = "text/plain", body = String))
)]
pub(crate) async fn show_metrics(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    super::problems::update_metric(call).await;
    let text =
        metrics::render(&call.app.deps.metrics).map_err(|_| ApiError::internal("the metrics could not be rendered"))?;
    Ok(Reply::bytes("text/plain; version=0.0.4; charset=utf-8", text))
}

/// Show the name and scopes of the caller's token
#[endpoint(
    operation_id = "show_token", tags("node"),
    responses((status_code = 200, description = "the token, without its value", body = api::TokenView))
)]
pub(crate) async fn show_token(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let scopes = ApiScope::ALL.iter().filter(|scope| call.bearer.has(**scope)).map(ToString::to_string).collect();
    Reply::json(&api::TokenView { access: call.by.into(), scopes })
}
