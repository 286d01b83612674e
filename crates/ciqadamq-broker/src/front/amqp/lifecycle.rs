//! The login and the end of an AMQP connection.

use std::future::pending;
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{QueueConnection, QueueConnector, QueueLogin, QueueLoginRefusal, Secret};
use ciqadamq_protocol::code;
use ciqadamq_session_state::{Detach, Submitter};
use rmqtt::codec::v5;
use rmqtt::types::{ConnectInfo, Id, Publish, Reason};

use super::QueueClient;
use crate::base::close::Close;
use crate::base::env::{AMQP_LISTENER, guarded};
use crate::base::failure::Failure;
use crate::front::broker::{Broker, Restored};
use crate::front::login::authentication::{authenticate, expiry};
use crate::front::login::denial::Denial;
use crate::front::login::renewal::renew;
use crate::publish::Pipeline;

pub(crate) struct Connector(pub(crate) Restored);

#[async_trait]
impl QueueConnector<Publish> for Connector {
    async fn connect(&self, login: QueueLogin) -> Result<Box<dyn QueueConnection<Publish>>, QueueLoginRefusal> {
        let broker = self.0.wait().await.map_err(|_| QueueLoginRefusal::Unavailable)?;
        let info = connect_info(broker, &login);
        let id = info.id().clone();
        broker.recorder().connecting(&info);
        broker.scx().handshakings.inc();
        let outcome = log_in(broker, info).await;
        broker.scx().handshakings.dec();
        if outcome.is_err() {
            let pacing = broker.logins().pacing();
            pacing.before_refusal(pacing.key((login.peer.ip(), &login.username, login.password.expose()))).await;
        }
        let client = outcome.map_err(|denial| refuse(broker, &id, &denial))?;
        broker.scx().connections.inc();
        guarded(client.hooks.session_created()).await;
        guarded(client.hooks.client_connected()).await;
        // A drain that began during the login has not seen this connection.
        if broker.sessions().is_draining() {
            client.session.mailbox.request_close(Close::shutting_down());
        }
        Ok(Box::new(client))
    }
}

fn refuse(broker: &Broker, id: &Id, denial: &Denial) -> QueueLoginRefusal {
    denial.report(broker.env(), id);
    match denial.code {
        _ if denial.is_concealed() => QueueLoginRefusal::Unavailable,
        code::BAD_USER_NAME_OR_PASSWORD => QueueLoginRefusal::Credentials,
        code::QUOTA_EXCEEDED => QueueLoginRefusal::TooManyConnections,
        code::SERVER_UNAVAILABLE => QueueLoginRefusal::Unavailable,
        _ => QueueLoginRefusal::NotAllowed,
    }
}

fn connect_info(broker: &Broker, login: &QueueLogin) -> ConnectInfo {
    let client_id = format!("amqp-{:016x}", rand::random::<u64>());
    let admission = broker.owners().admission();
    let implied = admission.and_then(|auth| auth.implied_username(login.password.expose()));
    let login_name = implied.as_deref().unwrap_or(&login.username);
    let username = admission.map_or(login_name, |auth| auth.username_of(login_name));
    let id = Id::new(
        broker.scx().node.id(),
        AMQP_LISTENER,
        Some(login.local),
        Some(login.peer),
        client_id.as_str().into(),
        Some(username.into()),
    );
    with_credentials(id, login_name, &login.password)
}

fn with_credentials(id: Id, login_name: &str, password: &Secret) -> ConnectInfo {
    let connect = v5::Connect {
        clean_start: true,
        client_id: id.client_id.clone(),
        username: Some(login_name.into()),
        password: Some(password.expose().to_vec().into()),
        ..v5::Connect::default()
    };
    ConnectInfo::V5(id, Box::new(connect))
}

async fn log_in(broker: &Arc<Broker>, info: ConnectInfo) -> Result<QueueClient, Denial> {
    let login = authenticate(broker, info, pending()).await?;
    let expires_at = expiry(broker, &login).await?;
    if !broker.replica().has_operations() {
        return Err(Denial::unavailable(Failure::OldVersion(3).to_string()));
    }
    let (session, attached) = broker.logins().attach(&login).await?;
    Ok(QueueClient {
        broker: broker.clone(),
        hooks: broker.scx().extends.hook_mgr().hook(session.engine.clone()),
        session,
        pipeline: Pipeline::new(attached.barrier),

        unread: Default::default(),
        outcomes: Default::default(),
        queues: Default::default(),
        throttled_until: None,
        held: None,
        expires_at,
        timer: None,
    })
}

impl QueueClient {
    /// A password does not expire, so its connection ignores the new secret, as in RabbitMQ.
    pub(super) async fn renew(&mut self, secret: &Secret) -> Result<(), QueueLoginRefusal> {
        if self.expires_at.is_none() {
            return Ok(());
        }
        let id = &self.session.engine.id;
        let info = with_credentials(id.clone(), id.username.as_deref().unwrap_or_default(), secret);
        let renewed = renew(&self.broker, &self.session, info).await;
        self.expires_at = renewed.map_err(|denial| refuse(&self.broker, id, &denial))?;
        Ok(())
    }

    pub(super) async fn finish(mut self, error: Option<String>) {
        let broker = self.broker.clone();
        let session = self.session.clone();
        let is_orderly = error.is_none();
        let reason = error.map_or(Reason::ConnectDisconnect(None), Reason::from);
        let close = self.close_reason().unwrap_or_else(|| Close::lost(reason));
        broker.recorder().closed(&session.engine.id, session.caller.principal(), &close, session.is_revoked());
        session.mailbox.with(|state| state.has_ended = true);
        broker.subscriptions().remove_routes(&session).await;
        guarded(self.drain_publications()).await;
        let identity = broker.replica().mailbox(session.connection).map(|(_, identity)| identity);
        broker.replica().detach(session.connection, Detach::default());
        broker.replica().hurry();
        if is_orderly {
            // Wait until the unacknowledged messages are back in their queues, so that the client's next connection
            // finds them. This fails without a quorum, but then the client cannot connect again either.
            drop(broker.replica().catch_up_with(identity.map_or(Submitter::Node, Submitter::Session)).await);
        }
        guarded(self.hooks.client_disconnected(close.reason_for_hooks())).await;
        if !session.mailbox.is_superseded() {
            guarded(self.hooks.session_terminated(close.reason_for_hooks())).await;
        }
        if let Some(principal) = session.caller.principal() {
            broker.sessions().principals().remove(&principal.client_id, principal.tag);
        }
        broker.env().memory().release(&session.mailbox);
        broker.env().alarm().release(&session.mailbox);
        broker.sessions().table().remove(session);
        broker.scx().connections.dec();
    }
}
