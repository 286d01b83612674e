//! Subscribing and unsubscribing.
//!
//! The log serves the subscriptions of persistent sessions and all shared ones, and counts the places of `$limit` and
//! `$exclusive` filters. The other subscriptions are in this node's router.
//!
//! A subscription that the log already has is not proposed again, unless Retained Messages are due.
//!
//! rmqtt lists one subscription for each filter. MQTT allows one for each group too, so a Shared Subscription is listed
//! as `$share/group/filter`.

mod epoch;
mod parts;
mod work;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::ensure;
use ciqadamq_codec::{from_subscription, to_subscription};
use ciqadamq_core::{FilterPrefix, Principal, ServiceRefusal, excerpt, is_valid_filter, split_prefix};
use ciqadamq_session_log::{Availability, Fault};
use ciqadamq_session_state::{self as state, DiscardCause, HolderKind, Refusal, Request, SubscriptionKey, UserEvent};
use futures::future::join_all;
use rmqtt::codec::v5::{RetainHandling, SubscribeAckReason};
use rmqtt::hook::Hook;
use rmqtt::types::{Reason, SharedGroup, Subscribe, SubscribeReturn, TopicFilter, Unsubscribe};
use tokio::sync::MutexGuard;
use tokio::time::timeout;
use tracing::{debug, warn};

use self::parts::Part;
use crate::base::close::Close;
use crate::base::env::Env;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::limits::holder::Holder;
use crate::base::mailbox::queue::Mark;
use crate::base::message::is_too_deep;
use crate::delivery::cluster::Cluster;
use crate::delivery::replay::Replay;
use crate::delivery::routing::Routing;
use crate::replica::view::name;
use crate::replica::{Commit, Committed, Flush, Replica};
use crate::sessions::access::owners::Owners;
use crate::sessions::access::{event_topics, plugin_acl};
use crate::sessions::retention::Retention;
use crate::sessions::rewrites::Rewrites;
use crate::sessions::session::{Session, SubscriptionChanges, identity, list};

/// Changes the subscriptions of connected sessions, through [`Changes`].
pub(crate) struct Subscriptions {
    env: Arc<Env>,
    replica: Arc<Replica>,
    routing: Arc<Routing>,
    cluster: Arc<Cluster>,
    owners: Arc<Owners>,
    retention: Arc<Retention>,
    replay: Replay,
    rewrites: Arc<Rewrites>,
}

impl Subscriptions {
    pub(crate) fn new(
        env: Arc<Env>,
        replica: Arc<Replica>,
        routing: Arc<Routing>,
        cluster: Arc<Cluster>,
        owners: Arc<Owners>,
        retention: Arc<Retention>,
        replay: Replay,
    ) -> Self {
        let rewrites = Arc::new(Rewrites::new(env.clone()));
        Self { env, replica, routing, cluster, owners, retention, replay, rewrites }
    }

    pub(crate) fn rewrites(&self) -> &Arc<Rewrites> {
        &self.rewrites
    }

    /// Takes an ended connection's subscriptions out of the router.
    pub(crate) async fn remove_routes(&self, session: &Session) {
        if !session.is_persistent {
            // Wait for a change that a plugin has begun. That change has a time limit, and no further one can begin.
            let _lock = session.changing.lock().await;
            for subscription in list(&session.engine).await {
                if !subscription.opts.has_shared_group() {
                    self.routing.remove_route(&session.engine.id, &subscription.topic_filter).await;
                }
            }
            session.account.as_ref().inspect(|account| account.remove_unlogged(u64::MAX));
        }
    }
}

/// Changes to one session's subscriptions that share a commit, unless they are very many or costly. The session sends nothing until this is dropped.
pub(crate) struct Changes<'a> {
    parent: &'a Subscriptions,
    session: &'a Session,
    hooks: Arc<dyn Hook>,
    /// The proposals, in order. The log refuses a subscription to a group that has been declared meanwhile.
    commits: Vec<Commit>,
    /// The last of the proposals that have been taken out of `commits`.
    last_committed: Option<Committed>,
    part: Part,
    /// Why a part has failed. The client has been granted its filters, so all changes fail with it.
    failure: Option<Failure>,
    /// Whether an earlier `Changes` has failed or was cancelled, and its proposals may still be applied.
    follows_pending: bool,
    /// Whether a subscription was not proposed, because the log has it already.
    has_redundant: bool,
    /// The subscriptions that a persistent session did not have before.
    additions: Vec<(TopicFilter, Option<SharedGroup>)>,
    has_removals: bool,
    has_routes: bool,
    /// The bytes that new logged subscriptions take in the user's account until the log has committed them.
    uncommitted_bytes: u64,
    /// Whether the authentication service has failed to answer about a filter. It is then not asked about further ones.
    is_service_unavailable: bool,
    /// The subscriptions that get earlier messages, and whether those include the Retained Messages.
    replays: Vec<(Subscribe, bool)>,
    mark: Mark,
    lock: MutexGuard<'a, SubscriptionChanges>,
}

impl<'a> Changes<'a> {
    pub(crate) async fn begin(parent: &'a Subscriptions, session: &'a Session) -> Result<Self, Failure> {
        let lock = timeout(COMMIT_WAIT, session.changing.lock()).await.map_err(|_| Failure::TimedOut)?;
        let mark = session.mailbox.with(|state| {
            state.subscribing += 1;
            (!state.has_ended).then(|| state.queue.mark())
        });
        let (mark, hooks) =
            (mark.ok_or(Refusal::Stale)?, parent.env.scx().extends.hook_mgr().hook(session.engine.clone()));
        Ok(Self {
            parent,
            session,
            hooks,
            commits: Vec::new(),
            last_committed: None,
            part: Part::default(),
            failure: None,
            follows_pending: lock.may_be_pending,
            has_redundant: false,
            additions: Vec::new(),
            has_removals: false,
            has_routes: false,
            uncommitted_bytes: 0,
            is_service_unavailable: false,
            replays: Vec::new(),
            mark,
            lock,
        })
    }

    /// Waits until the changes are durable and in effect on every node.
    pub(crate) async fn commit(mut self) -> Result<(), Failure> {
        let (parent, replica) = (self.parent, &self.parent.replica);
        self.failure.take().map_or(Ok(()), Err)?;
        self.await_commits().await?;
        if let Some(committed) = self.last_committed {
            // A connection's proposals are applied in order.
            self.lock.may_be_pending = false;
            let must_last = self.has_removals && self.session.is_persistent || !self.additions.is_empty();
            if must_last && let Err(failure) = committed.durable() {
                // The client's next connection must not find these in memory, and take them for stored.
                for (filter, group) in std::mem::take(&mut self.additions) {
                    self.remove(&filter, group.as_ref()).await.map_err(Failure::other)?;
                }
                return Err(failure);
            }
            replica.reach_everywhere(committed.index).await?;
        } else if self.has_redundant
            && let Some(index) = replica.log.recent_reroute(self.session.handle.session)
        {
            replica.reach_everywhere(index).await?;
        }
        if let Some(forwarding) = parent.cluster.forwarding().filter(|_| self.has_routes) {
            forwarding.announced().await;
            // Wait for a lease. The replica then has every Retained Message that was not forwarded to the new routes.
            replica.hold().await;
        }
        parent.replay.replay(self.session, std::mem::take(&mut self.replays), self.mark).await;
        Ok(())
    }

    /// Subscribes if the hooks allow it.
    pub(crate) async fn subscribe(&mut self, subscription: Subscribe) -> SubscribeReturn {
        if self.is_service_unavailable || self.failure.is_some() {
            return SubscribeReturn::new_failure(SubscribeAckReason::ImplementationSpecificError);
        }
        let outcome = self.try_subscribe(subscription).await.unwrap_or_else(|error| {
            debug!(client_id = &*self.session.engine.id.client_id, %error, "subscription refused");
            SubscribeReturn::new_failure(SubscribeAckReason::UnspecifiedError)
        });
        match outcome.ack_reason {
            SubscribeAckReason::NotAuthorized => self.parent.env.scx().metrics.client_subscribe_auth_error_inc(),
            SubscribeAckReason::ImplementationSpecificError if self.has_service_user() => self.close_without_verdict(),
            _ if outcome.failure() => self.parent.env.scx().metrics.client_subscribe_error_inc(),
            _ => {}
        }
        outcome
    }

    /// Unsubscribes, and returns whether the subscription existed.
    pub(crate) async fn unsubscribe(&mut self, mut request: Unsubscribe) -> anyhow::Result<bool> {
        if self.is_epoch(&request.topic_filter, request.shared_group.as_ref()) && self.unsubscribe_from_epoch().await? {
            return Ok(true);
        }
        if let Some(rewritten) = self.hooks.client_unsubscribe(&request).await {
            request.topic_filter = rewritten;
        }
        let (filter, group) = (&request.topic_filter, request.shared_group.as_ref());
        let subscriptions = self.session.engine.subscriptions().await?;
        if subscriptions.read().await.get(&name(filter, group)).is_none_or(|options| options.shared_group() != group) {
            return Ok(false);
        }
        // Refuse while the disk is broken, because a restart would bring the subscription back.
        if let Some(fault @ Fault::Broken(_)) = self.parent.replica.log.fault().filter(|_| self.session.is_persistent) {
            return Err(fault.into());
        }
        self.remove(filter, group).await?;
        self.has_removals = true;
        self.hooks.session_unsubscribed(request).await;
        Ok(true)
    }

    /// Removes the forbidden subscriptions of a resumed session. The remaining ones get the messages that
    /// rmqtt-message-storage holds for them.
    pub(crate) async fn resume(&mut self) -> anyhow::Result<()> {
        if self.has_service_user() {
            self.remove_denied_by_service().await?;
        }
        let kept = self.remove_forbidden().await?;
        self.replays.extend(kept.into_iter().map(|subscription| (subscription, false)));
        Ok(())
    }

    /// Removes the subscriptions that this node's ACL forbids, and returns the others.
    pub(crate) async fn remove_forbidden(&mut self) -> anyhow::Result<Vec<Subscribe>> {
        let mut kept = Vec::new();
        let who = identity(&self.session.engine.id, self.session.caller.principal.clone());
        for subscription in list(&self.session.engine).await {
            let is_allowed = self.parent.owners.may_keep(&who, &to_subscription(&subscription))
                && plugin_acl::may_keep(&self.parent.owners, self.session, &subscription).await;
            if is_allowed {
                kept.push(subscription);
            } else {
                self.session.may_hold_forbidden.store(true, Ordering::Release);
                // The signal ends the early encoding, which would bypass the check of each message.
                self.session.mailbox.signal();
                self.remove(&subscription.topic_filter, subscription.opts.shared_group()).await?;
            }
        }
        Ok(kept)
    }

    fn has_service_user(&self) -> bool {
        self.session.caller.principal().is_some_and(|principal| principal.service().is_some())
    }

    /// Closes the connection because the service has not answered. Many clients ignore a failure in SUBACK, but all
    /// subscribe again after a reconnect.
    fn close_without_verdict(&mut self) {
        self.is_service_unavailable = true;
        let reason = Reason::from(ServiceRefusal::Unavailable.to_string());
        self.session.mailbox.request_close(Close::new(SubscribeAckReason::ImplementationSpecificError.into(), reason));
    }

    /// Asks the service about each stored subscription, and removes the denied ones. The service does not report
    /// changes, so each login asks again. The login fails if the service does not answer.
    async fn remove_denied_by_service(&mut self) -> anyhow::Result<()> {
        let Some(admission) = self.parent.owners.admission() else { return Ok(()) };
        let who = identity(&self.session.engine.id, self.session.caller.principal.clone());
        let service = self.session.caller.principal().and_then(Principal::service);
        let subscriptions = list(&self.session.engine).await;
        let mut unchecked = subscriptions.as_slice();
        // The first check runs alone, because it caches the permissions that all subscriptions share.
        let mut at_once = 1;
        while !unchecked.is_empty() {
            let (batch, rest) = unchecked.split_at(at_once.clamp(1, unchecked.len()));
            let checks = batch.iter().map(|Subscribe { topic_filter, opts }| {
                let prefix = FilterPrefix::of(opts.shared_group().map(|name| &**name), opts.limit_subs());
                admission.confirm_subscription(&who, prefix, topic_filter, opts.qos().value())
            });
            let verdicts = join_all(checks.collect::<Vec<_>>()).await;
            for (Subscribe { topic_filter, opts }, verdict) in batch.iter().zip(verdicts) {
                match verdict {
                    Err(ServiceRefusal::Denied) => self.remove(topic_filter, opts.shared_group()).await?,
                    verdict => verdict?,
                }
            }
            unchecked = rest;
            at_once = service.map_or(1, |service| service.concurrent_checks());
        }
        Ok(())
    }

    async fn try_subscribe(&mut self, mut subscription: Subscribe) -> anyhow::Result<SubscribeReturn> {
        let (parent, session) = (self.parent, self.session);
        if self.is_epoch(&subscription.topic_filter, subscription.opts.shared_group()) {
            return self.subscribe_to_epoch(&subscription).await;
        }
        if let Some(rewritten) = self.hooks.client_subscribe(&subscription).await {
            subscription.topic_filter = rewritten;
        }
        if let Some(verdict) = self.hooks.client_subscribe_check_acl(&subscription).await {
            let Some(granted) = verdict.success() else { return Ok(verdict) };
            subscription.opts.set_qos(subscription.opts.qos().less_value(granted));
        }
        if !event_topics::allows(&parent.owners, &subscription.topic_filter, session.caller.is_superuser()) {
            return Ok(SubscribeReturn::new_failure(SubscribeAckReason::NotAuthorized));
        }
        if let Err(reason) = self.fit_to_declared_group(&mut subscription) {
            return Ok(SubscribeReturn::new_failure(reason));
        }
        let mut logged = to_subscription(&subscription);
        if parent.env.settings().one_copy_per_session {
            // Overlapping MQTT 5 subscriptions share one copy, in the log and in the router.
            logged.options.is_v5 = true;
            subscription = from_subscription(&logged);
        }
        let Subscribe { topic_filter: filter, opts: options } = &subscription;
        let name = name(filter, options.shared_group());
        let has_valid_prefix = split_prefix(&name).is_ok_and(|(_, rest)| *rest == **filter);
        if !has_valid_prefix || is_valid_filter(filter).is_err() || is_too_deep(filter) {
            return Ok(SubscribeReturn::new_failure(SubscribeAckReason::TopicFilterInvalid));
        }
        if !self.may_join(&logged.key) {
            self.report_untrusted(&name);
            return Ok(SubscribeReturn::new_failure(SubscribeAckReason::NotAuthorized));
        }
        let listed = session.engine.subscriptions().await?.read().await.get(&name).cloned();
        let is_new = listed.is_none();
        if session.is_persistent && listed.as_ref() != Some(options) && !parent.replica.log.is_durable() {
            let is_full = matches!(parent.replica.check_disk(), Err(Failure::Disk(Fault::DiskFull(_))));
            let reason = if is_full { SubscribeAckReason::QuotaExceeded } else { SubscribeAckReason::UnspecifiedError };
            return Ok(SubscribeReturn::new_failure(reason));
        }
        self.wait_for_turn(&logged, is_new).await.inspect_err(|failure| self.failure = Some(failure.clone()))?;
        let bytes = if is_new { logged.key.memory_bytes() } else { 0 };
        if is_new && !(self.fits_store(bytes) && self.reserve(bytes)) {
            return Ok(SubscribeReturn::new_failure(SubscribeAckReason::QuotaExceeded));
        }
        if let Some(limit) = options.limit_subs().filter(|_| is_new) {
            self.take_place(filter, limit, logged).await?;
        } else if listed.as_ref() == Some(options) && self.is_redundant(&logged) {
            self.has_redundant = true;
        } else if self.is_logged(&logged.key) {
            let commit = self.request(Request::Subscribe(logged)).await?;
            self.commits.push(commit);
        }
        if !session.is_persistent && !options.has_shared_group() {
            parent.routing.add_route(&session.engine.id, filter, options, is_new).await?;
            self.has_routes = true;
            // The log will never count this subscription, so its bytes must stay in this node's part of the account.
            self.uncommitted_bytes -= bytes;
        }
        self.additions
            .extend((is_new && session.is_persistent).then(|| (filter.clone(), options.shared_group().cloned())));
        let previous = session.engine.subscriptions_add(name, options.clone()).await?;
        parent.rewrites.schedule(session);
        let wants_retained = match options.retain_handling() {
            _ if options.has_shared_group() || session.is_persistent && parent.retention.logs_retained() => false,
            None | Some(RetainHandling::AtSubscribe) => true,
            Some(RetainHandling::AtSubscribeNew) => is_new,
            Some(RetainHandling::NoAtSubscribe) => false,
        };
        self.replays.push((subscription.clone(), wants_retained));
        let granted = SubscribeReturn::new_success(options.qos(), previous);
        self.hooks.session_subscribed(subscription).await;
        Ok(granted)
    }

    /// Whether proposing a subscription would have no effect. The replica lacks the earlier changes of this `Changes`, so
    /// the caller must also compare with the session's own list.
    fn is_redundant(&self, subscription: &state::Subscription) -> bool {
        let replica = &self.parent.replica;
        // With a lease, the replica has every acknowledged Retained Message and every acknowledged end of a session.
        if self.follows_pending || replica.log.availability() != Availability::Leased {
            return false;
        }
        let now = replica.log.now();
        replica.read(|state| {
            let attached = self.session.logged(state).filter(|logged| logged.handle() == self.session.handle);
            attached.is_some_and(|logged| state.is_redundant_subscription(logged, subscription, now))
        })
    }

    /// Only a trusted login may join a declared group.
    fn may_join(&self, key: &SubscriptionKey) -> bool {
        key.share.is_none()
            || self.session.caller.is_trusted()
            || self.parent.replica.read(|state| state.group_declaration(key).is_none())
    }

    /// Many clients ignore a failure in SUBACK, so the operator must learn of it from the broker.
    fn report_untrusted(&self, filter: &str) {
        let (env, id) = (&self.parent.env, &self.session.engine.id);
        if let Some(suppressed) = env.log_budget().spend() {
            warn!(
                username = id.username_ref(),
                client_id = &*id.client_id,
                filter = excerpt(filter),
                check = "limits.trusted_users",
                suppressed,
                "only a trusted login can join a declared group"
            );
        }
    }

    /// Whether the sessions' part of the store has room for a new subscription.
    fn fits_store(&self, bytes: u64) -> bool {
        self.parent.replica.read(|state| {
            let logged = self.session.logged(state);
            let fits =
                logged.is_none_or(|logged| state.has_room_for_subscriptions(logged, self.uncommitted_bytes + bytes));
            if !fits {
                self.parent.env.metrics().discards.note_refusal(state, &Holder::store(), DiscardCause::SessionsFull);
            }
            fits
        })
    }

    /// Reserves room for a new subscription in the user's account, and returns whether there was enough.
    fn reserve(&mut self, bytes: u64) -> bool {
        let Self { parent, session, .. } = *self;
        let discards = &parent.env.metrics().discards;
        let is_reserved = session.account.as_ref().is_none_or(|account| {
            parent.replica.read(|state| {
                let mut unlogged = 0;
                let is_added = account.add_unlogged(bytes, |sum| {
                    unlogged = sum;
                    session.logged(state).is_none_or(|logged| state.has_room_in_account(logged, sum))
                });
                if is_added {
                    session.watch_account(state, discards, unlogged);
                } else if let Some(principal) = session.caller.principal() {
                    let user = Holder::new(HolderKind::User, principal.userid.as_str());
                    discards.note_refusal(state, &user, DiscardCause::AccountFull);
                }
                is_added
            })
        });
        if is_reserved {
            self.uncommitted_bytes += bytes;
        }
        is_reserved
    }

    /// Subscribes to a filter that has a limit on its subscribers, if a place is free. Clean sessions that subscribed
    /// without a limit count only on their own node.
    async fn take_place(
        &mut self,
        filter: &TopicFilter,
        limit: usize,
        subscription: state::Subscription,
    ) -> anyhow::Result<()> {
        let replica = &self.parent.replica;
        let left = limit.saturating_sub(self.parent.routing.count_unlogged(filter));
        ensure!(
            left == limit || !replica.read(|state| state.has_subscribers(filter, left)),
            Refusal::TooManySubscribers
        );
        let outcome = self.request(Request::Subscribe(subscription)).await?.done().await;
        let outcome = async { replica.reach_everywhere(outcome?.index).await }.await;
        if let Err(failure @ (Failure::NoQuorum | Failure::TimedOut)) = &outcome {
            // Close the connection, because the subscription may exist although the client is told of a refusal.
            self.session.mailbox.request_close(failure.clone().into());
        }
        Ok(outcome?)
    }

    async fn remove(&mut self, filter: &TopicFilter, group: Option<&SharedGroup>) -> anyhow::Result<()> {
        let key = SubscriptionKey { filter: (**filter).into(), share: group.map(|group| (**group).into()) };
        let bytes = key.memory_bytes();
        if self.is_logged(&key) {
            self.add_to_part(bytes, 0).await?;
            let commit = self.request(Request::Unsubscribe(key)).await?;
            self.commits.push(commit);
        }
        if !self.session.is_persistent && group.is_none() {
            self.parent.routing.remove_route(&self.session.engine.id, filter).await;
            self.session.account.as_ref().inspect(|account| account.remove_unlogged(bytes));
        }
        self.session.engine.subscriptions_remove(&name(filter, group)).await?;
        self.parent.rewrites.schedule(self.session);
        Ok(())
    }

    fn is_logged(&self, key: &SubscriptionKey) -> bool {
        let has_place = |session: &state::Session| session.subscriptions.get(key).is_some();
        self.session.is_persistent
            || key.share.is_some()
            // The log publishes an event only if it knows of a subscriber.
            || UserEvent::may_match(&key.filter)
            || self.parent.replica.read(|state| self.session.logged(state).is_some_and(has_place))
    }

    async fn request(&mut self, request: Request) -> Result<Commit, Failure> {
        self.lock.may_be_pending = true;
        self.parent.replica.request(self.session.connection, request, Flush::now_if(self.session.is_persistent)).await
    }
}

impl Drop for Changes<'_> {
    fn drop(&mut self) {
        self.session.account.as_ref().inspect(|account| account.remove_unlogged(self.uncommitted_bytes));
        self.session.mailbox.with(|state| {
            state.subscribing -= 1;
            state.wake();
        });
    }
}
