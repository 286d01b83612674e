//! Responses that wait for the log.
//!
//! The connection keeps reading while earlier packets wait, so they share commits. Their effects and responses follow in
//! the order of the packets (MQTT 5.0 §4.6).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::num::NonZeroU16;
use std::task::{Context, Poll, ready};

use ciqadamq_session_state::{Refusal, Reply};
use rmqtt::types::QoS;
use tokio::time::{Instant, timeout_at};

use super::{Client, FAN_OUT_DISCOUNT, Flow};
use crate::delivery::routing::Routed;
use crate::replica::failure::{COMMIT_WAIT, Failure};
use crate::replica::{Commit, Committed};
use crate::sessions::close::Close;

/// Reading pauses at either limit.
const ENTRIES_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy)]
pub(super) enum Response {
    Acknowledge(Ack),
    /// PUBCOMP, and whether the identifier was known.
    Complete(NonZeroU16, bool),
    Pong,
    /// A QoS 0 message.
    None,
}

/// A PUBACK or PUBREC.
#[derive(Clone, Copy)]
pub(super) struct Ack {
    pub(super) packet_id: NonZeroU16,
    pub(super) qos: QoS,
    pub(super) code: u8,
}

#[derive(Default)]
pub(super) struct Pipeline {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// QoS 1 and 2 messages that wait for their commit.
    uncommitted: usize,
    /// The messages that [`Routed::can_be_overtaken`].
    overtakable: usize,
    /// Once an entry has failed, no later one is delivered or acknowledged. The client sends them all again, in order.
    failure: Option<Box<Close>>,
}

struct Entry {
    commit: Option<Commit>,
    outcome: Option<Result<Committed, Failure>>,
    deadline: Instant,
    /// A message to hand to its direct recipients before the response is sent.
    routed: Option<Routed>,
    response: Response,
}

impl Entry {
    fn size(&self) -> usize {
        self.routed.as_ref().map_or(0, Routed::weight)
    }

    fn is_logged_message(&self) -> bool {
        self.commit.is_some() && matches!(self.response, Response::Acknowledge(_))
    }
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX || self.bytes >= BYTES_MAX
    }

    pub(super) fn has_uncommitted_messages(&self) -> bool {
        self.uncommitted > 0
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.entries.front().filter(|entry| entry.commit.is_some()).map(|entry| entry.deadline)
    }

    pub(super) fn time_out(&mut self) {
        if let Some(entry) = self.entries.front_mut() {
            entry.outcome.get_or_insert(Err(Failure::TimedOut));
        }
    }

    /// Ready when the first entry has its outcome.
    pub(super) fn poll_front(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(entry) = self.entries.front_mut() else { return Poll::Pending };
        if let (Some(commit), None) = (&mut entry.commit, &entry.outcome) {
            entry.outcome = Some(ready!(commit.poll_done(cx)));
        }
        Poll::Ready(())
    }

    /// The Reason Code of the latest response to a PUBLISH with this identifier that still waits.
    pub(super) fn waiting_code(&self, packet_id: NonZeroU16) -> Option<u8> {
        self.entries.iter().rev().find_map(|entry| match entry.response {
            Response::Acknowledge(ack) if ack.packet_id == packet_id => Some(ack.code),
            _ => None,
        })
    }

    fn push(&mut self, commit: Option<Commit>, routed: Option<Routed>, response: Response) {
        let entry = Entry { commit, outcome: None, deadline: Instant::now() + COMMIT_WAIT, routed, response };
        self.bytes += entry.size();
        self.uncommitted += usize::from(entry.is_logged_message());
        self.overtakable += usize::from(entry.routed.as_ref().is_some_and(Routed::can_be_overtaken));
        self.entries.push_back(entry);
    }

    /// The first entry, if it has its outcome.
    fn pop(&mut self, cx: &mut Context<'_>) -> Option<Entry> {
        let entry = self.poll_front(cx).is_ready().then(|| self.entries.pop_front())??;
        self.bytes -= entry.size();
        self.uncommitted -= usize::from(entry.is_logged_message());
        self.overtakable -= usize::from(entry.routed.as_ref().is_some_and(Routed::can_be_overtaken));
        if self.entries.is_empty() {
            self.entries = VecDeque::new();
        }
        Some(entry)
    }
}

impl Client {
    /// Sends a response after `commit` and after all earlier responses.
    pub(super) fn respond(&mut self, commit: Option<Commit>, response: Response) {
        if commit.is_some() || !self.pipeline.is_empty() {
            return self.pipeline.push(commit, None, response);
        }
        self.write(response);
    }

    /// Delivers and acknowledges a message after `commit` and after all earlier messages.
    pub(super) async fn submit(&mut self, commit: Option<Commit>, routed: Routed, ack: Option<Ack>) {
        self.work += routed.count / FAN_OUT_DISCOUNT;
        let response = ack.map_or(Response::None, Response::Acknowledge);
        if commit.is_some() || !self.pipeline.is_empty() {
            return self.pipeline.push(commit, Some(routed), response);
        }
        self.deliver(routed).await;
        self.write(response);
    }

    /// Waits until the earlier direct messages are queued on all nodes, so that none is overtaken through the log.
    pub(super) async fn complete_direct_messages(&mut self) -> Flow {
        if self.pipeline.overtakable > 0 {
            self.drain_pipeline().await?;
        }
        if std::mem::take(&mut self.has_forwarded) {
            self.broker.dispatcher().flush_forwarded().await;
        }
        Ok(())
    }

    async fn deliver(&mut self, routed: Routed) {
        self.has_forwarded |= routed.is_for_other_nodes();
        self.broker.dispatcher().deliver(routed, self.barrier).await;
    }

    /// Completes the entries whose commits are done.
    pub(super) async fn advance_pipeline(&mut self) -> Flow {
        while let Some(entry) = poll_fn(|cx| Poll::Ready(self.pipeline.pop(cx))).await {
            match self.complete(entry).await {
                Ok(response) => self.write(response),
                Err(close) => self.pipeline = Pipeline { failure: Some(close), ..Pipeline::default() },
            }
        }
        self.pipeline.failure.clone().map_or(Ok(()), Err)
    }

    /// Waits until the pipeline is empty.
    pub(super) async fn drain_pipeline(&mut self) -> Flow {
        loop {
            self.advance_pipeline().await?;
            let Some(deadline) = self.pipeline.deadline() else { return Ok(()) };
            if timeout_at(deadline, poll_fn(|cx| self.pipeline.poll_front(cx))).await.is_err() {
                self.pipeline.time_out();
            }
        }
    }

    async fn complete(&mut self, Entry { outcome, routed, response, .. }: Entry) -> Flow<Response> {
        let Some(mut routed) = routed else {
            return Ok(match (response, outcome.transpose()?) {
                (Response::Complete(id, is_known), Some(done)) => {
                    Response::Complete(id, is_known || done.reply == Reply::Existed(true))
                }
                _ => response,
            });
        };
        let ack = if let Response::Acknowledge(ack) = response { Some(ack) } else { None };
        match outcome.map(|outcome| outcome?.durable()) {
            None => {}
            Some(Ok(committed)) if committed.reply == Reply::Duplicate => return Ok(response),
            Some(Ok(committed)) => {
                self.barrier = committed.index;
                self.broker.dispatcher().complete_retained(&mut routed, committed).await?;
            }
            Some(Err(failure @ Failure::Refused(Refusal::Stale))) => return Err(failure.into()),
            Some(Err(failure)) if ack.is_none() && !routed.is_retained => {
                self.broker.env().report_unstored(&routed.message, &failure)
            }
            Some(Err(failure @ Failure::Refused(Refusal::StoreFull | Refusal::TooManyRetained))) => {
                return self.refuse_unstored(&routed.message, ack, &failure).await;
            }
            // The message may be in the log, so the client must get no verdict.
            Some(Err(failure)) => {
                self.broker.env().report_unstored(&routed.message, &failure);
                return Err(failure.into());
            }
        }
        self.deliver(routed).await;
        Ok(response)
    }

    fn write(&mut self, response: Response) {
        let mqtt = &mut self.socket.mqtt;
        match response {
            Response::Acknowledge(Ack { packet_id, qos, code }) => {
                self.broker.recorder().sent_ack(&self.engine.id, packet_id, qos, code);
                mqtt.acknowledge(packet_id, qos, code);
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
