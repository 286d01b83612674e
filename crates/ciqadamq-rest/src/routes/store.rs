//! `GET /api/v1/store`: how full the session store is, and which queues and users fill it.

use ciqadamq_api as api;
use salvo::Depot;
use salvo::http::Request;
use salvo::oapi::endpoint;

use crate::app::Call;
use crate::query::Query;
use crate::reply::{Answer, Reply};

const LIMIT_DEFAULT: usize = 10;
/// The date of each queue takes a read from the disk.
const LIMIT_MAX: usize = 100;

/// Show the use of the session store, with its largest and oldest queues and the users who hold most
#[endpoint(
    operation_id = "show_store", tags("messages"),
    parameters(
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 100, description = "entries in each list; default 10"),
        ("userid" = Option<String>, Query, description = "list only the account of this userid, and no queues"),
    ),
    responses((status_code = 200, description = "the store", body = api::Store))
)]
pub(crate) async fn show_store(req: &mut Request, depot: &mut Depot) -> Answer {
    let call = Call::of(depot)?;
    let mut query = Query::of(req)?;
    let limit = query.number("limit", LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT);
    let userid = query.take("userid");
    let operations = call.operations()?;
    let mut status = operations.store_status(if userid.is_some() { 0 } else { limit }).await?;
    if let Some(userid) = userid {
        status.accounts = vec![operations.store_account(&userid).await?];
    }
    Reply::json(&api::Store::from(status))
}
