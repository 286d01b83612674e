//! Connections that leave HTTP with a 101 response.

use std::sync::Arc;

use ciqadamq_gate::Duplex;
use futures::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

/// In the extensions of a 101 response, this serves the connection after that response.
///
/// It runs in the connection's task. The connection therefore keeps its place and its `write_timeout`, and ends with the
/// listener. `header_timeout` and `age_max` no longer apply.
#[derive(Clone)]
pub struct Takeover {
    upgrade: OnUpgrade,
    serve: Arc<dyn Fn(Upgraded) -> BoxFuture<'static, ()> + Send + Sync>,
}

/// A connection after its 101 response.
pub struct Upgraded {
    /// The connection's bytes, above TLS.
    pub stream: Box<dyn Duplex>,
    /// Completes when the listener stops. Work in progress then has the grace period to end.
    pub stop: BoxFuture<'static, ()>,
}

impl Takeover {
    /// `upgrade` comes from the request's extensions. `serve` is called at most once.
    pub fn new(upgrade: OnUpgrade, serve: impl Fn(Upgraded) -> BoxFuture<'static, ()> + Send + Sync + 'static) -> Self {
        Self { upgrade, serve: Arc::new(serve) }
    }

    pub(crate) async fn run(self, stop: BoxFuture<'static, ()>) -> hyper::Result<()> {
        let stream = Box::new(TokioIo::new(self.upgrade.await?));
        (self.serve)(Upgraded { stream, stop }).await;
        Ok(())
    }
}
