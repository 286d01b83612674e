//! Pauses all tasks of one simulated process, as `SIGSTOP` or a stopped virtual machine does. Its clocks go on.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use openraft::{AsyncRuntime, TokioRuntime};
use parking_lot::Mutex;

thread_local!(static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) });

/// A set of tasks. A task that one of them starts belongs to it too.
#[derive(Clone, Default)]
pub struct Process {
    /// `Some` during a pause: the tasks that wait for its end.
    waiting: Arc<Mutex<Option<Vec<Waker>>>>,
}

impl Process {
    /// Stops its tasks at their next await.
    pub fn pause(&self) {
        self.waiting.lock().get_or_insert_default();
    }

    /// Ends a pause.
    pub fn resume(&self) {
        let waiting = self.waiting.lock().take();
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// Whether it is paused.
    pub fn is_paused(&self) -> bool {
        self.waiting.lock().is_some()
    }

    /// Runs a future as a part of this process.
    pub async fn run<F: Future>(self, task: F) -> F::Output {
        let mut task = pin!(task);
        poll_fn(|context| {
            if let Some(waiting) = &mut *self.waiting.lock() {
                waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            let outer = CURRENT.replace(Some(self.clone()));
            let poll = task.as_mut().poll(context);
            CURRENT.set(outer);
            poll
        })
        .await
    }
}

/// Makes a future part of the process that is running.
pub fn inherit<F: Future>(task: F) -> impl Future<Output = F::Output> {
    CURRENT.with_borrow(Clone::clone).unwrap_or_default().run(task)
}

/// tokio, except that openraft's tasks belong to the process that starts them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RaftRuntime;

impl AsyncRuntime for RaftRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: Send + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = tokio::time::Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: Send> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = tokio::sync::oneshot::error::RecvError;
    type OneshotReceiver<T: Send> = tokio::sync::oneshot::Receiver<T>;

    fn spawn<T: Future<Output: Send + 'static> + Send + 'static>(task: T) -> Self::JoinHandle<T::Output> {
        tokio::spawn(inherit(task))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(limit: Duration, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout(limit, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn oneshot<T: Send>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}
