//! The hooks that follow rmqtt's sessions, and stop those that are revoked.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::login_tag;
use rmqtt::codec::v5::SubscribeAckReason;
use rmqtt::hook::{Handler, HookResult, Parameter, Register, ReturnType, Type};
use rmqtt::types::{AuthResult, Id, PublishAclResult, SubscribeAclResult};

use super::Auth;
use crate::hooks::StockSessions;

#[async_trait]
impl StockSessions for Auth {
    async fn add_hooks(self: Arc<Self>, register: &dyn Register) {
        for hook in [
            Type::ClientConnected,
            Type::ClientDisconnected,
            Type::ClientKeepalive,
            Type::SessionTerminated,
            Type::ClientSubscribeCheckAcl,
            Type::MessagePublishCheckAcl,
            Type::MessageExpiryCheck,
        ] {
            // Before the ACL, which finds a principal by its client id alone.
            register.add_priority(hook, crate::PRIORITY + 1, Box::new(Hooks(self.clone()))).await;
        }
    }

    async fn authenticated(&self, id: &Id, result: AuthResult) -> AuthResult {
        self.admit(id, result).await
    }
}

struct Hooks(Arc<Auth>);

#[async_trait]
impl Handler for Hooks {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        let (sessions, principals) = (&self.0.sessions, &self.0.sessions.principals);
        match param {
            Parameter::ClientConnected(session) => self.0.connected(&session.id).await,
            // `Sessions::online_clients` reads this.
            Parameter::ClientDisconnected(session, _) => {
                principals
                    .get(&session.id.client_id)
                    .filter(|who| who.tag == login_tag(&session.id))
                    .inspect(|who| who.leave());
            }
            Parameter::SessionTerminated(session, _) => {
                principals.remove(&session.id.client_id, login_tag(&session.id))
            }
            // rmqtt fires this after each packet. The ACL has charged the publish rate.
            Parameter::ClientKeepalive(session, _) => {
                if let Some(pause) = principals.get(&session.id.client_id).and_then(|who| who.meter.take_owed()) {
                    self.0.throttled.inc();
                    tokio::time::sleep(pause).await;
                }
            }
            Parameter::ClientSubscribeCheckAcl(session, _) if !sessions.may_act(&session.id).await => {
                let refusal = SubscribeAclResult::new_failure(SubscribeAckReason::NotAuthorized);
                return (false, Some(HookResult::SubscribeAclResult(refusal)));
            }
            Parameter::MessagePublishCheckAcl(session, _) if !sessions.may_act(&session.id).await => {
                return (false, Some(HookResult::PublishAclResult(PublishAclResult::rejected(true, None))));
            }
            // The only hook that can prevent a delivery.
            Parameter::MessageExpiryCheck(session, ..) if !sessions.may_act(&session.id).await => {
                return (false, Some(HookResult::MessageExpiry));
            }
            _ => {}
        }
        (true, acc)
    }
}
