//! Encodes the model for a cluster version. A detail that the version cannot carry is left out.

use ciqadamq_core::{AllowedEvents, ExchangeName};

use crate::rules::Rules;
use crate::{
    Attach, Audience, Change, Client, Command, Decline, Feature, Flow, FromAmqp, Handle, Identities, KeyedMessage,
    Leave, Management, Nack, Operation, Process, Publication, QueueFlow, Record, Request, RoutedMessage,
    TopologyChange,
};

/// A proposal in a form of version 1, or in a later one.
pub(crate) enum Encoded {
    Command(Command),
    Operation(Operation),
}

impl Nack {
    /// The oldest form that carries all of these.
    pub(crate) fn encode(handle: Handle, nacks: Vec<(u64, Self)>) -> Operation {
        let declined = nacks.iter().map(|&(position, nack)| match nack {
            Self::Discard => Some((position, Decline::Discard)),
            Self::Return => Some((position, Decline::Return)),
            Self::Fail(_) => None,
        });
        match declined.collect() {
            Some(declined) => Operation::Decline(handle, declined),
            None => Operation::Nack(handle, nacks),
        }
    }
}

impl From<Command> for Encoded {
    fn from(command: Command) -> Self {
        Self::Command(command)
    }
}

impl From<Operation> for Encoded {
    fn from(operation: Operation) -> Self {
        Self::Operation(operation)
    }
}

impl Encoded {
    pub(crate) fn into_change(self, process: Process, sequence: u64, identities: Identities) -> Change {
        match self {
            Self::Command(command) => Change::Record(Record::Proposal { process, sequence, command }, identities),
            Self::Operation(operation) => Change::Operation { process, sequence, identities, operation },
        }
    }
}

pub(crate) fn encode_connect(version: u16, attach: Box<Attach>, mut client: Client) -> Encoded {
    let rules = Rules::of(version);
    match client.token.take() {
        Some(token) if rules.proposes_tokens => Operation::ConnectWithToken(attach, client, token).into(),
        _ if rules.proposes_roles => Operation::Connect(attach, client).into(),
        _ if rules.proposes_receive_max => Operation::Attach(attach, client.receive_max).into(),
        _ => Command::Attach(attach).into(),
    }
}

impl Publication {
    /// The first cluster version that can take this message to all its recipients.
    pub fn version(&self) -> u16 {
        let has_addressee = matches!(self.message.audience, Audience::Direct(..));
        match self.from_amqp.as_ref().map(|from| &from.routing.address.exchange) {
            _ if self.is_relayed => Feature::LagReports.first_version(),
            _ if self.idempotency.is_some() => Feature::IdempotencyKeys.first_version(),
            _ if !self.users.is_empty() => Feature::UserLists.first_version(),
            None => 1,
            Some(ExchangeName::Default) if !has_addressee => Feature::Operations.first_version(),
            Some(ExchangeName::Mqtt) => Feature::Operations.first_version(),
            Some(_) => Feature::Exchanges.first_version(),
        }
    }

    /// A plain message keeps the form of version 1, which is the shortest.
    pub(crate) fn encode(mut self, version: u16, handle: Option<Handle>) -> Encoded {
        let events = std::mem::take(&mut self.events);
        let is_relayed = std::mem::take(&mut self.is_relayed);
        // A user's message has no idempotency key, and one that reaches a clean session does not skip sessions.
        let reaches_clean_backend =
            std::mem::take(&mut self.reaches_clean_backend) && Rules::of(version).has_input_queues;
        if is_relayed || reaches_clean_backend {
            let details = Box::new((self, events, is_relayed, reaches_clean_backend));
            return Operation::PublishWithCleanSubscribers(handle, details).into();
        }
        if events != AllowedEvents::ALL && Feature::Purposes.is_in(version) {
            let idempotency = self.idempotency.take();
            let skips_sessions = std::mem::take(&mut self.skips_sessions);
            return Operation::PublishWithEvents(handle, Box::new((self, idempotency, skips_sessions, events))).into();
        }
        if let Some(idempotency) = self.idempotency {
            let skips_sessions = self.skips_sessions;
            let publication = Self { idempotency: None, skips_sessions: false, ..self };
            return Operation::PublishOnce(handle, Box::new((publication, idempotency, skips_sessions))).into();
        }
        let is_refusable =
            !self.has_direct_recipients && !self.skips_sessions && Feature::RefusalBySoleQueue.is_in(version);
        if is_refusable || !self.users.is_empty() {
            return Operation::Publish(handle, Box::new(Self { skips_sessions: false, ..self })).into();
        }
        let Self { message, inbound, from_amqp, skips_sessions, .. } = self;
        let Some(handle) = handle else { return Command::Publish(Box::new(message)).into() };
        let Some(FromAmqp { routing, expiry_millis, priority }) = from_amqp else {
            return Command::Session(handle, Request::Publish(Box::new(message), inbound)).into();
        };
        let reaches_sessions = !skips_sessions;
        if !Feature::Exchanges.is_in(version) {
            let is_direct = routing.address.exchange == ExchangeName::Default;
            let keyed = KeyedMessage { message, reaches_sessions, key: routing.address.key, is_direct, expiry_millis };
            return Operation::PublishKeyed(handle, Box::new(keyed)).into();
        }
        let routed = Box::new(RoutedMessage { message, reaches_sessions, routing, expiry_millis });
        if priority > 0 && Feature::Priorities.is_in(version) {
            Operation::PublishWithPriority(handle, routed, priority).into()
        } else {
            Operation::PublishRouted(handle, routed).into()
        }
    }
}

impl Management {
    /// The operation that carries as much of this change as a cluster version can. Without an author and a retired creator,
    /// it is the same in all versions.
    pub fn encode(self, version: u16) -> Operation {
        if Feature::Management.is_in(version) && (self.author.is_some() || self.retired_creator.is_some()) {
            return Operation::Manage(Box::new(self));
        }
        match (self.change, self.author.filter(|_| Feature::Creators.is_in(version))) {
            (TopologyChange::Queue(command), Some(author)) => Operation::QueueFor(Box::new(command), author.username),
            (TopologyChange::Queue(command), None) => Operation::Queue(Box::new(command)),
            (TopologyChange::Exchange(command), _) => Operation::Exchange(Box::new(command)),
        }
    }
}

impl Leave {
    /// The earliest form that carries it. The node has set only the fields that the version in force has.
    pub(crate) fn encode(self, handle: Handle) -> Encoded {
        if self.is_excused {
            Operation::LeaveExcused(handle, Self { is_excused: false, ..self }).into()
        } else if self.idle_millis > 0 {
            Operation::Leave(handle, self).into()
        } else if self.has_successor {
            Operation::Yield(handle, self.detach, self.unsent).into()
        } else {
            Command::Session(handle, Request::Detach(self.detach, self.unsent)).into()
        }
    }
}

impl QueueFlow {
    /// Like [`Leave::encode`].
    pub(crate) fn encode(self: Box<Self>, handle: Handle) -> Operation {
        if self.given_up.is_empty() && self.ranks.is_empty() {
            Operation::Flow(handle, Box::new(self.basic))
        } else {
            Operation::QueueFlow(handle, self)
        }
    }
}

impl Change {
    pub(crate) fn set_sequence(&mut self, new: u64) {
        if let Self::Record(Record::Proposal { sequence, .. }, _) | Self::Operation { sequence, .. } = self {
            *sequence = new;
        }
    }

    /// Withdraws what a proposal says about window positions.
    pub(crate) fn forget_positions(&mut self) {
        match self {
            Self::Record(Record::Proposal { command, .. }, _) => match command {
                Command::Session(_, Request::Acknowledge(_) | Request::Bind(_)) => *command = Command::Beat,
                Command::Session(_, Request::Detach(_, unsent)) => *unsent = u64::MAX,
                _ => {}
            },
            Self::Operation { operation, .. } => match operation {
                Operation::Yield(_, _, unsent) | Operation::Leave(_, Leave { unsent, .. }) => *unsent = u64::MAX,
                Operation::LeaveExcused(_, leave) => leave.unsent = u64::MAX,
                Operation::Flow(_, flow) => **flow = Flow::default(),
                Operation::QueueFlow(_, flow) => **flow = QueueFlow::default(),
                Operation::Decline(_, declined) => declined.clear(),
                Operation::Nack(_, declined) => declined.clear(),
                Operation::Attach(..) | Operation::Connect(..) | Operation::ConnectWithToken(..) => {}
                Operation::Publish(..) | Operation::PublishKeyed(..) | Operation::PublishRouted(..) => {}
                Operation::PublishWithPriority(..) | Operation::Delay(_) | Operation::PublishDelayed(..) => {}
                Operation::Queue(_) | Operation::QueueFor(..) | Operation::Exchange(_) | Operation::Manage(_) => {}
                Operation::Purge(_) | Operation::ReportLoss(..) | Operation::Suspend(..) => {}
                Operation::Disconnect(_) | Operation::TrustPacketIds(_) => {}
                Operation::PurgeGroup(_) | Operation::ChangeGroup(..) | Operation::ChangeUserid(..) => {}
                Operation::ForgetPresence(_) | Operation::Resolve(..) | Operation::SetPolicy(..) => {}
                Operation::RenewEpochs | Operation::ReportLag(_) | Operation::PublishWithCleanSubscribers(..) => {}
                Operation::PublishOnce(..) | Operation::PublishWithEvents(..) | Operation::Restore(_) => {}
            },
            _ => {}
        }
    }
}
