//! The first SIGTERM or SIGINT asks for a drain, and the second ends the process at once. SIGHUP asks for a reload.
//!
//! A dedicated thread handles the signals until the process exits or is replaced. It therefore also works while the
//! broker's runtime is busy or already shut down.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use ciqadamq_core::watched;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use crate::restart;

/// Exit code after a second signal: 128 + SIGINT, as a shell would report it.
const INTERRUPTED: i32 = 130;

/// Signals within this time are one request.
const ONE_REQUEST: Duration = Duration::from_millis(500);

/// Notified at SIGHUP. A signal that arrives during start-up or during a reload is handled afterwards.
pub static RELOAD: Notify = Notify::const_new();

/// Resolves once a shutdown was asked for. Cheap to clone; every part that stops by itself holds one.
#[derive(Debug, Clone)]
pub struct Shutdown(watch::Receiver<bool>);

impl Shutdown {
    /// Waits for the first signal.
    pub async fn requested(&mut self) {
        // The sender lives as long as the process. If it is gone anyway, shutting down is the safe choice.
        if self.0.wait_for(|asked| *asked).await.is_err() {
            warn!("signal handler ended");
        }
    }
}

/// Starts listening for signals. The first shutdown signal disables restarts.
pub fn listen() -> anyhow::Result<Shutdown> {
    let (asked, shutdown) = watch::channel(false);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the signal thread")?;
    let signals = {
        let _inside = runtime.enter();
        Signals::new().context("signal handlers cannot be installed")?
    };
    let thread = std::thread::Builder::new().name("signals".into());
    let hearing = hear(signals, asked);
    thread.spawn(move || runtime.block_on(watched("signals", hearing))).context("cannot start the signal thread")?;
    Ok(Shutdown(shutdown))
}

async fn hear(mut signals: Signals, asked: watch::Sender<bool>) {
    let name = signals.next().await;
    info!(signal = name, "shutdown requested");
    restart::off();
    asked.send_replace(true);
    // Some senders signal both the process and its group, so one request can arrive twice.
    let since = Instant::now();
    let name = loop {
        let name = signals.next().await;
        if since.elapsed() > ONE_REQUEST {
            break name;
        }
    };
    warn!(signal = name, "second signal received; exiting immediately");
    std::process::exit(INTERRUPTED);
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
