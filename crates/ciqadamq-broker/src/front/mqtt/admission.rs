//! Decides when a PUBLISH may go on, and how far the connection is read while one waits.
//!
//! A packet takes its permit of the memory pool only when it is complete. Slow phones would otherwise hold the pool for
//! their whole upload. The shedding limits the incomplete packets instead.

use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_memory_pool::{Claim, UNCOUNTED_UPLOAD_BYTES};
use ciqadamq_protocol::Event;
use rmqtt::types::CodecPublish;
use tokio::time::Instant;

use super::held::{Held, Wait};
use super::{Client, Flow};
use crate::base::close::Close;
use crate::base::message::{clears_retained, size_of_publish};

impl Client {
    /// The next packet that need not wait. The permit of a PUBLISH is then in `self.permit`, if it needs one.
    #[inline]
    pub(super) fn next_packet(&mut self) -> Flow<Option<Event>> {
        if self.held.is_none() {
            let Some(event) = self.decode_packet()? else { return Ok(None) };
            if let Some(event) = self.admit(event, None) {
                return Ok(Some(event));
            }
        }
        self.next_packet_beside_held()
    }

    /// Ends the connection, but only after the packets that wait.
    pub(super) fn end_input(&mut self, close: Box<Close>) -> Flow {
        let Some(held) = &mut self.held else { return Err(close) };
        held.end = Some(close);
        Ok(())
    }

    #[inline]
    pub(super) fn may_read(&self) -> bool {
        self.may_handle() && self.held.as_ref().is_none_or(|held| held.has_room()) && !self.is_stopped_for_memory()
    }

    #[inline]
    pub(super) fn has_due_packet(&self) -> bool {
        self.held.as_deref().is_some_and(|held| self.may_release(held))
    }

    /// A costly message also waits for the commits of the connection's earlier ones. Its turns would otherwise go on while
    /// the log is slow, and pile up work ahead of everybody's messages.
    pub(super) fn may_take_turn(&self) -> bool {
        self.pipeline.is_empty() && self.may_handle()
    }

    /// Whether reading must stop until there is memory again. The task is then woken.
    #[inline]
    pub(super) fn is_stopped_for_memory(&self) -> bool {
        let has_upload = self.socket.mqtt.input_bytes() >= UNCOUNTED_UPLOAD_BYTES;
        match self.held.as_deref().filter(|held| held.awaits_memory()) {
            Some(held) => has_upload || !self.may_hold_more(held),
            None => has_upload && self.broker.env().alarm().uploads.holds(&self.session.mailbox),
        }
    }

    /// Like [`Self::next_packet`], while packets are held. Most connections never get here.
    #[cold]
    fn next_packet_beside_held(&mut self) -> Flow<Option<Event>> {
        loop {
            if let Some(end) = self.held.take_if(|held| held.is_empty()).and_then(|held| held.end) {
                return Err(end);
            }
            let is_due = self.has_due_packet();
            let next = match self.held.as_mut().filter(|_| is_due).and_then(|held| held.pop()) {
                Some((event, waited_for)) => self.admit(event, waited_for),
                None => {
                    let Some(event) = self.decode_packet()? else { return Ok(None) };
                    match &mut self.held {
                        Some(held) => held.offer(event, self.broker.env().alarm().is_on()),
                        None => self.admit(event, None),
                    }
                }
            };
            if next.is_some() {
                return Ok(next);
            }
        }
    }

    /// Takes a packet through the waits that follow the one that has ended. Returns it, unless it is held in one of them.
    #[inline]
    fn admit(&mut self, event: Event, waited_for: Option<Wait>) -> Option<Event> {
        let Event::Publish(packet) = &event else { return Some(event) };
        let wait = match waited_for {
            None | Some(Wait::Alarm) => self.wait_for_alarm_or_turn(packet).or_else(|| self.reserve(packet)),
            Some(Wait::Turn(_)) => self.reserve(packet),
            // A small message needs no permit any more, because the connection's earlier ones have ended.
            Some(Wait::Pool(_)) => {
                self.note_awaited_permit(0);
                None
            }
            Some(Wait::Granted(permit)) => {
                self.note_awaited_permit(0);
                self.permit = Some(permit);
                None
            }
        };
        let Some(wait) = wait else { return Some(event) };
        self.held.get_or_insert_default().hold(event, wait);
        None
    }

    /// This call takes the user's turn.
    #[inline]
    fn wait_for_alarm_or_turn(&self, packet: &CodecPublish) -> Option<Wait> {
        if self.broker.env().alarm().messages.is_on() && !clears_retained(packet) {
            return Some(Wait::Alarm);
        }
        let turn = self.session.account.as_ref()?.take_turn(|| self.broker.publisher().logged_work(&packet.topic))?;
        self.broker.metrics().throttled.inc();
        Some(Wait::Turn(turn))
    }

    #[inline]
    fn reserve(&mut self, packet: &CodecPublish) -> Option<Wait> {
        let bytes = size_of_publish(packet);
        let claim = Claim::complete(bytes);
        if self.is_free(claim) {
            return None;
        }
        match self.broker.env().pool().reserve(claim) {
            Ok(permit) => {
                self.permit = Some(permit);
                None
            }
            Err(reservation) => {
                self.note_awaited_permit(bytes);
                Some(Wait::Pool(reservation))
            }
        }
    }

    #[inline]
    fn is_free(&self, claim: Claim) -> bool {
        claim.is_free() && self.pipeline.is_empty()
    }

    /// Tells the shedding, which spares a message that is about to pass.
    #[cold]
    fn note_awaited_permit(&self, bytes: usize) {
        self.session.mailbox.with(|state| state.awaiting_permit_bytes = bytes.try_into().unwrap_or(u32::MAX));
    }

    #[cold]
    fn may_release(&self, held: &Held) -> bool {
        match &held.wait {
            None => self.may_handle(),
            Some(Wait::Alarm) => !self.broker.env().alarm().messages.holds(&self.session.mailbox) && self.may_handle(),
            Some(Wait::Turn(turn)) => *turn <= Instant::now() && self.may_take_turn(),
            Some(Wait::Pool(reservation)) => self.is_free(reservation.claim()),
            // The connection's output may be full, but a permit must never wait for a receiver.
            Some(Wait::Granted(_)) => true,
        }
    }

    /// Whether a further message is read behind one that waits for memory. Thousands of publishers may wait at once, so
    /// each reads ahead only a little, unless acknowledgements behind its messages can free memory.
    ///
    /// An alarm may last longer than the Keep Alive. While there is memory, it therefore reads on to find the next PINGREQ.
    #[cold]
    fn may_hold_more(&self, held: &Held) -> bool {
        let is_consuming = !self.logged.in_flight.is_empty() || self.socket.mqtt.send_quota() == 0;
        let is_exempt = is_consuming || held.message_bytes() <= SMALL_BYTES || !self.socket.mqtt.is_publish_next();
        let seeks_ping = || {
            matches!(held.wait, Some(Wait::Alarm)) && !self.broker.env().alarm().read_ahead.holds(&self.session.mailbox)
        };
        held.has_room() && (is_exempt || seeks_ping())
    }
}
