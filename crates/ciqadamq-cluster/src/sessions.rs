//! Sessions of all nodes.

#![allow(deprecated)]

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{NodeId, SessionControl, SessionInfo, SessionQuery};
use tracing::warn;

use crate::cluster::Cluster;
use crate::wire::{Answer, Ask, call};

const TIMEOUT: Duration = Duration::from_secs(2);

/// Lists and ends the sessions of all live nodes.
#[deprecated(note = "the broker lists sessions from the session log; use this only on a stock rmqtt server")]
pub struct AllSessions(pub Arc<Cluster>);

impl AllSessions {
    async fn all(&self, ask: &Ask) -> Vec<(NodeId, Answer)> {
        let views = self.0.member.liveness.views();
        let others = views.iter().filter(|(_, view)| view.alive().is_some()).map(|(node, _)| *node);
        let asked =
            others.map(|node| async move { (node, call(&*self.0.member.deps.peers, node, ask, TIMEOUT).await) });
        let answers = futures::future::join_all(asked).await.into_iter();
        let answered = answers.filter_map(|(node, answer)| match answer {
            Ok(answer) => Some((node, answer)),
            Err(error) => {
                warn!(node, %error, "a node's sessions could not be reached");
                None
            }
        });
        answered.collect()
    }
}

#[async_trait]
impl SessionControl for AllSessions {
    async fn list(&self, query: &SessionQuery) -> Vec<SessionInfo> {
        let mut sessions = self.0.member.deps.sessions.list(query).await;
        for (_, answer) in self.all(&Ask::Sessions(query.clone())).await {
            if let Answer::Sessions(theirs) = answer {
                sessions.extend(theirs);
            }
        }
        sessions.sort_by(|a, b| a.clientid.cmp(&b.clientid).then(a.node.cmp(&b.node)));
        sessions.truncate(query.limit);
        sessions
    }

    async fn end(&self, client_id: &str) -> bool {
        // Ask every node, because a moving session may be on either of two.
        let here = self.0.member.deps.sessions.end(client_id).await;
        let there = self.all(&Ask::End { client_id: client_id.to_owned() }).await;
        here || there.iter().any(|(_, answer)| matches!(answer, Answer::Ended(true)))
    }
}
