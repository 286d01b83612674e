//! The cause and the remedy of each way in which a device gets stuck.

use ciqadamq_core::StuckDevice;

use crate::base::recorder::{Streak, Trouble};

const ACKNOWLEDGE: &str = "Make the app acknowledge a message that it cannot handle. Until then, `ciqadamq sessions \
                           kick` frees the device, but deletes its session with all its messages.";
const DROP_ALIASES: &str = "Set mqtt.max_topic_aliases = 0 and restart the nodes, because Paho Java resends a message \
                            with the alias of an earlier connection. The app must discard such a message that it has \
                            already stored.";
const OBEY_ALIAS_MAXIMUM: &str = "Make the app keep to the Topic Alias Maximum in CONNACK, and discard a message that it \
                                  has stored with an alias. To allow aliases, raise mqtt.max_topic_aliases and \
                                  restart the nodes.";
const CORRECT_APP: &str = "Correct the app or its MQTT library, and make it discard the packet that it keeps sending.";
const SEND_LESS: &str = "Make the app discard that message, and check the size before it sends one. To allow more, \
                         raise mqtt.max_packet_size and restart the nodes.";
const USE_OWN_ID: &str = "Give each device, tab and process its own client id, and let the app open one connection.";

pub(super) fn describe(Streak { device, trouble, count, since, last_at }: Streak) -> StuckDevice {
    let (kind, cause, remedy) = match trouble {
        Trouble::Unacknowledged(_) => {
            let cause = "The app is running, but never acknowledges its oldest message.";
            ("unacknowledged", cause.into(), ACKNOWLEDGE)
        }
        Trouble::ProtocolError(reason) => {
            let cause = format!("The broker has disconnected it {count} times for one protocol error: {reason}.");
            let remedy = match &*reason {
                "topic alias is not set" => DROP_ALIASES,
                "topic alias exceeds the maximum" => OBEY_ALIAS_MAXIMUM,
                _ => CORRECT_APP,
            };
            ("protocol_error", cause, remedy)
        }
        Trouble::PacketTooLarge => {
            let cause = format!("The broker has disconnected it {count} times for a packet that is too large.");
            ("packet_too_large", cause, SEND_LESS)
        }
        Trouble::Displaced => {
            let cause = format!("Connections with this client id have displaced each other {count} times.");
            ("client_id_conflict", cause, USE_OWN_ID)
        }
    };
    StuckDevice {
        client_id: device.client_id.into(),
        username: device.username.into(),
        userid: device.userid.map(Into::into),
        kind: kind.into(),
        cause,
        remedy: remedy.into(),
        since,
        last_at,
    }
}
