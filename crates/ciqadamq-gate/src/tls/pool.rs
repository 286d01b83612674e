//! Limits the CPU time of a listener's TLS handshakes.
//!
//! A signature takes milliseconds. If each connection's task made its own, messages and leases would wait behind thousands
//! of them. The handshakes therefore queue for a few workers, which let all other tasks run after each slice of time.
//! A worker runs one *step*: the work on the bytes that have arrived. It never waits for a socket.
//!
//! The workers are tasks, unlike those that hash passwords. Further threads would use up a cgroup's quota early in each
//! period, and the kernel would then stop the network threads too.

mod queue;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use ciqadamq_core::{LogBudget, watched};
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::task::coop::unconstrained;
use tokio::task::{JoinSet, yield_now};
use tracing::warn;

use self::queue::{Queue, Ticket};

const SLICE_MIN: Duration = Duration::from_millis(1);
const SLICE_MAX: Duration = Duration::from_millis(10);
/// A longer wait for a worker is logged.
const LONG_WAIT: Duration = Duration::from_secs(2);

type Step = Box<dyn FnOnce() + Send>;

/// Runs the TLS handshakes of one listener. They get the CPU time that other tasks leave, and about a quarter of a busy
/// thread. Dropping the pool ends its workers.
pub struct HandshakePool {
    shared: Arc<Shared>,
    listener: &'static str,
    waiting: Option<IntGauge>,
    log: LogBudget,
    _workers: JoinSet<()>,
}

struct Shared {
    queue: Mutex<Queue<Step>>,
    filled: Notify,
}

impl HandshakePool {
    /// Starts a worker for each thread of the current tokio runtime. `waiting` counts the handshakes that wait for one.
    pub fn start(listener: &'static str, waiting: Option<IntGauge>) -> Self {
        let shared = Arc::new(Shared { queue: Mutex::new(Queue::new()), filled: Notify::new() });
        let mut workers = JoinSet::new();
        for _ in 0..Handle::current().metrics().num_workers() {
            workers.spawn(watched("TLS handshakes", work(shared.clone())));
        }
        Self { shared, listener, waiting, log: LogBudget::new(1, Duration::from_secs(10)), _workers: workers }
    }

    /// Runs `handshake` on a socket whose first bytes have arrived. The addresses of the clients take turns.
    ///
    /// The caller limits the time and the number of its connections. Dropping the future removes the handshake from the queue.
    ///
    /// # Errors
    /// Those of the handshake. It does not start if the client has closed the connection by its turn.
    pub async fn run<T, F>(
        &self,
        client: IpAddr,
        socket: TcpStream,
        handshake: impl FnOnce(TcpStream) -> F + Send + 'static,
    ) -> io::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        let unless_gone = async move {
            if is_closed(&socket) {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the client left before the TLS handshake"));
            }
            handshake(socket).await
        };
        self.run_steps(client, unless_gone).await?
    }

    /// Has a worker poll `future` whenever it can continue.
    async fn run_steps<F>(&self, client: IpAddr, future: F) -> io::Result<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        // One step must not use up tokio's budget for the worker's next steps.
        let mut future = Box::pin(unconstrained(future));
        let progress = Arc::new(Progress(Notify::new()));
        let mut steps_done = 0;
        loop {
            let waker = Waker::from(progress.clone());
            let (sender, receiver) = oneshot::channel();
            let step = move || {
                let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
                // Sending fails only if the caller has gone, and then the result is not needed.
                drop(sender.send((poll, future)));
            };
            let place = self.enqueue(client, steps_done, Box::new(step));
            match receiver.await.map_err(|_| io::Error::other("the TLS handshake panicked"))? {
                (Poll::Ready(output), _) => return Ok(output),
                (Poll::Pending, unfinished) => future = unfinished,
            }
            drop(place);
            steps_done += 1;
            progress.0.notified().await;
        }
    }

    fn enqueue(&self, client: IpAddr, steps_done: u64, step: Step) -> Place<'_> {
        let ticket = self.shared.queue.lock().push(client, steps_done, step);
        self.shared.filled.notify_one();
        self.waiting.as_ref().inspect(|waiting| waiting.inc());
        Place { pool: self, ticket, since: Instant::now() }
    }
}

/// Removes a step from the queue when dropped.
struct Place<'a> {
    pool: &'a HandshakePool,
    ticket: Ticket,
    since: Instant,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // Bound to a name, so that its socket closes after the lock is released.
        let _abandoned = self.pool.shared.queue.lock().remove(self.ticket);
        self.pool.waiting.as_ref().inspect(|waiting| waiting.dec());
        let waited = self.since.elapsed();
        if waited > LONG_WAIT
            && let Some(suppressed) = self.pool.log.spend()
        {
            warn!(
                listener = self.pool.listener,
                waited_ms = waited.as_millis() as u64,
                suppressed,
                "TLS handshakes wait for CPU time; if this lasts, use an ECDSA certificate or add cores"
            );
        }
    }
}

/// Tells a connection's task that its socket allows another step.
struct Progress(Notify);

impl Wake for Progress {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

async fn work(shared: Arc<Shared>) {
    let mut slice = SLICE_MIN;
    loop {
        while shared.queue.lock().is_empty() {
            shared.filled.notified().await;
        }
        let began = Instant::now();
        loop {
            let Some(step) = shared.queue.lock().pop() else { break };
            // A panic must end only its own connection, whose task learns of it from the dropped sender.
            drop(catch_unwind(AssertUnwindSafe(step)));
            if began.elapsed() >= slice {
                break;
            }
        }
        // Also with an empty queue: tokio runs a woken task next, so each new connection would otherwise get a slice at once.
        let paused = Instant::now();
        give_way().await;
        slice = slice_after(paused.elapsed());
    }
}

/// The slice grows with the time that the other tasks have taken, so that a busy node still accepts clients.
fn slice_after(pause: Duration) -> Duration {
    (pause / 3).clamp(SLICE_MIN, SLICE_MAX)
}

/// Lets the runtime check its sockets and timers, and then run the tasks that are ready on this thread.
async fn give_way() {
    yield_now().await;
    // `yield_now` returns to the front of the run queue. A task that wakes itself goes to the back.
    let mut has_woken = false;
    poll_fn(|cx| {
        if has_woken {
            return Poll::Ready(());
        }
        has_woken = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Whether the client has closed its side, even if its last bytes are unread.
fn is_closed(socket: &TcpStream) -> bool {
    let readiness = pin!(socket.ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
    matches!(readiness, Poll::Ready(Ok(ready)) if ready.is_read_closed())
}
