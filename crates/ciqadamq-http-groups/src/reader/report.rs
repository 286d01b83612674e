//! Tells the operator why a queue's messages wait.

use tokio::time::Instant;

use super::Reader;
use crate::credentials::Missing;
use crate::response::RequestError;

impl Reader {
    pub(super) fn report(&mut self) {
        let now = Instant::now();
        let is_stalled = self.health.is_stalled(now);
        let fault = self.health.fault(now);
        if let Some(version) = self.queue.missing_version() {
            self.reporter.set_fault(
                &format!("sends nothing before cluster version {version}"),
                "Upgrade and start all nodes, and remove cluster.version_max.",
            );
        } else if let Err(Missing { fact, remedy }) = &self.credentials {
            self.reporter.set_fault(fact, remedy);
        } else if let Some(error) = fault {
            let origin = self.backend.origin();
            let node = self.queue.node().unwrap_or_default();
            let name = &self.backend.settings.name;
            let (fact, mut remedy) = match (error, self.backend.endpoint.unresolved()) {
                (RequestError::NoConnection(_), Some(cause)) => (
                    format!("cannot connect to {origin} from node {node}: {cause}"),
                    format!("Start the backend, repair the DNS, or correct url in [http_groups.{name}] and reload."),
                ),
                (RequestError::NoConnection(_), None) => {
                    (format!("cannot connect to {origin} from node {node}: {error}"), remedy(error, name))
                }
                _ => (format!("cannot deliver from node {node} to {origin}: {error}"), remedy(error, name)),
            };
            let has_failed_messages =
                !self.backend.settings.has_batches || matches!(error, RequestError::NothingDone(_));
            if has_failed_messages && error.failure_reason().is_some() {
                let queue = self.queue.name();
                remedy += &format!(" If only some messages fail, `ciqadamq groups failing '{queue}'` lists them.");
            }
            self.reporter.set_fault(&fact, &remedy);
        } else if is_stalled {
            self.report_stall();
        } else {
            self.reporter.clear_fault();
        }
    }

    fn report_stall(&self) {
        let origin = self.backend.origin();
        let node = self.queue.node().unwrap_or_default();
        let filter = &self.filter;
        self.reporter.set_fault(
            &format!(
                "cannot deliver some messages from node {node} to {origin}: requests for {filter} keep timing out"
            ),
            &remedy(&RequestError::Timeout, &self.backend.settings.name),
        );
    }
}

fn remedy(error: &RequestError, name: &str) -> String {
    let section = format!("[http_groups.{name}]");
    match error {
        RequestError::NoConnection(_) => {
            format!("Start the backend, or correct url or ca_file in {section} and reload.")
        }
        RequestError::InvalidResponse(_) => format!(
            "Read the backend's log: an error page or another route may have responded. If the backend does not handle \
            batches, set batches = false in {section} and reload."
        ),
        RequestError::Status { status: 300..=399, .. } => {
            format!(
                "The broker follows no redirect, so url in {section} must be the final one, and must need no login."
            )
        }
        RequestError::Status { status: 401 | 403, .. } => "Check the group's secret and headers, the clocks, that the \
            route needs no CSRF token, and that the backend allows the addresses of all nodes."
            .into(),
        RequestError::Status { status: 429, .. } => "Exempt the nodes from the backend's rate limit.".into(),
        RequestError::Status { status: 400..=499, .. } => {
            format!("Check url and batches in {section} and the group's secret, and read the backend's log.")
        }
        RequestError::NothingDone(_) => {
            "Read the backend's log, and repair it or roll it back. Its response must list the id of each item that is \
            done."
                .into()
        }
        RequestError::Timeout => format!(
            "Find what the backend waits for, such as a push service, and give that call a timeout. If it only needs \
            longer, raise timeout_secs in {section} and the timeout of its proxy."
        ),
        RequestError::Status { .. } | RequestError::BrokenConnection(_) => {
            "Start or repair the backend. Its log and that of its proxy have the cause.".into()
        }
    }
}
