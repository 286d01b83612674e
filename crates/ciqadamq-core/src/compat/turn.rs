//! Lets futures that started concurrently continue in order.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

thread_local! {
    static IS_BEHIND: Cell<bool> = const { Cell::new(false) };
}

/// Calls `poll`. If `is_behind`, [`turn`] is pending in it, and the caller must poll again when the earlier work has ended.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub fn behind<T>(is_behind: bool, poll: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_BEHIND.set(self.0);
        }
    }
    let _restore = Restore(IS_BEHIND.replace(is_behind));
    poll()
}

/// Waits until all earlier work has ended. Returns at once outside [`behind`]. Do not hold a lock across it.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub async fn turn() {
    poll_fn(|_| if IS_BEHIND.get() { Poll::Pending } else { Poll::Ready(()) }).await;
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use crate::{behind, turn};

    #[test]
    fn a_turn_waits_only_behind_earlier_work() {
        let mut context = Context::from_waker(Waker::noop());
        let mut waiting = pin!(turn());
        assert!(behind(true, || waiting.as_mut().poll(&mut context)).is_pending());
        assert!(pin!(turn()).poll(&mut context).is_ready());
        assert!(behind(false, || waiting.as_mut().poll(&mut context)).is_ready());
    }
}
