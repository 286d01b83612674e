//! What every part works with: rmqtt's context, the settings, and the places that events are reported to.

use std::mem::discriminant;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ciqadamq_core::{AUDIT, AnnexReader, FilterCache, LineBudgets, Principal, excerpt};
use ciqadamq_protocol::{Violation, code};
use futures::FutureExt as _;
use parking_lot::RwLock;
use rmqtt::context::ServerContext;
use rmqtt::types::{Id, ListenerId, NodeId, Publish};
use tracing::warn;

use crate::accounts::Accounts;
use crate::config::{ConnectionConfig, ConnectionOptions, UnusedHooks};
use crate::delivery::memory::Memory;
use crate::delivery::message::Message;
use crate::engine::plugin_acl::FileAcl;
use crate::metrics::Metrics;
use crate::recorder::Recorder;
use crate::replica::failure::Failure;
use crate::send_sync::impl_send_sync;

/// rmqtt's listener id for plain TCP. Stored sessions contain these ids.
pub(crate) const TCP_LISTENER: ListenerId = 1;
/// rmqtt's listener id for all other transports.
pub(crate) const OTHER_LISTENER: ListenerId = 2;
/// rmqtt's listener id for AMQP.
pub(crate) const AMQP_LISTENER: ListenerId = ciqadamq_core::AMQP_LISTENER;

type PublishCheck = Box<dyn Fn(&Principal, &Publish) -> bool + Send + Sync>;

pub(crate) struct Env {
    scx: ServerContext,
    config: ConnectionConfig,
    metrics: Arc<Metrics>,
    accounts: Arc<Accounts>,
    recorder: Recorder,
    memory: Memory,
    log_budget: LineBudgets,
    is_v311_lenient: AtomicBool,
    options: RwLock<ConnectionOptions>,
    unused_hooks: OnceLock<UnusedHooks>,
    publish_check: OnceLock<PublishCheck>,
    filter_cache: OnceLock<Arc<dyn FilterCache>>,
    annex_reader: OnceLock<Arc<dyn AnnexReader<Publish>>>,
    /// Set if rmqtt-acl runs, or can be started.
    file_acl: OnceLock<Arc<FileAcl>>,
    /// As `ID@HOST:PORT`. Empty unless the launcher names the nodes.
    node_names: RwLock<Vec<String>>,
}

impl_send_sync! {
    Env: scx, config, metrics, accounts, recorder, log_budget, is_v311_lenient, options,
    unused_hooks, publish_check, filter_cache, annex_reader, file_acl, node_names, memory
}

impl Env {
    pub(crate) fn new(scx: ServerContext, config: ConnectionConfig, metrics: Arc<Metrics>) -> Self {
        let recorder = Recorder::new(scx.node.id());
        Self {
            scx,
            config,
            memory: Memory::new(metrics.buffered_bytes.clone()),
            metrics,
            accounts: Arc::default(),
            recorder,
            log_budget: LineBudgets::default(),
            is_v311_lenient: AtomicBool::new(false),
            options: RwLock::default(),
            unused_hooks: OnceLock::new(),
            publish_check: OnceLock::new(),
            filter_cache: OnceLock::new(),
            annex_reader: OnceLock::new(),
            file_acl: OnceLock::new(),
            node_names: RwLock::default(),
        }
    }

    /// Installs the reader unless one is installed already, and returns the one in use.
    pub(crate) fn set_annex_reader(&self, reader: Box<dyn AnnexReader<Publish>>) -> Arc<dyn AnnexReader<Publish>> {
        self.annex_reader.get_or_init(|| reader.into()).clone()
    }

    pub(crate) fn annex_reader(&self) -> Option<&dyn AnnexReader<Publish>> {
        self.annex_reader.get().map(|reader| &**reader)
    }

    pub(crate) fn set_node_names(&self, names: Vec<String>) {
        *self.node_names.write() = names;
    }

    pub(crate) fn node_name(&self, node: NodeId) -> Option<String> {
        let prefix = format!("{node}@");
        self.node_names.read().iter().find(|name| name.starts_with(&prefix)).cloned()
    }

    pub(crate) fn scx(&self) -> &ServerContext {
        &self.scx
    }

    pub(crate) fn config(&self) -> &ConnectionConfig {
        &self.config
    }

    pub(crate) fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub(crate) fn accounts(&self) -> &Arc<Accounts> {
        &self.accounts
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    pub(crate) fn memory(&self) -> &Memory {
        &self.memory
    }

    pub(crate) fn log_budget(&self) -> &LineBudgets {
        &self.log_budget
    }

    pub(crate) fn is_v311_lenient(&self) -> bool {
        self.is_v311_lenient.load(Ordering::Relaxed)
    }

    pub(crate) fn set_lenient_v311(&self, is_lenient: bool) {
        self.is_v311_lenient.store(is_lenient, Ordering::Relaxed);
    }

    pub(crate) fn options(&self) -> ConnectionOptions {
        *self.options.read()
    }

    pub(crate) fn set_options(&self, options: ConnectionOptions) {
        *self.options.write() = options;
    }

    pub(crate) fn unused_hooks(&self) -> UnusedHooks {
        self.unused_hooks.get().copied().unwrap_or_default()
    }

    pub(crate) fn set_unused_hooks(&self, unused: UnusedHooks) {
        self.unused_hooks.get_or_init(|| unused);
    }

    /// Whether a message is allowed without MessagePublishCheckAcl. If so, this call counts it against the publish
    /// rate.
    pub(crate) fn admits(&self, principal: &Principal, publish: &Publish) -> bool {
        self.publish_check.get().is_some_and(|admits| admits(principal, publish))
    }

    pub(crate) fn set_publish_check(&self, check: PublishCheck) {
        self.publish_check.get_or_init(|| check);
    }

    pub(crate) fn filter_cache(&self) -> Option<&dyn FilterCache> {
        self.filter_cache.get().map(|cache| &**cache)
    }

    pub(crate) fn set_filter_cache(&self, cache: Arc<dyn FilterCache>) {
        self.filter_cache.get_or_init(|| cache);
    }

    pub(crate) fn file_acl(&self) -> Option<&FileAcl> {
        self.file_acl.get().map(|acl| &**acl)
    }

    pub(crate) fn set_file_acl(&self, acl: Arc<FileAcl>) {
        self.file_acl.get_or_init(|| acl);
    }

    pub(crate) fn allows_control_characters(&self, is_superuser: bool, principal: Option<&Principal>) -> bool {
        self.config.allow_control_characters || is_superuser || principal.is_some_and(|who| who.subject().superuser)
    }

    pub(crate) fn report_violation(&self, id: &Id, violation: &Violation) {
        self.metrics.violations.inc();
        if let Some(suppressed) = self.log_budget.spend() {
            warn!(
                target: AUDIT,
                event = "protocol_violation",
                reason = violation.reason,
                username = id.username_ref(),
                client_id = &*id.client_id,
                address = id.remote_addr.map(tracing::field::display),
                check = limit_of(violation.code),
                suppressed,
                "packet refused"
            );
        }
    }

    pub(crate) fn report_unstored(&self, message: &Message, failure: &Failure) {
        let kind = (discriminant(failure), failure.advice());
        if let Some(suppressed) = self.log_budget.spend_about(kind, &*message.from.client_id) {
            let (client_id, topic) = (&*message.from.client_id, excerpt(&message.publish.topic));
            warn!(client_id, topic, reason = %failure, check = failure.advice(), suppressed, "message could not be stored");
        }
    }
}

/// The configuration key of the limit that a packet with this Reason Code has exceeded.
pub(crate) fn limit_of(code: u8) -> Option<&'static str> {
    match code {
        code::PACKET_TOO_LARGE => Some("mqtt.max_packet_size"),
        code::RECEIVE_MAXIMUM_EXCEEDED => Some("mqtt.max_inflight"),
        code::TOPIC_ALIAS_INVALID => Some("mqtt.max_topic_aliases"),
        _ => None,
    }
}

/// Runs `work`, and returns the default value if it panics, so that a hook cannot end the calling task. The panic is
/// logged.
pub(crate) async fn guarded<T: Default>(work: impl Future<Output = T>) -> T {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_default()
}

/// A faster `Box::pin`, for code that runs for every message. It allocates first, so that a large future is built in
/// place and not copied.
#[inline(always)]
pub(crate) fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
