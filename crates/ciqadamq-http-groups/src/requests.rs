//! Runs the open requests of one queue.

use std::panic::resume_unwind;
use std::sync::Arc;

use ciqadamq_broker::Job;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::backend::Backend;
use crate::body::Body;
use crate::credentials::Credentials;
use crate::health::Request;
use crate::response::{RequestError, Valid};

/// Dropping this cancels the requests.
#[derive(Default)]
pub(crate) struct Requests(JoinSet<Attempt>);

/// A request that has ended.
pub(crate) struct Attempt {
    pub(crate) request: Request<Job>,
    pub(crate) result: Result<Valid, RequestError>,
    pub(crate) ended: Instant,
}

impl Requests {
    pub(crate) fn start(
        &mut self,
        request: Request<Job>,
        body: Body,
        backend: Arc<Backend>,
        credentials: Arc<Credentials>,
    ) {
        self.0.spawn(async move {
            let result = backend.post(body, &credentials).await;
            Attempt { request, result, ended: Instant::now() }
        });
    }

    /// Waits for a request to end. `None` if none is open, or if the runtime is shutting down. The call may be cancelled.
    pub(crate) async fn next(&mut self) -> Option<Attempt> {
        match self.0.join_next().await? {
            Ok(attempt) => Some(attempt),
            Err(error) => resume_unwind(error.try_into_panic().ok()?),
        }
    }
}
