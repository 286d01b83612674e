//! The methods of the class `exchange`.

use amq_protocol::protocol::AMQPClass;
use amq_protocol::protocol::exchange::{self, AMQPMethod};
use amq_protocol::types::{FieldTable, ShortString};
use ciqadamq_core::{
    ALTERNATE_EXCHANGE, Binding, ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings, QUEUE_NAME_BYTES_MAX,
    QueueArgument, QueueError,
};

use super::frames::MethodId;
use super::requests::refuse_device_name;
use super::{Code, Connection, Event, Exception, tables};

/// A client's request about an exchange.
pub(crate) struct ExchangeCall {
    pub(crate) name: ExchangeName,
    /// `None` only asks whether the exchange exists.
    pub(crate) request: Option<ExchangeRequest>,
    channel: u16,
    method: MethodId,
    /// `None` with `no-wait`.
    response: Option<AMQPMethod>,
}

impl Connection {
    /// Takes the result of an [`Event::Exchange`].
    pub(crate) fn complete_exchange(&mut self, call: ExchangeCall, result: Result<(), QueueError>) {
        let is_removal = matches!(call.request, Some(ExchangeRequest::Delete { .. } | ExchangeRequest::Unbind(_)));
        match result {
            _ if !self.is_running() => return,
            Ok(()) => {}
            Err(QueueError::NoExchange(_)) if is_removal => {}
            Err(error) => {
                let exception = Exception::of(&error, &format!("exchange '{}'", call.name.as_str()));
                return self.raise(call.channel, call.method, exception);
            }
        }
        if let Some(response) = call.response {
            self.output.method(call.channel, AMQPClass::Exchange(response));
        }
    }
}

pub(super) fn call(channel: u16, id: MethodId, method: AMQPMethod) -> Result<Event, Exception> {
    let (name, request, response, nowait) = match method {
        AMQPMethod::Declare(declare) => {
            let request = if declare.passive { None } else { Some(ExchangeRequest::Declare(settings(&declare)?)) };
            (declare.exchange, request, AMQPMethod::DeclareOk(exchange::DeclareOk {}), declare.nowait)
        }
        AMQPMethod::Delete(exchange::Delete { exchange, if_unused, nowait }) => {
            (exchange, Some(ExchangeRequest::Delete { if_unused }), AMQPMethod::DeleteOk(exchange::DeleteOk {}), nowait)
        }
        AMQPMethod::Bind(bind) => {
            let request = ExchangeRequest::Bind(binding(&bind.source, bind.routing_key.as_str(), &bind.arguments));
            (bind.destination, Some(request), AMQPMethod::BindOk(exchange::BindOk {}), bind.nowait)
        }
        AMQPMethod::Unbind(bind) => {
            let request = ExchangeRequest::Unbind(binding(&bind.source, bind.routing_key.as_str(), &bind.arguments));
            (bind.destination, Some(request), AMQPMethod::UnbindOk(exchange::UnbindOk {}), bind.nowait)
        }
        _ => return Err(Code::CommandInvalid.with("only a server sends this method")),
    };
    let name = ExchangeName::new(name.as_str());
    let response = (!nowait).then_some(response);
    Ok(Event::Exchange(Box::new(ExchangeCall { name, request, channel, method: id, response })))
}

pub(super) fn binding(source: &ShortString, key: &str, arguments: &FieldTable) -> Binding {
    let arguments = tables::binding_arguments(arguments);
    Binding { source: ExchangeName::new(source.as_str()), key: key.into(), arguments }
}

fn settings(declare: &exchange::Declare) -> Result<ExchangeSettings, Exception> {
    refuse_device_name("exchange", declare.exchange.as_str())?;
    let refuse = |error: QueueError| Exception::of(&error, &format!("exchange '{}'", declare.exchange));
    // An unknown type closes only the channel, as in a RabbitMQ without that type's plugin, so that a client can test
    // whether a type exists.
    let kind =
        ExchangeKind::named(declare.kind.as_str()).map_err(|error| refuse(QueueError::Invalid(error.to_string())))?;
    let mut settings = ExchangeSettings::new(kind);
    settings.is_durable = declare.durable;
    settings.is_auto_delete = declare.auto_delete;
    settings.is_internal = declare.internal;
    settings.alternate = match declare.arguments.inner().get(ALTERNATE_EXCHANGE).map(tables::argument) {
        None => None,
        Some(QueueArgument::Text(name)) if name.len() <= QUEUE_NAME_BYTES_MAX => Some(ExchangeName::new(name)),
        Some(_) => {
            return Err(refuse(QueueError::Invalid(format!("the argument '{ALTERNATE_EXCHANGE}' must be a name"))));
        }
    };
    Ok(settings)
}
