//! Saves the connection of a call that gives up just before its response.
//!
//! A slow node misses the short time limits of probes and heartbeats. If each of those closed its connection, the new
//! handshakes would keep that node slow.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Fuse, FusedFuture as _};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::book::Way;
use crate::connection::Connection;

/// How long an exchange goes on without its call.
const LINGER: Duration = Duration::from_secs(1);
/// The most exchanges with one node that do so. A further one closes its connection.
pub(crate) const LINGERING_MAX: usize = 32;

/// The result of an exchange, and its connection if that is ready for another call.
pub(crate) type Exchanged<T> = (T, Option<Connection>);

/// Runs an exchange. If the caller gives up and `may_linger` is set, a task finishes it and returns its connection.
pub(crate) async fn run<T: Send + 'static>(
    way: &Arc<Way>,
    may_linger: bool,
    exchange: impl Future<Output = Exchanged<T>> + Send + 'static,
) -> Exchanged<T> {
    let mut running = Running { way, may_linger, exchange: exchange.boxed().fuse() };
    (&mut running.exchange).await
}

struct Running<'a, T: Send + 'static> {
    way: &'a Arc<Way>,
    may_linger: bool,
    exchange: Fuse<BoxFuture<'static, Exchanged<T>>>,
}

impl<T: Send + 'static> Drop for Running<'_, T> {
    fn drop(&mut self) {
        if !self.may_linger || self.exchange.is_terminated() {
            return;
        }
        let Ok(place) = self.way.lingering.clone().try_acquire_owned() else { return };
        let Ok(runtime) = Handle::try_current() else { return };
        let exchange = std::mem::replace(&mut self.exchange, Fuse::terminated());
        let dialler = self.way.dialler.clone();
        runtime.spawn(async move {
            if let Ok((_, Some(connection))) = timeout(LINGER, exchange).await {
                dialler.put(connection);
            }
            drop(place);
        });
    }
}
