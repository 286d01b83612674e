//! A backend that fills the node's memory with large messages.

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::{Client, Outcome, WAIT, eventually_within};

use super::{clean, connect};

/// If the backend outruns the shedding, the memory alarm pauses it with a message in its buffers, and the node may
/// disconnect it for that upload. Like a real backend, it then reconnects and sends what is not acknowledged.
pub struct Backend<'a> {
    node: &'a Native,
    client: Client,
}

impl<'a> Backend<'a> {
    pub fn connect(node: &'a Native) -> Self {
        Self { node, client: connect(node, &clean(node, "backend")) }
    }

    /// Sends QoS 1 messages in one burst, and waits for their acknowledgements.
    pub fn publish(&mut self, mut unacknowledged: &[Publish]) {
        eventually_within(4 * WAIT, "the node takes the backend's messages", || {
            let ids: Vec<_> = unacknowledged.iter().map(|message| self.client.send_publish(message)).collect();
            for id in ids {
                match self.client.finish_publish(1, id) {
                    Outcome::Acked(..0x80) => unacknowledged = &unacknowledged[1..],
                    // A reset can overtake the DISCONNECT.
                    Outcome::Closed(Some(QUOTA_EXCEEDED) | None) => {
                        println!("the node has disconnected the backend");
                        *self = Self::connect(self.node);
                        return None;
                    }
                    other => panic!("message {id}: {other:?}"),
                }
            }
            Some(())
        });
    }
}
