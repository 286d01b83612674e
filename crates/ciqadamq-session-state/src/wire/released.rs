//! The released methods that propose one fixed form. [`Node::connect`] and [`Node::propose_message`] replace them.

use std::num::NonZeroU16;

use crate::{
    Attach, Command, ConnectionId, KeyedMessage, Node, Operation, ProposeError, Publication, RoutedMessage,
    SessionIdentity,
};

impl Node {
    /// Asks for a session. `Accepted`, `Refused` or `Close` follows, unless the driver detaches first.
    pub fn attach(&mut self, attach: Attach) -> Result<ConnectionId, ProposeError> {
        self.attach_checked(attach, None)
    }

    /// Like [`Self::attach`], with the identity of the session that [`Attach::claim`] was decided against.
    pub fn attach_checked(
        &mut self,
        attach: Attach,
        holder: Option<SessionIdentity>,
    ) -> Result<ConnectionId, ProposeError> {
        self.attach_limited(attach, holder, None)
    }

    /// Like [`Self::attach_checked`], with the client's Receive Maximum. Pass one only once version 3 is in force.
    pub fn attach_limited(
        &mut self,
        attach: Attach,
        holder: Option<SessionIdentity>,
        receive_max: Option<NonZeroU16>,
    ) -> Result<ConnectionId, ProposeError> {
        match receive_max {
            Some(max) => self.attach_with(attach, holder, |attach| Operation::Attach(attach, max).into()),
            None => self.attach_with(attach, holder, |attach| Command::Attach(attach).into()),
        }
    }

    /// Proposes a connection's message, and returns its sequence number. Needs version 3.
    pub fn publish_keyed(&mut self, id: ConnectionId, message: KeyedMessage) -> Result<u64, ProposeError> {
        self.operate(id, None, |handle| Operation::PublishKeyed(handle, Box::new(message)))
    }

    /// Like [`Self::publish_keyed`], but through any exchange, with the identity of the message's
    /// [`crate::Audience::Direct`]. Needs version 4.
    pub fn publish_routed(
        &mut self,
        id: ConnectionId,
        message: RoutedMessage,
        addressee: Option<SessionIdentity>,
    ) -> Result<u64, ProposeError> {
        self.operate(id, addressee, |handle| Operation::PublishRouted(handle, Box::new(message)))
    }

    /// [`Self::publish_routed`] for a message with a priority. Needs version 5.
    pub fn publish_with_priority(
        &mut self,
        id: ConnectionId,
        message: RoutedMessage,
        addressee: Option<SessionIdentity>,
        priority: u8,
    ) -> Result<u64, ProposeError> {
        self.operate(id, addressee, |handle| Operation::PublishWithPriority(handle, Box::new(message), priority))
    }

    /// Proposes a connection's message with a list of users or other details. Needs version 6.
    pub fn publish(
        &mut self,
        id: ConnectionId,
        publication: Publication,
        addressee: Option<SessionIdentity>,
    ) -> Result<u64, ProposeError> {
        self.operate(id, addressee, |handle| Operation::Publish(Some(handle), Box::new(publication)))
    }
}
