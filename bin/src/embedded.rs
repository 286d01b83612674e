//! A node inside another program, which brings its own connections. The `ciqadamq` program does not use this.

use std::sync::Arc;

use anyhow::anyhow;
use ciqadamq_cli::LogFormat;
use ciqadamq_core::UserDirectory;
use ciqadamq_gate::Handler;
use tokio::runtime::{Handle, Runtime};

use crate::drain::Running;
use crate::{init_logging, runtime, start};

/// A node with the runtime and the plugins of `ciqadamq serve`. It handles no signals.
pub struct EmbeddedNode {
    /// Never dropped, because that would wait for the threads of plugins.
    runtime: &'static Runtime,
    running: Running,
}

impl EmbeddedNode {
    /// Starts a node from the text of a configuration file. The environment cannot point it at the data of another node.
    ///
    /// This installs the logger, so it succeeds only once in a process.
    pub fn start(settings: &str) -> anyhow::Result<Self> {
        let config = ciqadamq_config::from_text(settings).map_err(|problems| anyhow!("{problems}"))?;
        init_logging(&config.log, LogFormat::Human)?;
        let runtime: &'static Runtime = Box::leak(Box::new(runtime()?));
        let running = runtime.block_on(Box::pin(start::start(&config)))?;
        Ok(Self { runtime, running })
    }

    /// The runtime of its tasks.
    pub fn runtime(&self) -> &'static Handle {
        self.runtime.handle()
    }

    /// Its users.
    pub fn users(&self) -> Arc<dyn UserDirectory> {
        self.running.users.clone()
    }

    /// Takes connections as they come from the gate. Call it within [`Self::runtime`].
    pub fn handler(&self) -> Handler {
        self.running.connections.handler()
    }

    /// Stops the node as SIGTERM does.
    pub fn drain(self) -> anyhow::Result<()> {
        self.runtime.block_on(self.running.drain())
    }
}
