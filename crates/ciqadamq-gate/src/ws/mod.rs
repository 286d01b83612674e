//! WebSocket, as far as MQTT needs it (RFC 6455): the upgrade, and frames as a stream.

mod forwarded;
mod frame;
mod socket;
mod upgrade;

pub(crate) use frame::End;
pub(crate) use socket::WebSocket;
pub(crate) use upgrade::upgrade;

/// Close codes the gate sends.
pub(crate) mod code {
    /// The server ended the connection.
    pub(crate) const NORMAL: u16 = 1000;
    /// The gate is going away.
    pub(crate) const AWAY: u16 = 1001;
    /// The client broke WebSocket or sent something that is not MQTT.
    pub(crate) const PROTOCOL: u16 = 1002;
    /// A text frame.
    pub(crate) const UNSUPPORTED: u16 = 1003;
    /// The client took too long, or has too many connections.
    pub(crate) const POLICY: u16 = 1008;
    /// A packet over the limit.
    pub(crate) const TOO_BIG: u16 = 1009;
}
