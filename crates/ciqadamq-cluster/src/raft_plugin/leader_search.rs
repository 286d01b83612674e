//! Ends the plugin's search for a leader at once when this node is to start the routing raft.
//!
//! Before it leads, the plugin asks all other nodes for a leader three times. Each round lasts until one node responds or
//! all have failed, and a lookup of a name has no time limit. The name of a stopped container can take 10 s to fail.
//!
//! The plugin's list of nodes is fixed before [`super::formation`] decides, and a joining node needs the real addresses
//! because the raft passes them on. The list therefore has one more entry, a loopback port. That port refuses connections
//! if this node joins. If a majority has agreed that this node starts the raft, the port responds that no node leads.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use anyhow::Context as _;
use ciqadamq_core::NodeId;
use parking_lot::Mutex;
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::codec::ProstCodec;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, UnaryService};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tracing::debug;

use crate::port;

/// The id with which the raft says that it has no leader. No node has it, so the loopback port is listed under it.
pub(crate) const NO_NODE: NodeId = 0;

/// The loopback port in the plugin's list of nodes.
pub(crate) struct LeaderSearch {
    reserved: Mutex<Option<TcpSocket>>,
    server: Mutex<Option<JoinHandle<()>>>,
}

impl LeaderSearch {
    pub fn new(reserved: TcpSocket) -> Self {
        Self { reserved: Mutex::new(Some(reserved)), server: Mutex::default() }
    }

    /// Responds that no node leads, until [`Self::close`].
    pub(crate) fn report_no_leader(&self) -> anyhow::Result<()> {
        let Some(socket) = self.reserved.lock().take() else { return Ok(()) };
        let listener = socket.listen(port::BACKLOG).context("cannot listen for the routing plugin's leader search")?;
        *self.server.lock() = Some(tokio::spawn(async {
            if let Err(error) = Server::builder().serve_with_incoming(NoLeader, TcpIncoming::from(listener)).await {
                debug!(%error, "the routing plugin's leader search waits for the other nodes");
            }
        }));
        Ok(())
    }

    /// Releases the port. The plugin does not search again once it has started.
    pub fn close(&self) {
        *self.reserved.lock() = None;
        if let Some(server) = self.server.lock().take() {
            server.abort();
        }
    }
}

/// The call `RequestId` of rmqtt-raft, which is the only one that a search makes.
#[derive(Clone, Copy)]
struct NoLeader;

/// rmqtt-raft's `IdRequestReponse`. Its result code is left out, which means success.
#[derive(Clone, PartialEq, prost::Message)]
struct LeaderResponse {
    /// The leader's id, encoded with postcard.
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

impl UnaryService<()> for NoLeader {
    type Response = LeaderResponse;
    type Future = Ready<Result<Response<LeaderResponse>, Status>>;

    fn call(&mut self, _: Request<()>) -> Self::Future {
        let data = postcard::to_stdvec(&NO_NODE).map_err(|error| Status::internal(error.to_string()));
        ready(data.map(|data| Response::new(LeaderResponse { data })))
    }
}

impl Service<http::Request<Body>> for NoLeader {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async { Ok(Grpc::new(ProstCodec::<LeaderResponse, ()>::default()).unary(Self, request).await) })
    }
}
