//! Sends the responses to a client's packets in their order, each after its commit and its confirmations.

use std::num::NonZeroU16;

use ciqadamq_core::Confirmation;
use ciqadamq_protocol::code;
use ciqadamq_session_state::Reply;
use rmqtt::types::QoS;

use super::{Client, FAN_OUT_DISCOUNT, Flow};
use crate::base::close::Close;
use crate::base::failure::Failure;
use crate::publish::{Entry, Outcome, Staged};
use crate::replica::Commit;

#[derive(Clone, Copy)]
pub(super) enum Response {
    Acknowledge(Ack),
    /// PUBCOMP, and whether the identifier was known.
    Complete(NonZeroU16, bool),
    Pong,
    /// No response, as for a QoS 0 message.
    None,
}

/// A PUBACK or PUBREC.
#[derive(Clone, Copy)]
pub(super) struct Ack {
    pub(super) packet_id: NonZeroU16,
    pub(super) qos: QoS,
    pub(super) code: u8,
    pub(super) reason_string: Option<&'static str>,
}

impl Ack {
    pub(super) fn new(packet_id: NonZeroU16, qos: QoS, code: u8) -> Self {
        Self { packet_id, qos, code, reason_string: None }
    }
}

impl Client {
    /// Sends a response after `commit` and after all earlier responses.
    pub(super) fn respond(&mut self, commit: Option<Commit>, response: Response) {
        match commit {
            Some(commit) => self.pipeline.push(Entry::Commit(commit), response, &self.broker.replica().log),
            None if self.pipeline.is_empty() => self.write_after(response, Vec::new()),
            None => self.pipeline.push(Entry::Done(None), response, &self.broker.replica().log),
        }
    }

    /// Delivers and acknowledges a message after its commit and after all earlier messages.
    pub(super) async fn submit(&mut self, staged: Box<Staged>, ack: Option<Ack>) -> Flow {
        self.work += staged.routed.count / FAN_OUT_DISCOUNT;
        let response = ack.map_or(Response::None, Response::Acknowledge);
        if staged.is_waiting() || !self.pipeline.is_empty() {
            self.pipeline.push(Entry::Message(staged), response, &self.broker.replica().log);
        } else {
            self.complete_message(staged, response).await?;
        }
        Ok(())
    }

    /// The Reason Code of the latest response to a PUBLISH with this identifier that still waits.
    pub(super) fn waiting_code(&self, packet_id: NonZeroU16) -> Option<u8> {
        self.unconfirmed.responses().chain(self.pipeline.responses()).rev().find_map(|response| match response {
            Response::Acknowledge(ack) if ack.packet_id == packet_id => Some(ack.code),
            _ => None,
        })
    }

    /// Waits until the earlier direct messages are queued on all nodes, so that none is overtaken through the log.
    pub(super) async fn complete_direct_messages(&mut self) -> Flow {
        if self.pipeline.has_overtakable_messages() {
            self.drain_pipeline().await?;
        }
        self.broker.publisher().flush_forwarded(&mut self.pipeline.order).await;
        Ok(())
    }

    /// Completes the entries whose commits are done, and sends the responses that other nodes have confirmed.
    pub(super) async fn advance_pipeline(&mut self) -> Flow {
        while let Some((entry, response)) = self.pipeline.pop().await {
            if let Err(close) = self.complete(entry, response).await {
                self.fail(close);
            }
        }
        while let Some(confirmed) = self.unconfirmed.pop().await {
            self.write_confirmed(confirmed);
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Waits until all responses are sent. After a failure, those before it still are.
    pub(super) async fn drain_pipeline(&mut self) -> Flow {
        while self.advance_pipeline().await.is_ok() && self.pipeline.wait().await {}
        while let Some(confirmed) = self.unconfirmed.next().await {
            self.write_confirmed(confirmed);
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn fail(&mut self, close: Box<Close>) {
        self.pipeline.clear();
        self.failure = Some(close);
    }

    async fn complete(&mut self, entry: Entry, response: Response) -> Flow {
        let reply = match entry {
            Entry::Message(staged) => return self.complete_message(staged, response).await,
            // The release of a refused message changes nothing, so it needs no disk.
            Entry::Done(Some(Ok(done))) if self.has_refused_exchange && done.reply == Reply::Existed(false) => None,
            // After a restart without this release, the session would take a later message for a repeat.
            Entry::Done(Some(result)) => Some(result?.durable()?.reply),
            Entry::Done(None) | Entry::Commit(_) => None,
        };
        let response = match response {
            Response::Complete(id, is_known) => Response::Complete(id, is_known || reply == Some(Reply::Existed(true))),
            other => other,
        };
        self.write_after(response, Vec::new());
        Ok(())
    }

    async fn complete_message(&mut self, staged: Box<Staged>, response: Response) -> Flow {
        let (message, takers) = (staged.routed.message.clone(), staged.takers);
        let (outcome, confirmations) = self.broker.publisher().complete(staged, &mut self.pipeline.order).await;
        let ack = if let Response::Acknowledge(ack) = response { Some(ack) } else { None };
        let response = match outcome {
            Outcome::Published(recipients) if takers.are_none(recipients) => {
                ack.map_or(response, |ack| Response::Acknowledge(Ack { code: code::NO_MATCHING_SUBSCRIBERS, ..ack }))
            }
            Outcome::Published(_) | Outcome::Duplicate | Outcome::Unstored(_) => response,
            Outcome::Refused(failure) => Box::pin(self.refuse_unstored(&message, ack, &failure)).await?,
            Outcome::Unknown(failure) => return Err(failure.into()),
        };
        self.write_after(response, confirmations);
        Ok(())
    }

    /// Sends a response after these confirmations, and after the responses that wait for earlier ones.
    #[inline]
    fn write_after(&mut self, response: Response, confirmations: Vec<Confirmation>) {
        if confirmations.is_empty() && self.unconfirmed.is_empty() {
            self.write(response);
        } else if !matches!(response, Response::None) {
            self.unconfirmed.push(response, confirmations);
        }
    }

    fn write_confirmed(&mut self, confirmed: Result<Response, Failure>) {
        match confirmed {
            Ok(response) => self.write(response),
            Err(failure) => self.fail(failure.into()),
        }
    }

    fn write(&mut self, response: Response) {
        let mqtt = &mut self.socket.mqtt;
        match response {
            Response::Acknowledge(Ack { packet_id, qos, code, reason_string }) => {
                self.has_refused_exchange |= qos == QoS::ExactlyOnce && code::is_failure(code);
                self.broker.recorder().sent_ack(&self.engine.id, packet_id, qos, code);
                mqtt.acknowledge_with_reason(packet_id, qos, code, reason_string);
            }
            Response::Complete(packet_id, found) => {
                self.broker.recorder().sent(&self.engine.id, || format!("PUBCOMP id={packet_id}"));
                mqtt.complete(packet_id, found);
            }
            Response::Pong => {
                self.broker.recorder().sent(&self.engine.id, || "PINGRESP".into());
                mqtt.pong();
            }
            Response::None => {}
        }
    }
}
