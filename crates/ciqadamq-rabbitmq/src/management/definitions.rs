//! `POST /api/definitions`: imports the users, permissions, exchanges, queues, bindings and policies of the one virtual host.

use std::collections::BTreeMap;

use ciqadamq_core::{Profile, QueueError, ResourcePermissions, TopicPermissions};
use futures::future::try_join_all;
use serde_json::json;
use tokio::task::coop::consume_budget;
use tokio::task::{block_in_place, yield_now};
use tracing::warn;

use super::reply::{Reply, Response};
use super::{Call, users};
use crate::accounts::{CONCURRENT_CHANGES, Order};
use crate::definitions::{Document, Rows, Users};
use crate::exchanges::{BindingEntry, ExistingBindings};
use crate::fields::{self, Fields};
use crate::import::notes_on_file;
use crate::password::Password;
use crate::queues::{CONCURRENT_BINDINGS, Layout, QueueEntry};

/// The most rows in one request. The largest body has room for fewer rows of an export, but for millions of bare names.
const ROWS_MAX: usize = 500_000;
/// How many queues are merged at once. With a commit for each, 45,000 would not fit into the time of one request.
const CONCURRENT_QUEUES: usize = 32;

/// What a document adds to one user or overwrites.
struct Update {
    name: String,
    /// `None` if the document has only permissions for the user.
    password: Option<Password>,
    tags: Option<Vec<String>>,
    limits: BTreeMap<String, i64>,
    resources: Option<ResourcePermissions>,
    topics: Vec<TopicPermissions>,
}

impl Call {
    /// Imports a definitions document. This adds and overwrites, but deletes nothing.
    pub(super) async fn merge_definitions(&self) -> Response {
        self.merge_document(true).await
    }

    /// Imports the export of a single virtual host, which has no users.
    pub(super) async fn merge_vhost_definitions(&self) -> Response {
        self.merge_document(false).await
    }

    /// A dry run comes first, so an invalid document changes nothing. The response has a body only if a part is left out.
    async fn merge_document(&self, with_users: bool) -> Response {
        let vhost = &self.profile.vhost;
        // Reading a large document takes seconds, and MQTT connections share the thread.
        let text = block_in_place(|| fields::decode(&self.body))?;
        let (users, layout, mut left_out) = block_in_place(|| -> Result<_, Reply> {
            let document = Document::parse(&text)?;
            if document.row_count > ROWS_MAX {
                let reason = format!("the definitions may have {ROWS_MAX} rows; use `ciqadamq import rabbitmq`");
                return Err(Reply::bad_request(reason));
            }
            let users = with_users.then(|| Users::read(&document, vhost)).transpose()?;
            Ok((users, Layout::read(&document, vhost, self.user.superuser)?, notes_on_file(&document, vhost)?))
        })?;
        for dry_run in [true, false] {
            let order = Order { dry_run, ..self.order() };
            if let Some(users) = &users {
                self.merge_users(order, users).await?;
            }
            let of_exchanges = self.merge_exchanges(order, &layout).await?;
            let of_queues = self.merge_queues(order, &layout).await?;
            self.merge_bindings(order, &layout).await?;
            let of_policies = self.merge_policies(order, &layout).await?;
            if !dry_run {
                left_out.extend([of_exchanges, of_queues, of_policies].concat());
            }
        }
        // Log the notes too, because many clients do not show the response's body.
        for note in &left_out {
            warn!(note, by = self.by, "a part of the definitions is left out");
        }
        if left_out.is_empty() { Reply::done() } else { Reply::ok(&json!({"left_out": left_out})) }
    }

    /// Reads one batch of users at a time, because a copy of all of them would be larger than the document.
    async fn merge_users(&self, order: Order<'_>, users: &Users<'_>) -> Result<(), Reply> {
        let mut all = users.iter();
        loop {
            let mut batch = Vec::new();
            block_in_place(|| -> Result<(), Reply> {
                while batch.len() < CONCURRENT_CHANGES
                    && let Some((name, rows)) = all.next().transpose()?
                {
                    batch.extend(read_update(name, rows, order.dry_run)?);
                }
                Ok(())
            })?;
            if batch.is_empty() {
                return Ok(());
            }
            try_join_all(batch.iter().map(|update| self.merge(order, update))).await?;
            yield_now().await;
        }
    }

    /// Returns a note for each part that is left out, as `merge_exchanges` and `merge_policies` do.
    async fn merge_queues(&self, order: Order<'_>, layout: &Layout) -> Result<Vec<String>, Reply> {
        let mut notes: Vec<String> =
            layout.gaps.iter().map(|(queue, gap)| format!("{queue:?} {}.", gap.reason())).collect();
        for batch in Vec::from_iter(layout.queues.values()).chunks(CONCURRENT_QUEUES) {
            notes.extend(
                try_join_all(batch.iter().map(|entry| self.merge_queue(order, entry))).await?.into_iter().flatten(),
            );
            yield_now().await;
        }
        Ok(notes)
    }

    async fn merge_queue(&self, order: Order<'_>, entry: &QueueEntry) -> Result<Option<String>, Reply> {
        let queue = &entry.name;
        let merged = self.app.merge_queue(order, entry).await.map_err(|error| refusal("queue", queue, error))?;
        Ok(merged.differs_in.map(|setting| format!("Queue {queue:?} keeps its own value of {setting}.")))
    }

    async fn merge_exchanges(&self, order: Order<'_>, layout: &Layout) -> Result<Vec<String>, Reply> {
        let unsupported = |exchange: &String| format!("Exchange {exchange:?} has a type that is not supported.");
        let mut notes: Vec<String> = layout.plugin_exchanges.iter().map(unsupported).collect();
        for (name, entry) in &layout.exchanges {
            let merged =
                self.app.merge_exchange(order, entry).await.map_err(|error| refusal("exchange", name, error))?;
            notes.extend(
                merged.differs_in.map(|setting| format!("Exchange {name:?} keeps its own value of {setting}.")),
            );
            consume_budget().await;
        }
        Ok(notes)
    }

    async fn merge_policies(&self, order: Order<'_>, layout: &Layout) -> Result<Vec<String>, Reply> {
        let mut notes = layout.policy_notes.clone();
        for entry in &layout.policies {
            match self.app.merge_policy(order, entry).await {
                Ok(_) => {}
                Err(error @ QueueError::Unavailable(_)) => return Err(error.into()),
                Err(error) => notes.push(format!("Policy {:?} is not imported: {error}.", entry.name)),
            }
            consume_budget().await;
        }
        if !layout.policies.is_empty() {
            self.app.await_policies(order).await?;
        }
        Ok(notes)
    }

    async fn merge_bindings(&self, order: Order<'_>, layout: &Layout) -> Result<(), Reply> {
        let mut existing = ExistingBindings::default();
        for batch in layout.bindings.chunks(CONCURRENT_BINDINGS) {
            existing.read(&self.app, batch);
            try_join_all(batch.iter().map(|entry| self.merge_binding(order, entry, &existing))).await?;
            yield_now().await;
        }
        Ok(())
    }

    async fn merge_binding(
        &self,
        order: Order<'_>,
        entry: &BindingEntry,
        existing: &ExistingBindings,
    ) -> Result<bool, Reply> {
        let merged = self.app.merge_binding(order, entry, existing).await;
        merged.map_err(|error| refusal("a binding of", &entry.destination, error))
    }

    async fn merge(&self, order: Order<'_>, update: &Update) -> Result<(), Reply> {
        let edit = |profile: &mut Profile| {
            if let Some(tags) = &update.tags {
                profile.tags.clone_from(tags);
            }
            profile.limits.extend(update.limits.clone());
            profile.resources = update.resources.clone().or(profile.resources.take());
            update.topics.iter().for_each(|row| profile.set_topics(row.clone()));
        };
        match self.app.accounts.change(order, &update.name, update.password.as_ref(), edit).await {
            Ok(_) => Ok(()),
            Err(error) if error.is_temporary() => Err(error.into()),
            Err(error) => Err(Reply::bad_request(format!("user {:?}: {error}", update.name))),
        }
    }
}

fn refusal(kind: &str, name: &str, error: QueueError) -> Reply {
    match error {
        QueueError::Unavailable(_) => Reply::from(error),
        _ => Reply::bad_request(format!("{kind} {name:?}: {error}")),
    }
}

/// `None` if the user has only permissions in other virtual hosts. Only the dry run compiles the regexes to check them.
fn read_update(name: &str, rows: Rows<'_>, dry_run: bool) -> Result<Option<Update>, Reply> {
    if rows.user.is_none() && rows.any_permission().is_none() {
        return Ok(None);
    }
    let regex = |row: Fields<'_>, key: &str| if dry_run { row.regex(key) } else { row.text(key).map(String::from) };
    let (user, password) = rows.user.unzip();
    Ok(Some(Update {
        name: name.into(),
        password,
        tags: user.map(users::required_tags).transpose()?,
        limits: user.map(Fields::limits).transpose()?.flatten().unwrap_or_default(),
        resources: rows.resources.map(|row| row.resources(regex)).transpose()?,
        topics: rows.topics.iter().map(|row| row.topics(regex)).collect::<Result<_, _>>()?,
    }))
}
