//! Reads a request's body, as a rule under a permit of the memory pool. Call it only for a sender that is authorised.
//!
//! A body with a Content-Length takes its permit before it is read. One without a length takes it in two steps: first as
//! a small request, and as the largest one if it outgrows that. Many HTTP clients send every body in chunks, so their batches
//! of texts must not wait behind large requests either. Once a body has arrived, it waits for the permit of a complete message.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ciqadamq_core::LogBudget;
use ciqadamq_memory_pool::{Claim, FREE_BYTES_MAX, MemoryPool, Pace, Permit, SMALL_BYTES_MAX};
use hyper::body::{Body, Bytes};
use thiserror::Error;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

/// A body that has outgrown its first step keeps that permit while it waits for the second. Such bodies may hold three
/// quarters of the room for small uploads, which is one for each this many bytes of it.
const BYTES_PER_OUTGROWN: usize = SMALL_BYTES_MAX / 3 * 4;
/// A request that needed no permit for its body waits for no other, unless its messages count as more than this.
const FREE_PARSED_BYTES_MAX: usize = 64 << 10;

/// Reads the bodies of one API.
pub struct BodyReader {
    pool: Arc<MemoryPool>,
    /// The bodies without a length that wait for their second step.
    outgrown: AtomicUsize,
    /// The turns of the small and of the large requests that have exceeded the pool after they were parsed.
    overdrafts: [Arc<Mutex<()>>; 2],
    log: LogBudget,
}

/// The memory of a parsed request, until this is dropped.
#[must_use]
#[derive(Default)]
pub struct Recounted {
    _permit: Option<Permit>,
    turn: Option<OwnedMutexGuard<()>>,
    /// Set while the request exceeds the pool, and another such request has the turn.
    awaited: Option<Arc<Mutex<()>>>,
}

impl Recounted {
    /// Whether the request needs [`Self::await_turn`] before its messages are routed.
    pub fn must_wait(&self) -> bool {
        self.awaited.is_some()
    }

    /// Waits until the earlier requests that exceed the pool have ended.
    pub async fn await_turn(&mut self) {
        if let Some(turns) = self.awaited.take() {
            self.turn = Some(turns.lock_owned().await);
        }
    }
}

/// The limits of one body.
#[derive(Debug, Clone, Copy)]
pub struct BodyLimits {
    /// Its largest size.
    pub bytes_max: usize,
    /// The longest wait for the pool before it is read, and again afterwards.
    pub wait_max: Duration,
    /// The time in which it must arrive, apart from that wait.
    pub timeout: Duration,
    /// While others wait for the pool, it must keep the pace at which it arrives in this time.
    pub pace: Duration,
}

/// Why a body was not read. The connection must close, because the rest of the body may still come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BodyError {
    /// It exceeds this limit.
    #[error("the body may have at most {0} bytes")]
    TooLarge(usize),
    /// The connection has failed or ended.
    #[error("the body is incomplete")]
    Incomplete,
    /// It has exceeded this timeout.
    #[error("the body did not arrive within {} s", .0.as_secs_f32())]
    Late(Duration),
    /// It has fallen behind its pace while others waited.
    #[error("the body arrived too slowly while other requests waited for memory")]
    TooSlow,
    /// The pool has had no room in time. The request had no effect, and the client should repeat it.
    #[error("too many large requests are in progress on this node; the request had no effect, so send it again")]
    Busy,
    /// The memory alarm lets no body of this size in. The request had no effect.
    #[error("the node is short of memory and takes no large request; the request had no effect")]
    ShortOfMemory,
}

/// A body that is checked against its size limit, its timeout and the pace of its permit.
struct Reading<B> {
    body: B,
    declared_bytes: Option<usize>,
    received_bytes: usize,
    bytes_max: usize,
    timeout: Duration,
    deadline: Instant,
    permit: Option<(Permit, Pace)>,
    /// The time that it has waited for the pool.
    waited: Duration,
}

/// Appends a body to `bytes` without a permit. The requests of operators and other nodes must not wait for a bulk job.
///
/// # Errors
/// A declared length above the limit is refused before anything is read.
pub async fn read_without_permit<B>(
    body: B,
    bytes: &mut Vec<u8>,
    bytes_max: usize,
    timeout: Duration,
) -> Result<(), BodyError>
where
    B: Body<Data = Bytes> + Unpin,
{
    let mut reading = Reading::begin(body, bytes_max, timeout)?;
    bytes.reserve_exact(reading.declared_bytes.unwrap_or(0));
    while let Some(data) = reading.next_data().await? {
        bytes.extend_from_slice(&data);
    }
    Ok(())
}

impl BodyReader {
    /// Creates a reader that takes its permits from this pool.
    pub fn new(pool: Arc<MemoryPool>) -> Self {
        Self { pool, outgrown: AtomicUsize::new(0), overdrafts: Default::default(), log: LogBudget::default() }
    }

    /// Whether a body may have to wait for the pool.
    pub fn may_wait(body: &impl Body) -> bool {
        body.size_hint().exact().is_none_or(|bytes| bytes > FREE_BYTES_MAX as u64)
    }

    /// Corrects a request's permit once its body of `body_bytes` is parsed. `bytes` is the size that its messages count as.
    ///
    /// A thousand short messages, or lists of short userids, take many times their size once they are routed. Several
    /// requests may find that out together. Those that then exceed the pool go on one at a time.
    pub fn recount(&self, permit: Option<Permit>, body_bytes: usize, bytes: usize, messages: usize) -> Recounted {
        if permit.is_none() && messages <= 1 && bytes <= FREE_BYTES_MAX {
            return Recounted::default();
        }
        let may_wait = permit.is_some() || bytes > FREE_PARSED_BYTES_MAX;
        let mut permit = permit.unwrap_or_else(|| self.pool.overdraw(Claim::complete(body_bytes)));
        permit.resize(bytes, messages);
        let turns = (may_wait && permit.is_overdrawn())
            .then(|| self.overdrafts[usize::from(body_bytes > SMALL_BYTES_MAX)].clone());
        let turn = turns.clone().and_then(|turns| turns.try_lock_owned().ok());
        Recounted { _permit: Some(permit), awaited: turns.filter(|_| turn.is_none()), turn }
    }

    /// Reads a body. Keep the permit for as long as the request's data is in memory. A short body needs none.
    ///
    /// # Errors
    /// A declared length above the limit is refused before anything is read.
    pub async fn read<B>(&self, body: B, limits: BodyLimits) -> Result<(Vec<u8>, Option<Permit>), BodyError>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let result = self.try_read(body, limits).await;
        if let Err(error @ (BodyError::TooSlow | BodyError::Busy | BodyError::ShortOfMemory)) = result {
            self.pool.count_refusal();
            if let Some(suppressed) = self.log.spend() {
                warn!(reason = %error, check = "limits.memory_bytes", suppressed, "request refused by the memory pool");
            }
        }
        result
    }

    async fn try_read<B>(&self, body: B, limits: BodyLimits) -> Result<(Vec<u8>, Option<Permit>), BodyError>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let mut reading = Reading::begin(body, limits.bytes_max, limits.timeout)?;
        // The size up to which the body may be read with the permit that it has.
        let mut covered_bytes = FREE_BYTES_MAX;
        if let Some(declared) = reading.declared_bytes.filter(|bytes| *bytes > covered_bytes) {
            covered_bytes = declared;
            self.reserve(&mut reading, declared, declared, limits).await?;
        }
        let mut bytes = Vec::with_capacity(reading.declared_bytes.unwrap_or(0));
        while let Some(data) = reading.next_data().await? {
            if reading.received_bytes > covered_bytes {
                let is_large = reading.received_bytes > SMALL_BYTES_MAX;
                covered_bytes = if is_large { limits.bytes_max } else { SMALL_BYTES_MAX.min(limits.bytes_max) };
                self.reserve(&mut reading, covered_bytes, SMALL_BYTES_MAX, limits).await?;
            }
            bytes.extend_from_slice(&data);
        }
        let Some(_upload) = reading.permit else { return Ok((bytes, None)) };
        let permit = self.acquire(Claim::complete(bytes.len()), limits.wait_max).await?;
        Ok((bytes, Some(permit)))
    }

    async fn acquire(&self, claim: Claim, wait_max: Duration) -> Result<Permit, BodyError> {
        match self.pool.reserve(claim) {
            Ok(permit) => Ok(permit),
            Err(_) if !self.pool.admits(claim) => Err(BodyError::ShortOfMemory),
            Err(reservation) => timeout(wait_max, reservation).await.map_err(|_| BodyError::Busy),
        }
    }

    /// Replaces the body's permit with one for `bytes`. Its pace is that at which `paced_bytes` arrive in time.
    async fn reserve<B>(
        &self,
        reading: &mut Reading<B>,
        bytes: usize,
        paced_bytes: usize,
        limits: BodyLimits,
    ) -> Result<(), BodyError> {
        let claim = Claim::upload(bytes);
        let permit = match self.pool.try_reserve(claim) {
            Some(permit) => permit,
            None => {
                let _place = reading.permit.is_some().then(|| self.count_outgrown()).transpose()?;
                let began = Instant::now();
                let permit = self.acquire(claim, limits.wait_max.saturating_sub(reading.waited)).await?;
                reading.waited += began.elapsed();
                reading.deadline += began.elapsed();
                permit
            }
        };
        reading.permit = Some((permit, Pace::new(paced_bytes, limits.pace, Instant::now().into_std())));
        Ok(())
    }

    fn count_outgrown(&self) -> Result<Outgrown<'_>, BodyError> {
        let before = self.outgrown.fetch_add(1, Ordering::Relaxed);
        let place = Outgrown(&self.outgrown);
        if before >= self.pool.small_upload_capacity() / BYTES_PER_OUTGROWN { Err(BodyError::Busy) } else { Ok(place) }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Reading<B> {
    fn begin(body: B, bytes_max: usize, timeout: Duration) -> Result<Self, BodyError> {
        let declared_bytes = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        if declared_bytes.is_some_and(|bytes| bytes > bytes_max) {
            // A client that has sent `Expect: 100-continue` then need not send the body.
            return Err(BodyError::TooLarge(bytes_max));
        }
        let deadline = Instant::now() + timeout;
        let waited = Duration::ZERO;
        Ok(Self { body, declared_bytes, received_bytes: 0, bytes_max, timeout, deadline, permit: None, waited })
    }

    /// Returns the next bytes, or `None` at the end of the body.
    async fn next_data(&mut self) -> Result<Option<Bytes>, BodyError> {
        loop {
            let pace_deadline = self.permit.as_ref().map(|(_, pace)| Instant::from_std(pace.deadline()));
            let until = pace_deadline.map_or(self.deadline, |at| at.min(self.deadline));
            let frame = timeout_at(until, poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx))).await;
            let now = Instant::now();
            match frame {
                Ok(None) => return Ok(None),
                Ok(Some(frame)) => {
                    // Trailers are ignored.
                    let data = frame.map_err(|_| BodyError::Incomplete)?.into_data().unwrap_or_default();
                    self.received_bytes += data.len();
                    if self.received_bytes > self.bytes_max {
                        return Err(BodyError::TooLarge(self.bytes_max));
                    }
                    if let Some((_, pace)) = &mut self.permit {
                        pace.advance(data.len(), now.into_std());
                    }
                    return Ok(Some(data));
                }
                Err(_) if self.deadline <= now => return Err(BodyError::Late(self.timeout)),
                Err(_) => {
                    if let Some((permit, pace)) = &mut self.permit
                        && pace.must_give_way(permit.is_contended(), now.into_std())
                    {
                        return Err(BodyError::TooSlow);
                    }
                }
            }
        }
    }
}

/// Counts a body in [`BodyReader::outgrown`], also if its client hangs up.
struct Outgrown<'a>(&'a AtomicUsize);

impl Drop for Outgrown<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
