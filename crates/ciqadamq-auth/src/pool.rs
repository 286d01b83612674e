//! The threads that hash passwords.
//!
//! Argon2 is slow by design, and would delay all messages if it ran on the network threads. It therefore has its own
//! threads, a bounded queue and a deadline. A job is discarded if it has waited too long or its caller has gone.
//! A job for which the process has no memory waits, and the others overtake it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use ciqadamq_core::{HashError, LineBudgets, PasswordHash, PasswordHashing, Secret, User, watched_thread};
use ciqadamq_os::resources::Usage;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;
use tracing::warn;

use crate::fast::FastVerdicts;
use crate::imported::{self, Imported};
use crate::phc::{self, HashParams, PhcError, Scratch};

enum Job {
    Hash { password: Secret, salt: Vec<u8>, answer: oneshot::Sender<Result<PasswordHash, PhcError>> },
    Verify { stored: PasswordHash, password: Secret, answer: oneshot::Sender<Result<bool, PhcError>> },
}

impl Job {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Hash { answer, .. } => answer.is_closed(),
            Self::Verify { answer, .. } => answer.is_closed(),
        }
    }

    /// The memory that it takes beyond that of a hash with `params`. A stored hash has its own parameters.
    fn extra_bytes(&self, params: HashParams) -> u64 {
        let Self::Verify { stored, .. } = self else { return 0 };
        let m_cost = match Imported::parse(stored) {
            None => phc::m_cost(stored.verifier()),
            Some(Ok(Imported::Argon2(text))) => phc::m_cost(text),
            Some(_) => None,
        };
        u64::from(m_cost.unwrap_or(0).saturating_sub(params.m_cost)) << 10
    }
}

struct Queued {
    job: Job,
    since: Instant,
    /// See [`Job::extra_bytes`].
    extra_bytes: u64,
}

impl Queued {
    fn is_wanted(&self, deadline: Duration) -> bool {
        self.since.elapsed() <= deadline && !self.job.is_abandoned()
    }
}

/// The part of the [`Queue`] in which a job waits.
#[derive(Clone, Copy)]
enum Lane {
    Logins,
    NewPasswords,
}

/// Logins have priority, because their clients wait on open connections. New passwords still get every fourth turn, so
/// that a reconnect storm does not stop provisioning.
#[derive(Default)]
struct Queue {
    logins: VecDeque<Queued>,
    hashes: VecDeque<Queued>,
    /// The extra memory of the jobs that are running.
    running_extra_bytes: u64,
    turn: u8,
    closed: bool,
}

impl Queue {
    fn len(&self) -> usize {
        self.logins.len() + self.hashes.len()
    }

    /// Takes the next job that `may_take` accepts.
    fn pop(&mut self, may_take: impl Fn(&Queued) -> bool) -> Option<Queued> {
        let first = |lane: &mut VecDeque<Queued>| lane.remove(lane.iter().position(&may_take)?);
        self.turn = (self.turn + 1) % 4;
        if self.turn == 0 {
            first(&mut self.hashes).or_else(|| first(&mut self.logins))
        } else {
            first(&mut self.logins).or_else(|| first(&mut self.hashes))
        }
    }
}

struct Shared {
    queue: Mutex<Queue>,
    wake: Condvar,
    bound: usize,
    deadline: Duration,
    params: HashParams,
    busy: AtomicUsize,
    log: LineBudgets,
}

/// A bounded pool of hashing threads. Dropping it ends them.
pub struct HashPool {
    shared: Arc<Shared>,
    fast: OnceLock<Weak<FastVerdicts>>,
}

impl HashPool {
    /// Starts `threads` threads.
    pub fn start(threads: usize, bound: usize, deadline: Duration, params: HashParams) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            queue: Mutex::default(),
            wake: Condvar::new(),
            bound,
            deadline,
            params,
            busy: AtomicUsize::new(0),
            log: LineBudgets::default(),
        });
        for n in 0..threads.max(1) {
            let shared = shared.clone();
            thread::Builder::new()
                .name(format!("hash-{n}"))
                .spawn(watched_thread("password hashes", move || work(&shared, n)))?;
        }
        Ok(Self { shared, fast: OnceLock::new() })
    }

    /// Has new passwords leave their fast verifiers in `fast`, if that has a pepper. Only the first such call counts.
    pub(crate) fn remember_in(&self, fast: &Arc<FastVerdicts>) {
        if fast.verifiers().is_some() {
            self.fast.get_or_init(|| Arc::downgrade(fast));
        }
    }

    /// Whether `password` matches `stored`.
    pub async fn verify(&self, stored: &PasswordHash, password: &Secret) -> Result<bool, HashError> {
        self.verify_in(Lane::Logins, stored, password).await
    }

    /// Hashes the password that `stored` has accepted, with the current parameters.
    pub(crate) async fn rehash(&self, stored: &PasswordHash, password: Secret) -> Result<PasswordHash, HashError> {
        let salt =
            if imported::may_leave_digest(stored) { phc::salt_after(stored.verifier()) } else { phc::fresh_salt() };
        self.hash_with_salt(password, salt).await
    }

    /// Passwords waiting and being hashed.
    pub fn load(&self) -> usize {
        self.shared.queue.lock().len() + self.shared.busy.load(Ordering::Relaxed)
    }

    /// Parameters of new hashes.
    pub fn params(&self) -> HashParams {
        self.shared.params
    }

    async fn verify_in(&self, lane: Lane, stored: &PasswordHash, password: &Secret) -> Result<bool, HashError> {
        let (answer, result) = oneshot::channel();
        self.push(lane, Job::Verify { stored: stored.clone(), password: password.clone(), answer })?;
        match result.await {
            Ok(Ok(is_right)) => Ok(is_right),
            Ok(Err(_)) => Err(HashError::Failed),
            Err(_) => Err(HashError::Busy),
        }
    }

    async fn hash_with_salt(&self, password: Secret, salt: Vec<u8>) -> Result<PasswordHash, HashError> {
        let (answer, result) = oneshot::channel();
        self.push(Lane::NewPasswords, Job::Hash { password, salt, answer })?;
        // A dropped answer means the deadline passed in the queue.
        result.await.map_err(|_| HashError::Busy)?.map_err(|_| HashError::Failed)
    }

    fn push(&self, lane: Lane, job: Job) -> Result<(), HashError> {
        let extra_bytes = job.extra_bytes(self.shared.params);
        let mut queue = self.shared.queue.lock();
        let kind = match lane {
            Lane::Logins => &mut queue.logins,
            Lane::NewPasswords => &mut queue.hashes,
        };
        if kind.len() >= self.shared.bound {
            return Err(HashError::Busy);
        }
        kind.push_back(Queued { job, since: Instant::now(), extra_bytes });
        self.shared.wake.notify_one();
        Ok(())
    }
}

impl Drop for HashPool {
    fn drop(&mut self) {
        self.shared.queue.lock().closed = true;
        self.shared.wake.notify_all();
    }
}

#[async_trait]
impl PasswordHashing for HashPool {
    async fn hash(&self, password: Secret) -> Result<PasswordHash, HashError> {
        self.hash_with_salt(password, phc::fresh_salt()).await
    }

    async fn is_hash_of(&self, stored: &PasswordHash, password: &Secret) -> Result<bool, HashError> {
        if imported::checks_only_start_of(stored, password.expose()) {
            return Ok(false);
        }
        match self.verify_in(Lane::NewPasswords, stored, password).await {
            // Setting the password is the remedy for a hash that cannot be verified.
            Err(HashError::Failed) => Ok(false),
            verdict => verdict,
        }
    }

    fn is_same_hash(&self, stored: &PasswordHash, given: &PasswordHash) -> bool {
        stored.verifier() == given.verifier() || phc::has_replaced(stored.verifier(), given.verifier())
    }

    async fn upgraded(&self, stored: &PasswordHash, password: &Secret) -> Result<Option<PasswordHash>, HashError> {
        if !imported::is_imported(stored) && !phc::is_outdated(stored.verifier(), self.params()) {
            return Ok(None);
        }
        self.rehash(stored, password.clone()).await.map(Some)
    }

    fn remember(&self, user: &User, password: &Secret) {
        if let Some(fast) = self.fast.get().and_then(Weak::upgrade) {
            fast.learn(user, password);
        }
    }

    fn check_phc(&self, phc: &str) -> Result<(), String> {
        let stored = PasswordHash(phc.into());
        if stored != stored.portable() {
            return Err(PhcError::Malformed.to_string());
        }
        // RabbitMQ's hashes need a profile, or the native ACL would apply to its users.
        let may_be_imported = stored.try_profile()?.is_some() || phc.starts_with(PasswordHash::IMPORTED_PREFIX);
        match Imported::parse(&stored).filter(|_| may_be_imported) {
            Some(imported) => imported.map(drop),
            None => phc::check(stored.verifier()).map_err(|e| e.to_string()),
        }
    }
}

/// A thread without work for this long gives its memory back.
const IDLE: Duration = Duration::from_secs(1);
/// A thread that finds no memory for a hash looks again after this time.
const MEMORY_RETRY: Duration = Duration::from_millis(50);

fn work(shared: &Shared, thread_number: usize) {
    let mut scratch = Scratch::default();
    while let Some(queued) = next(shared, thread_number, &mut scratch) {
        let extra_bytes = queued.extra_bytes;
        if queued.is_wanted(shared.deadline) {
            match queued.job {
                // Sending fails only if the caller has gone, and then the result is not needed.
                Job::Hash { password, salt, answer } => {
                    drop(answer.send(phc::hash_with_salt(password.expose(), shared.params, &salt)));
                }
                Job::Verify { stored, password, answer } => {
                    drop(answer.send(verify(&stored, password.expose(), shared.params, &mut scratch)));
                    scratch.trim(shared.params.m_cost as usize);
                }
            }
        } else if extra_bytes > 0 {
            report_if_too_large(shared, hash_bytes(shared) + extra_bytes);
        }
        shared.queue.lock().running_extra_bytes -= extra_bytes;
        shared.busy.fetch_sub(1, Ordering::Relaxed);
    }
}

fn report_if_too_large(shared: &Shared, bytes: u64) {
    if !Usage::current().has_room_for_hashes(bytes)
        && let Some(suppressed) = shared.log.spend()
    {
        warn!(
            bytes,
            suppressed, "a stored password hash needs more memory than is left; add memory, or set the password again"
        );
    }
}

fn verify(stored: &PasswordHash, password: &[u8], params: HashParams, scratch: &mut Scratch) -> Result<bool, PhcError> {
    let Some(imported) = Imported::parse(stored) else { return phc::verify(stored.verifier(), password, scratch) };
    if imported.map_err(|_| PhcError::Malformed)?.verify(password, scratch)? {
        return Ok(true);
    }
    // The next hash brings its own memory.
    scratch.trim(0);
    // A quick refusal would reveal that the user exists.
    phc::hash(password, params).map(|_| false)
}

fn next(shared: &Shared, thread_number: usize, scratch: &mut Scratch) -> Option<Queued> {
    let mut queue = shared.queue.lock();
    loop {
        if queue.closed {
            return None;
        }
        let (usage, running_extra_bytes) = (Usage::current(), queue.running_extra_bytes);
        // The alarm leaves room for one ordinary hash, and a thread's scratch memory is counted already.
        let has_ordinary_room = thread_number == 0 || !scratch.is_empty();
        // All threads before this one may begin a hash too.
        let claimed_bytes = hash_bytes(shared) * (thread_number as u64 + 1) + running_extra_bytes;
        let may_take = |queued: &Queued| {
            queued.extra_bytes == 0 && has_ordinary_room
                || usage.has_room_for_hashes(claimed_bytes + queued.extra_bytes)
                || !queued.is_wanted(shared.deadline)
        };
        if let Some(queued) = queue.pop(may_take) {
            queue.running_extra_bytes += queued.extra_bytes;
            shared.busy.fetch_add(1, Ordering::Relaxed);
            return Some(queued);
        }
        if queue.len() > 0 {
            // This thread may have been woken in place of one that can take the job.
            shared.wake.notify_all();
            MutexGuard::unlocked(&mut queue, || {
                scratch.trim(0);
                thread::sleep(MEMORY_RETRY);
            });
        } else if scratch.is_empty() {
            shared.wake.wait(&mut queue);
        } else if shared.wake.wait_for(&mut queue, IDLE).timed_out() {
            MutexGuard::unlocked(&mut queue, || scratch.trim(0));
        }
    }
}

/// The memory of a hash with the configured parameters.
fn hash_bytes(shared: &Shared) -> u64 {
    u64::from(shared.params.m_cost) << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHEAP: HashParams = HashParams { m_cost: 64, t_cost: 1, p_cost: 1 };

    #[tokio::test]
    async fn a_password_verifies_against_the_pools_hash() {
        let pool = HashPool::start(2, 16, Duration::from_secs(5), CHEAP).unwrap();
        let hash = pool.hash(Secret::new("pw")).await.unwrap();
        assert_eq!(pool.verify(&hash, &Secret::new("pw")).await, Ok(true));
        assert_eq!(pool.verify(&hash, &Secret::new("other")).await, Ok(false));
    }

    #[tokio::test]
    async fn a_password_counts_as_the_same_only_if_the_hash_proves_it() {
        let pool = HashPool::start(1, 16, Duration::from_secs(60), CHEAP).unwrap();
        let of_bcrypt = |text: &str| PasswordHash(format!("$imported-bcrypt{}", bcrypt::hash(text, 4).unwrap()));
        let start = "x".repeat(72);
        for (stored, password, is_same) in [
            (of_bcrypt("pw"), "pw".to_owned(), true),
            (of_bcrypt(&format!("{start}old")), format!("{start}new"), false),
            (PasswordHash("damaged".into()), "pw".to_owned(), false),
            (PasswordHash(PasswordHash::LOCKED.into()), "!".to_owned(), false),
        ] {
            assert_eq!(pool.is_hash_of(&stored, &Secret::new(password.as_str())).await, Ok(is_same), "{password}");
        }
    }

    #[tokio::test]
    async fn a_full_queue_refuses_at_once_and_an_old_job_is_thrown_away() {
        let slow = HashParams { m_cost: 65_536, t_cost: 4, p_cost: 1 };
        let pool = HashPool::start(1, 1, Duration::ZERO, slow).unwrap();
        let hash = phc::hash(b"x", CHEAP).unwrap();
        // With a deadline of zero every queued job is too old, and the queue holds only one.
        let password = Secret::new("x");
        let (first, second, third) =
            tokio::join!(pool.hash(Secret::new("a")), pool.verify(&hash, &password), pool.verify(&hash, &password));
        assert!([first.is_err(), second.is_err(), third.is_err()].iter().filter(|e| **e).count() >= 2);
    }
}
