//! The first SIGTERM or SIGINT asks for a drain, and the second ends the process at once. SIGHUP asks for a reload.
//! With `shutdown_delay_secs`, the drain starts after that delay. A signal during the delay only ends the delay.
//!
//! A dedicated thread handles the signals until the process exits or is replaced. It therefore also works while the
//! broker's runtime is busy or already shut down.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use ciqadamq_core::watched;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::restart;

/// Exit code after a second signal: 128 + SIGINT, as a shell would report it.
const INTERRUPTED: i32 = 130;

/// Signals within this time are one request.
const ONE_REQUEST: Duration = Duration::from_millis(500);

/// Notified at SIGHUP. A signal that arrives during start-up or during a reload is handled afterwards.
pub static RELOAD: Notify = Notify::const_new();

#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
enum Phase {
    Running,
    Requested,
    Due,
}

/// Resolves once a shutdown was asked for. Cheap to clone; every part that stops by itself holds one.
#[derive(Debug, Clone)]
pub struct Shutdown(watch::Receiver<Phase>);

impl Shutdown {
    /// Waits for the first signal.
    pub async fn requested(&mut self) {
        self.reached(Phase::Requested).await;
    }

    /// Waits for the end of the delay that follows the first signal.
    pub async fn due(&mut self) {
        self.reached(Phase::Due).await;
    }

    async fn reached(&mut self, phase: Phase) {
        // The sender lives as long as the process. If it is gone anyway, shutting down is the safe choice.
        if self.0.wait_for(|current| *current >= phase).await.is_err() {
            warn!("signal handler ended");
        }
    }
}

/// Starts listening for signals. The first shutdown signal disables restarts.
pub fn listen(delay: Duration) -> anyhow::Result<Shutdown> {
    let (phase, shutdown) = watch::channel(Phase::Running);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the signal thread")?;
    let signals = {
        let _inside = runtime.enter();
        Signals::new().context("signal handlers cannot be installed")?
    };
    let thread = std::thread::Builder::new().name("signals".into());
    let hearing = hear(signals, phase, delay);
    thread.spawn(move || runtime.block_on(watched("signals", hearing))).context("cannot start the signal thread")?;
    Ok(Shutdown(shutdown))
}

async fn hear(mut signals: Signals, phase: watch::Sender<Phase>, delay: Duration) {
    let name = signals.next().await;
    info!(signal = name, "shutdown requested");
    restart::off();
    let mut last_request = Instant::now();
    if !delay.is_zero() {
        phase.send_replace(Phase::Requested);
        if let Ok(name) = timeout(delay, next_request(&mut signals, last_request)).await {
            info!(signal = name, "shutdown delay skipped");
            last_request = Instant::now();
        }
    }
    phase.send_replace(Phase::Due);
    let name = next_request(&mut signals, last_request).await;
    warn!(signal = name, "second signal received; exiting immediately");
    std::process::exit(INTERRUPTED);
}

/// Some senders signal both the process and its group, so one request can arrive twice.
async fn next_request(signals: &mut Signals, last_request: Instant) -> &'static str {
    loop {
        let name = signals.next().await;
        if last_request.elapsed() > ONE_REQUEST {
            return name;
        }
    }
}

#[cfg(unix)]
struct Signals {
    term: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
    hangup: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    fn new() -> std::io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            term: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.term.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                Some(()) = self.hangup.recv() => RELOAD.notify_one(),
            }
        }
    }
}

#[cfg(not(unix))]
struct Signals;

#[cfg(not(unix))]
impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self)
    }

    async fn next(&mut self) -> &'static str {
        match tokio::signal::ctrl_c().await {
            Ok(()) => "Ctrl-C",
            Err(error) => {
                warn!(%error, "cannot listen for Ctrl-C");
                std::future::pending().await
            }
        }
    }
}
