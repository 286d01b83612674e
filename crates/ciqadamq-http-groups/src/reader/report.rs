//! Tells the operator why a queue's messages wait.

use tokio::time::Instant;

use super::Reader;
use crate::credentials::Missing;
use crate::response::RequestError;

impl Reader {
    pub(super) fn report(&mut self) {
        let fault = self.health.fault(Instant::now());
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
            let fact = match error {
                RequestError::NoConnection(_) => format!("cannot connect to {origin} from node {node}: {error}"),
                _ => format!("cannot deliver from node {node} to {origin}: {error}"),
            };
            self.reporter.set_fault(&fact, &remedy(error, &self.backend.settings.name));
        } else {
            self.reporter.clear_fault();
        }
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
            batches, remove batches from {section} and reload."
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
        RequestError::Status { .. } | RequestError::Timeout | RequestError::BrokenConnection(_) => {
            "Start or repair the backend, and delete nothing. Its log and that of its proxy have the cause.".into()
        }
    }
}
