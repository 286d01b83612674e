//! From CONNECT to CONNACK.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;

use ciqadamq_core::{Admission, USER_PROPERTIES_MAX};
use ciqadamq_gate::{Accepted, Transport};
use ciqadamq_protocol::{Accept, Config, Connect, Event, Violation, code, peek_client_id};
use rmqtt::codec::{v3, v5};
use rmqtt::types::{ConnectAckReason, ConnectInfo, Id, Publish, Reason};

use super::{Client, Flow};
use crate::base::close::Close;
use crate::base::directives::DECODED_PROPERTIES_MAX;
use crate::base::env::{OTHER_LISTENER, TCP_LISTENER};
use crate::base::failure::Failure;
use crate::base::message::validate;
use crate::delivery::subscriptions::Changes;
use crate::front::broker::Broker;
use crate::front::login::attach::Login;
use crate::front::login::authentication::{authenticate, expiry};
use crate::front::login::denial::Denial;
use crate::front::login::pacing::LoginKey;
use crate::front::mqtt::socket::Socket;
use crate::publish::Pipeline;

/// A valid CONNECT.
struct ConnectRequest {
    info: ConnectInfo,
    is_bridge: bool,
    has_assigned_id: bool,
}

/// Authenticates the client and attaches it to its session, or refuses it.
pub(super) async fn run(broker: Arc<Broker>, accepted: Accepted) -> Option<Box<Client>> {
    let Accepted { stream, first_bytes, peer, local, transport, .. } = accepted;
    let listener = broker.env().listener().clone();
    let config = Config {
        max_packet_size: listener.max_packet_size,
        receive_max: listener.max_inflight,
        topic_alias_max: listener.max_topic_aliases,
        user_properties_max: DECODED_PROPERTIES_MAX,
    };
    let mut socket = Socket::new(stream, &first_bytes, config);
    socket.mqtt.set_lenient_v311(broker.settings().is_v311_lenient);
    let identify = |client_id: &str, username: Option<&str>| -> Id {
        let listener = if matches!(transport, Transport::Tcp) { TCP_LISTENER } else { OTHER_LISTENER };
        let username = username.map(|name| broker.owners().admission().map_or(name, |auth| auth.username_of(name)));
        // Copy the strings. Queued messages hold the id, and a slice would keep the whole CONNECT in memory.
        let username = username.map(|name| name.to_string().into());
        Id::new(broker.scx().node.id(), listener, Some(local), Some(peer), client_id.to_string().into(), username)
    };
    let request = read_connect(&mut socket, broker.owners().admission(), identify).await;
    let ConnectRequest { info, is_bridge, has_assigned_id } = match request {
        Ok(request) => request,
        Err(violation) => {
            broker.metrics().violations.inc();
            let id = identify(peek_client_id(&first_bytes).unwrap_or_default(), None);
            return refuse(&broker, socket, &id, Denial::invalid(violation), None).await;
        }
    };
    drop(first_bytes);
    broker.recorder().connecting(&info);
    let id = info.id().clone();
    let chosen_id = (!has_assigned_id).then_some(&id.client_id);
    let login_key = broker.logins().pacing().key((peer.ip(), chosen_id, info.username(), info.password()));
    broker.scx().handshakings.inc();
    let outcome = async {
        let login = authenticate(&broker, info, departure(&mut socket)).await?;
        let expires_at = expiry(&broker, &login).await?;
        check(&broker, &login).await?;
        Ok::<_, Denial>((broker.logins().attach(&login).await?, login, expires_at))
    };
    let outcome = outcome.await;
    broker.scx().handshakings.dec();
    let ((session, attached), login, expires_at) = match outcome {
        Ok(attached) => attached,
        Err(denial) => return refuse(&broker, socket, &id, denial, Some(login_key)).await,
    };
    socket.mqtt.limit_keep_alive(broker.settings().keep_alive_secs_max);
    socket.mqtt.send_topic_aliases(broker.settings().server_topic_aliases);
    broker.scx().connections.inc();
    let mut pipeline = Pipeline::new(attached.barrier);
    pipeline.order.logs_exchanges = session.is_persistent;
    pipeline.lockstep.has_nagle = !listener.nodelay;
    Some(Box::new(Client {
        engine: session.engine.clone(),
        hooks: broker.scx().extends.hook_mgr().hook(session.engine.clone()),
        encoder: Default::default(),
        logged: Default::default(),
        large: None,
        epoch: None,
        pacer: Default::default(),
        oldest_at_ping: None,
        counted_in: None,
        in_flight_max: session.engine.fitter.max_inflight(),
        broker,
        session,
        socket,
        pipeline,
        unconfirmed: Default::default(),
        failure: None,
        timer: None,
        throttled_until: None,
        held: None,
        permit: None,
        takeover_deadline: None,
        expires_at,
        work: 0,
        has_waited: false,
        has_refused_exchange: false,
        has_input: true,
        has_assigned_id,
        is_v5: matches!(*login.info, ConnectInfo::V5(..)),
        is_bridge,
    }))
}

/// Decodes the CONNECT, and gives a client without a Client Identifier a random one. If the client counts as anonymous,
/// its credentials are removed. If its password implies a user name, it gets that name.
async fn read_connect(
    socket: &mut Socket,
    admission: Option<&dyn Admission>,
    identify: impl Fn(&str, Option<&str>) -> Id,
) -> Result<ConnectRequest, Violation> {
    // The gate hands a connection over with its whole first packet.
    let Some(Event::Connect { mut connect, bridge }) = socket.mqtt.poll_event()? else {
        return Err(Violation { code: code::PROTOCOL_ERROR, reason: "CONNECT is incomplete" });
    };
    let client_id = match &mut connect {
        Connect::V3(packet) => &mut packet.client_id,
        Connect::V5(packet) => &mut packet.client_id,
    };
    let has_assigned_id = client_id.is_empty();
    if has_assigned_id {
        *client_id = format!("{:032x}", rand::random::<u128>()).into();
    }
    let (client_id, username, password) = match &mut connect {
        Connect::V3(packet) => (&packet.client_id, &mut packet.username, &mut packet.password),
        Connect::V5(packet) => (&packet.client_id, &mut packet.username, &mut packet.password),
    };
    if let Some(implied) = admission.and_then(|admission| admission.implied_username(password.as_deref()?)) {
        *username = Some(implied.into());
    }
    let anonymous_user = admission.and_then(Admission::anonymous_user);
    if let Some(admission) = admission.filter(|_| anonymous_user.is_some())
        && admission.ignores_credentials(username.as_deref(), password.as_deref()).await
    {
        (*username, *password) = (None, None);
    }
    let id = identify(client_id, username.as_deref().or(anonymous_user.filter(|_| password.is_none())));
    let info = match connect {
        Connect::V3(packet) => ConnectInfo::V3(id, packet),
        Connect::V5(packet) => ConnectInfo::V5(id, packet),
    };
    Ok(ConnectRequest { info, is_bridge: bridge, has_assigned_id })
}

/// Reports a denial, sends the refusing CONNACK if it has one, and closes the socket. Always returns `None`.
async fn refuse(
    broker: &Broker,
    mut socket: Socket,
    id: &Id,
    denial: Denial,
    key: Option<LoginKey>,
) -> Option<Box<Client>> {
    denial.report(broker.env(), id);
    if let Some(key) = key {
        broker.logins().pacing().before_refusal(key).await;
    }
    let code = denial.connack_code(&broker.settings());
    socket.close(code, None).await;
    socket.linger().await;
    None
}

/// Completes if the client disconnects without having sent anything after its CONNECT. Otherwise it never completes.
async fn departure(socket: &mut Socket) {
    if socket.mqtt.has_input() || poll_fn(|cx| socket.poll_read(cx)).await.is_ok() {
        pending().await
    }
}

/// The checks of a CONNECT that apply whichever plugin accepted it.
async fn check(broker: &Broker, login: &Login) -> Result<(), Denial> {
    if let ConnectInfo::V5(_, connect) = &*login.info {
        let will = connect.last_will.as_ref();
        if connect.user_properties.len() + will.map_or(0, |will| will.user_properties.len()) > USER_PROPERTIES_MAX {
            let detail = format!("CONNECT has more than {USER_PROPERTIES_MAX} User Properties");
            return Err(Denial::new(code::QUOTA_EXCEEDED, "too_many_properties", detail));
        }
        if will.is_some_and(|will| will.retain) && !broker.scx().extends.retain().await.enable() {
            let detail = "the Will is retained, but retained messages are disabled";
            return Err(Denial::new(code::RETAIN_NOT_SUPPORTED, "retain_disabled", detail));
        }
    }
    let Some(will) = login.info.last_will() else { return Ok(()) };
    let will = Publish::try_from(will)
        .map_err(|_| Denial::invalid(Violation { code: code::MALFORMED_PACKET, reason: "the Will is malformed" }))?;
    validate(&will, login.caller.may_use_control_characters(&broker.settings())).map_err(|violation| {
        broker.env().report_violation(login.info.id(), &violation);
        Denial::audited(code::NOT_AUTHORIZED)
    })
}

impl Client {
    /// Fires the hooks of a new connection, makes the automatic subscriptions, and sends CONNACK.
    pub(super) async fn accept(&mut self) -> Flow {
        let unavailable = |error: anyhow::Error| {
            let denial = Denial::unavailable(error.to_string());
            denial.report(self.broker.env(), &self.engine.id);
            let code = denial.connack_code(&self.broker.settings());
            Box::new(Close { code, ..*Close::lost(Reason::from(error)) })
        };
        let extends = &self.broker.scx().extends;
        let info = self.engine.connect_info().await.map_err(unavailable)?;
        let session_present = self.engine.session_present().await.map_err(unavailable)?;
        if !session_present {
            self.hooks.session_created().await;
        }
        let success = match self.is_v5 {
            true => ConnectAckReason::V5(v5::ConnectAckReason::Success),
            false => ConnectAckReason::V3(v3::ConnectAckReason::ConnectionAccepted),
        };
        extends.hook_mgr().client_connack(&info, success).await;
        self.hooks.client_connected().await;

        let mut changes = Changes::begin(self.broker.subscriptions(), &self.session)
            .await
            .map_err(|failure| unavailable(failure.into()))?;
        if session_present {
            changes.resume().await.map_err(unavailable)?;
        }
        if extends.auto_subscription().await.enable() {
            let automatic = extends.auto_subscription().await.subscribes(&self.engine.id).await;
            for subscription in automatic.map_err(unavailable)? {
                let is_refused = changes.subscribe(subscription).await.failure();
                // The client would never learn that it lacks this subscription.
                if is_refused && self.session.is_persistent && !self.broker.replica().log.is_durable() {
                    return Err(unavailable(Failure::NotDurable.into()));
                }
            }
        }
        changes.commit().await.map_err(|refusal| unavailable(refusal.into()))?;

        let accept = Accept {
            session_present,
            assigned_client_id: self.has_assigned_id.then(|| self.engine.id.client_id.clone()),
            session_expiry_secs: self.session.expiry_secs,
            retain_available: extends.retain().await.enable(),
            shared_available: extends.shared_subscription().await.is_supported(),
        };
        self.broker.recorder().sent(&self.engine.id, || format!("CONNACK session_present={session_present}"));
        self.socket.mqtt.accept(accept, self.socket.now());
        self.send_epoch();
        poll_fn(|cx| {
            self.socket.flush(cx);
            Poll::Ready(())
        })
        .await;
        if !self.socket.is_writable() {
            self.broker.metrics().lost_before_connack.inc();
        }
        // A drain that began during the login has not seen this connection.
        if self.broker.sessions().is_draining() { Err(Close::shutting_down()) } else { Ok(()) }
    }
}
