//! `/api/v1/stats`: the cluster's totals, and each node's statistics of the last hour.

use ciqadamq_api as api;
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::error::ApiError;
use crate::query::Query;
use crate::reply::{Answer, Reply};

/// Show the totals of all nodes
#[endpoint(
    operation_id = "show_stats", tags("node"),
    responses((status_code = 200, description = "the totals", body = api::Stats))
)]
pub(crate) async fn show_stats(depot: &mut Depot) -> Answer {
    Reply::json(&api::Stats::from(Call::of(depot)?.operations()?.statistics().await))
}

/// Show each node's statistics of the last hour
///
/// A node keeps its samples in memory, so they begin at its start.
#[endpoint(
    operation_id = "show_history", tags("node"),
    parameters(("since" = Option<i64>, Query, description = "only samples after this Unix time in milliseconds")),
    responses((status_code = 200, description = "the samples", body = api::History))
)]
pub(crate) async fn show_history(req: &mut Request, depot: &mut Depot) -> Answer {
    let since = Query::of(req)?.take("since").map_or(Ok(0), |text| text.parse());
    let since = since.map_err(|_| ApiError::invalid("since".into(), "must be a Unix time in milliseconds"))?;
    Reply::json(&api::History::from(Call::of(depot)?.operations()?.timeline(since).await?))
}
