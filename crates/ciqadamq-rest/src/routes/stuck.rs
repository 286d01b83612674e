//! `GET /api/v1/stuck-devices`: the devices that keep failing in the same way.

use ciqadamq_api as api;
use ciqadamq_core::StuckDevices;
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::query::Query;
use crate::reply::{Answer, Reply};

/// List the stuck devices
///
/// Such a device never acknowledges a message, is disconnected again and again for the same packet, or fights for its
/// client id. Each node keeps its records in memory.
#[endpoint(
    operation_id = "list_stuck_devices", tags("sessions"),
    parameters(("userid" = Option<String>, Query, description = "only devices of this userid")),
    responses((status_code = 200, description = "the stuck devices", body = api::StuckDeviceList))
)]
pub(crate) async fn list_stuck_devices(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let userid = Query::of(req)?.take("userid");
    let StuckDevices { items, has_more, unreachable, .. } = call.operations()?.stuck_devices(userid.as_deref()).await?;
    let devices = items.into_iter().map(Into::into).collect();
    Reply::json(&api::StuckDeviceList { devices, has_more, unreachable_nodes: unreachable })
}
