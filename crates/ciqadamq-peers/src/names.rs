//! Reports the nodes whose names do not resolve promptly. Open connections would hide that until a node restarts.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_core::{Condition, Health};
use ciqadamq_os::ticks::sleep_to_tick;
use tracing::{info, warn};

use crate::book::Book;

const CONDITION: &str = "dns";
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Ends when the book is dropped. Only the nodes that respond count, because a container loses its name when it stops.
pub(crate) async fn watch(book: Weak<Book>, health: Arc<Health>) {
    let mut reported = Vec::new();
    while let Some(endpoints) = book.upgrade().map(|book| book.responding()) {
        endpoints.iter().for_each(|(_, endpoint)| endpoint.check());
        sleep_to_tick(CHECK_EVERY).await;
        let mut nodes = Vec::new();
        for (node, endpoint) in endpoints {
            let Some(cause) = endpoint.fault() else { continue };
            if !reported.contains(&node) {
                warn!(node, cause, "the name of a node does not resolve promptly");
            }
            nodes.push(node);
        }
        if !nodes.is_empty() {
            let text = format!("the names of nodes {nodes:?} resolve slowly or not at all");
            health.set(CONDITION, Condition::Degraded(text));
        } else if !reported.is_empty() {
            info!("no responding node has a failing name any more");
            health.remove(CONDITION);
        }
        reported = nodes;
    }
}
