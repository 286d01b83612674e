//! What the memory alarm pauses. The launcher's monitor sets it after each measurement. Without that, nothing waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::mailbox::Mailbox;
use crate::base::mailbox::waiters::Waiters;

#[derive(Default)]
pub(crate) struct Alarm {
    is_on: AtomicBool,
    /// All new messages wait. This is set only if stored data may have raised the alarm, or if the memory is used up.
    pub(crate) messages: Pause,
    /// An incomplete large message without a permit is read no further.
    pub(crate) uploads: Pause,
    /// A publisher whose message waits is read only a little beyond that message.
    pub(crate) read_ahead: Pause,
}

/// The decisions of one measurement. See the fields of [`Alarm`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AlarmState {
    pub(crate) is_on: bool,
    pub(crate) pauses_messages: bool,
    pub(crate) pauses_uploads: bool,
    pub(crate) pauses_read_ahead: bool,
}

/// One thing that connections may have to stop doing.
#[derive(Default)]
pub(crate) struct Pause {
    is_on: AtomicBool,
    waiters: Waiters,
}

impl Alarm {
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Repeat this at least once a second, because only this call resumes the paused connections.
    pub(crate) fn set(&self, state: AlarmState) {
        self.is_on.store(state.is_on, Ordering::Relaxed);
        self.messages.set(state.pauses_messages);
        self.uploads.set(state.pauses_uploads);
        self.read_ahead.set(state.pauses_read_ahead);
    }

    /// Forgets a connection that has ended.
    pub(crate) fn release(&self, mailbox: &Arc<Mailbox>) {
        for pause in [&self.messages, &self.uploads, &self.read_ahead] {
            pause.waiters.remove(mailbox);
        }
    }
}

impl Pause {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Whether the pause is on. If it is, the connection is signalled when it ends.
    pub(crate) fn holds(&self, mailbox: &Arc<Mailbox>) -> bool {
        self.waiters.add_if(self.is_on(), mailbox)
    }

    fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
        if !is_on {
            self.waiters.signal_all();
        }
    }
}
