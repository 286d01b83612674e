//! Ends the plugin's connections whose packets vanish, as they do when a firewall has forgotten them.
//!
//! The plugin reconnects only when a connection fails, which by default takes the kernel a quarter of an hour. It has no
//! setting for that, so its sockets are found among those of the process and given `TCP_USER_TIMEOUT`.

use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_os::ticks::sleep_to_tick;
use rustix::net::getpeername;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::sockets;
use crate::link::dial::limit_silence;
use crate::liveness::View;
use crate::member::Member;
use crate::wire::Phase;

/// Short enough for the raft to recover before [`super::watch`] gives it up.
const RAFT_SILENCE: Duration = Duration::from_millis(1500);
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A search takes time for each client, so a pause of this multiple of its time follows it.
const SEARCH_COST_RATIO: u32 = 10;

/// Searches for the raft's connections while the nodes disagree on its leader. Ends when this node detaches.
pub(crate) async fn watch(member: Arc<Member>) {
    while !member.liveness.own().is_detached() {
        sleep_to_tick(CHECK_EVERY).await;
        if !is_leader_agreed(&member) {
            let addrs = member.raft_guard.raft_addrs().await;
            let search = spawn_blocking(move || limit_connections_to(&addrs));
            sleep(search.await.unwrap_or_default() * SEARCH_COST_RATIO).await;
        }
    }
}

fn is_leader_agreed(member: &Member) -> bool {
    let leader = member.liveness.own().leader;
    let agrees = |view: &View| view.alive().is_none_or(|state| state.phase != Phase::Running || state.leader == leader);
    member.has_leader() && member.liveness.views().values().all(agrees)
}

/// Returns how long it took.
fn limit_connections_to(addrs: &[SocketAddr]) -> Duration {
    let start = Instant::now();
    let peer = |socket: BorrowedFd<'_>| SocketAddr::try_from(getpeername(socket).ok()??).ok();
    for socket in sockets::own(|socket| peer(socket).is_some_and(|peer| addrs.contains(&peer))) {
        limit_silence(socket, RAFT_SILENCE);
    }
    start.elapsed()
}
