//! Logs a connection in, opens its virtual host, and renews its token.

use ciqadamq_core::{QueueLogin, QueueLoginRefusal, Secret};
use tokio::time::Instant;

use super::AmqpClient;
use crate::plugin::Server;
use crate::protocol::Code;

const UNAVAILABLE: &str =
    "logins are throttled, or the broker or its authentication service is not ready; try again later";

impl AmqpClient {
    pub(super) async fn log_in(&mut self, mut username: String, password: Secret) {
        let Server { config, deps, metrics, .. } = &*self.server;
        // AMQP names the virtual host only later, so the login takes it from the user's record.
        let Ok(user) = deps.directory.account(&username) else {
            return self.amqp.fail(Code::ConnectionForced.with(UNAVAILABLE));
        };
        let is_imported = user.as_ref().is_some_and(|user| user.profile().is_some());
        let is_too_remote = is_imported && config.loopback_users.excludes(&username, Some(self.peer.ip()));
        if let Some(profile) = user.as_ref().and_then(|user| user.profile()) {
            if config.compatible {
                username = format!("{}:{username}", profile.vhost);
            }
            self.vhost = Ok(profile.vhost.clone());
        }
        let began = Instant::now();
        match deps.connector.connect(QueueLogin { username, password, peer: self.peer, local: self.local }).await {
            Ok(session) => {
                // An identity provider's token may have replaced the name that the client has sent.
                if let Some(principal) = session.principal().filter(|principal| principal.token_expiry().is_some()) {
                    self.amqp.set_username(&principal.username);
                    self.vhost = Ok(config.default_vhost.clone());
                }
                self.session = Some(session);
                self.wire.stream.end_pending();
                metrics.connections.inc();
            }
            Err(QueueLoginRefusal::Credentials) => {
                return self.amqp.fail(Code::AccessRefused.with("Login was refused: wrong user name or password"));
            }
            Err(QueueLoginRefusal::Unavailable) => return self.amqp.fail(Code::ConnectionForced.with(UNAVAILABLE)),
            Err(QueueLoginRefusal::NotAllowed) if is_too_remote => {
                self.vhost =
                    Err(Code::NotAllowed.with("the user may connect only from loopback; see rabbitmq.loopback_users"))
            }
            Err(QueueLoginRefusal::NotAllowed) => {
                self.vhost =
                    Err(Code::NotAllowed.with("the user may not connect; check that it has permissions in a vhost"))
            }
            Err(QueueLoginRefusal::TooManyConnections) => {
                self.vhost = Err(Code::NotAllowed.with("the user has reached its connection limit"));
            }
        }
        if let Some(timer) = &mut self.timer {
            // The wait for the broker does not count against the client.
            let deadline = timer.deadline() + began.elapsed();
            timer.as_mut().reset(deadline);
        }
        self.amqp.accept_login();
    }

    /// A refusal closes the connection, because the method has no other way to fail.
    pub(super) async fn update_secret(&mut self, secret: Secret) {
        let Some(session) = &mut self.session else { return };
        match session.renew_credential(secret).await {
            Ok(()) => self.amqp.accept_secret(),
            Err(QueueLoginRefusal::Unavailable) => self.amqp.fail(Code::ConnectionForced.with(UNAVAILABLE)),
            Err(_) => {
                self.amqp.fail(Code::NotAllowed.with("the new secret is invalid, or has another user or other rights"))
            }
        }
    }

    pub(super) fn open(&mut self, wanted: &str) {
        match &self.vhost {
            Ok(vhost) if vhost == wanted => {
                self.amqp.accept_open();
                self.schedule_tick();
            }
            Ok(vhost) => self.amqp.fail(Code::NotAllowed.with(format!("vhost '{wanted}' not found; use '{vhost}'"))),
            Err(exception) => self.amqp.fail(exception.clone()),
        }
    }
}
