//! Responses that wait for the disk.
//!
//! The connection keeps reading while earlier packets wait, so they share commits. Their effects and responses follow in
//! the order of the packets (MQTT 5.0 §4.6).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::num::NonZeroU16;
use std::task::{Context, Poll, ready};

use ciqadamq_protocol::code;
use ciqadamq_session_store::{Commit, Refusal};
use rmqtt::types::{QoS, Reason};
use tokio::time::{Instant, timeout_at};

use super::{Client, FAN_OUT_DISCOUNT, Flow};
use crate::routing::Routed;
use crate::session::Close;
use crate::storage::{COMMIT_WAIT, timed_out};

/// Reading pauses at either limit.
const ENTRIES_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy)]
pub(super) enum Response {
    Acknowledge(Ack),
    /// PUBREL
    Release(NonZeroU16),
    /// PUBCOMP, and whether the identifier was known.
    Complete(NonZeroU16, bool),
    Pong,
    /// A QoS 0 message, or a commit that only holds back the entries behind it.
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
    /// Once a commit has failed, no later entry takes effect. The client sends them all again, in order.
    failure: Option<Refusal>,
}

struct Entry {
    commit: Option<Commit>,
    deadline: Instant,
    /// A message to queue for its recipients before the response is sent.
    routed: Option<Routed>,
    response: Response,
}

impl Entry {
    fn size(&self) -> usize {
        self.routed.as_ref().map_or(0, |routed| routed.message.size() + size_of_val(routed.targets.as_slice()))
    }
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX || self.bytes >= BYTES_MAX
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.entries.front().filter(|entry| entry.commit.is_some()).map(|entry| entry.deadline)
    }

    pub(super) fn time_out(&mut self) {
        self.failure = Some(timed_out());
    }

    /// Ready when the first entry has its outcome.
    pub(super) fn poll_front(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(entry) = self.entries.front_mut() else { return Poll::Pending };
        if let Some(commit) = entry.commit.as_mut().filter(|_| self.failure.is_none()) {
            self.failure = ready!(commit.poll_done(cx)).err();
            entry.commit = None;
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
        let entry = Entry { commit, deadline: Instant::now() + COMMIT_WAIT, routed, response };
        self.bytes += entry.size();
        self.entries.push_back(entry);
    }

    /// The first entry, if it has its outcome.
    fn pop(&mut self, cx: &mut Context<'_>) -> Option<Entry> {
        let entry = self.poll_front(cx).is_ready().then(|| self.entries.pop_front())??;
        self.bytes -= entry.size();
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
        self.work += routed.targets.len() / FAN_OUT_DISCOUNT;
        let response = ack.map_or(Response::None, Response::Acknowledge);
        if commit.is_some() || !self.pipeline.is_empty() {
            return self.pipeline.push(commit, Some(routed), response);
        }
        self.broker.deliver(routed).await;
        self.write(response);
    }

    /// Completes the entries whose commits are done.
    pub(super) async fn advance_pipeline(&mut self) -> Flow {
        while let Some(Entry { routed, response, .. }) = poll_fn(|cx| Poll::Ready(self.pipeline.pop(cx))).await {
            match (routed, &self.pipeline.failure) {
                (routed, None) => {
                    if let Some(routed) = routed {
                        self.broker.deliver(routed).await;
                    }
                    self.write(response);
                }
                (Some(mut routed), Some(refusal)) => {
                    self.broker.report_unstored(&routed.message, refusal);
                    routed.unstore();
                    if let Response::Acknowledge(Ack { packet_id, qos: QoS::ExactlyOnce, .. }) = response {
                        // Nothing was acknowledged, so there is nothing to wait for.
                        drop(self.release_inbound(packet_id));
                    }
                }
                (None, Some(_)) => {}
            }
        }
        self.pipeline.failure.as_ref().map_or(Ok(()), |refusal| Err(storage_failure(refusal)))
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

    fn write(&mut self, response: Response) {
        let mqtt = &mut self.socket.mqtt;
        match response {
            Response::Acknowledge(Ack { packet_id, qos, code }) => mqtt.acknowledge(packet_id, qos, code),
            Response::Release(packet_id) => mqtt.release(packet_id),
            Response::Complete(packet_id, found) => mqtt.complete(packet_id, found),
            Response::Pong => mqtt.pong(),
            Response::None => {}
        }
    }
}

pub(super) fn refusal_code(refusal: &Refusal) -> u8 {
    match refusal {
        Refusal::Full(_) | Refusal::DiskFull(_) => code::QUOTA_EXCEEDED,
        Refusal::Broken(_) | Refusal::Closed => code::UNSPECIFIED_ERROR,
    }
}

pub(super) fn storage_failure(refusal: &Refusal) -> Box<Close> {
    Close::new(refusal_code(refusal), Reason::from(refusal.to_string()))
}
