//! Whether the other nodes accept the certificate in use, and whether they would accept a renewed one.

use std::path::Path;
use std::time::{Duration, Instant};

use ciqadamq_config::{Config, PeerRefusal, PeerTrust};
use ciqadamq_gate::{Chain, Issuers};
use tracing::error;

/// How often the certificate in use is judged again, because it may have expired.
const REVIEW: Duration = Duration::from_secs(5);

/// The state of a certificate file that the other nodes verify.
pub(super) struct Acceptance {
    pub(super) trust: PeerTrust,
    /// The last usable version of the authorities, which the nodes keep while their file is broken.
    issuers: Issuers,
    in_use: Chain,
    refusal: Option<PeerRefusal>,
    has_passed: bool,
    reviewed_at: Instant,
}

impl Acceptance {
    /// `None` unless the other nodes verify this file. All listeners that share it keep or replace it together.
    pub(super) fn trust_for(config: &Config, path: &Path) -> Option<PeerTrust> {
        config.peer_trust().filter(|_| config.api.tls_cert.as_deref() == Some(path))
    }

    /// Starts with the file's present contents.
    pub(super) fn open(config: &Config, path: &Path, now: Instant) -> Option<Self> {
        let trust = Self::trust_for(config, path)?;
        let in_use = Chain::read(path).ok()?;
        let issuers = Issuers::read(&trust.authorities).ok()?;
        let refusal = trust.judge_by(&issuers, &in_use).err();
        Some(Self { trust, issuers, in_use, has_passed: refusal.is_none(), refusal, reviewed_at: now })
    }

    pub(super) fn read_authorities(&mut self) {
        // Loading `cluster.peer_ca` reports an error.
        if let Ok(issuers) = Issuers::read(&self.trust.authorities) {
            self.issuers = issuers;
        }
    }

    /// A certificate that the other nodes refuse does not replace one that they accept.
    pub(super) fn admit(&self, renewed: &Chain) -> Result<(), PeerRefusal> {
        if self.judge(&self.in_use).is_ok() { self.judge(renewed) } else { Ok(()) }
    }

    pub(super) fn replace(&mut self, renewed: Chain) {
        self.in_use = renewed;
    }

    pub(super) fn is_review_due(&self, now: Instant) -> bool {
        now >= self.reviewed_at + REVIEW
    }

    pub(super) fn review(&mut self, now: Instant) {
        let refusal = self.judge(&self.in_use).err();
        if let Some(refusal) = refusal.as_ref().filter(|_| self.refusal.is_none()) {
            error!(key = refusal.key(), problem = %refusal, "the other nodes cannot verify the certificate in use");
        }
        self.has_passed |= refusal.is_none();
        self.refusal = refusal;
        self.reviewed_at = now;
    }

    /// The refusal to report. If a node is ready although its certificate has never passed, the others evidently have
    /// other authorities or addresses for it.
    pub(super) fn refusal(&self, is_ready: bool) -> Option<&PeerRefusal> {
        self.refusal.as_ref().filter(|_| self.has_passed || !is_ready)
    }

    fn judge(&self, chain: &Chain) -> Result<(), PeerRefusal> {
        self.trust.judge_by(&self.issuers, chain)
    }
}
