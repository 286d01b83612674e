//! `GET /api/v1/users/{username}/failed-logins`: why a user cannot connect.

use ciqadamq_api as api;
use ciqadamq_core::FailedLogins;
use salvo::Depot;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::reply::{Answer, Reply};

/// List a username's recent failed MQTT logins
///
/// The user need not exist. Each node keeps its records in memory.
#[endpoint(
    operation_id = "list_failed_logins", tags("users"),
    parameters(("username" = String, Path, description = "percent-encoded")),
    responses((status_code = 200, description = "the failed logins", body = api::FailedLoginList))
)]
pub(crate) async fn list_failed_logins(depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let FailedLogins { logins, unreachable, .. } = call.operations()?.failed_logins(&call.parameter).await?;
    Reply::json(&api::FailedLoginList {
        failed_logins: logins.into_iter().map(Into::into).collect(),
        unreachable_nodes: unreachable,
    })
}
