//! Lets backup and restore propose commands.

use std::io;

use async_trait::async_trait;
use ciqadamq_session_log::Commits;
use ciqadamq_session_state::Command;

use crate::connections::Connections;
use crate::replica::{Committed, Flush};

#[async_trait]
impl Commits for Connections {
    async fn catch_up(&self) -> io::Result<()> {
        self.started().map_err(io::Error::other)?;
        self.sessions().replica().catch_up().await.map(drop).map_err(io::Error::other)
    }

    async fn commit(&self, commands: Vec<Command>) -> io::Result<()> {
        let mut commits = Vec::with_capacity(commands.len());
        for command in commands {
            commits.push(self.sessions().replica().propose(command, Flush::Now).await.map_err(io::Error::other)?);
        }
        for commit in commits {
            commit.done().await.and_then(Committed::durable).map_err(io::Error::other)?;
        }
        Ok(())
    }
}
