//! The part of RabbitMQ's management API that provisioning code uses: its routes, and who may call them.

mod bindings;
mod certificates;
mod connections;
mod definitions;
mod exchanges;
mod export;
mod listing;
mod node;
mod permissions;
mod policies;
mod publish;
mod queues;
mod rates;
mod reply;
mod server;
mod users;

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use ciqadamq_core::{Account, Destination, ExchangeName, Profile, User};
use hyper::StatusCode;
use serde_json::json;

use self::permissions::Table;
pub(crate) use self::rates::{Rates, measure_rates};
use self::reply::{Reply, Response};
pub(crate) use self::server::{bind, serve};
use crate::accounts::Order;
use crate::fields::{self, Fields, Input, InputError};
use crate::plugin::App;

/// What a user's tags allow. Each role includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Management,
    Monitoring,
    Administrator,
}

impl Role {
    fn of(profile: &Profile) -> Option<Self> {
        let role = |tag: &String| match tag.as_str() {
            "administrator" => Some(Self::Administrator),
            "monitoring" => Some(Self::Monitoring),
            "management" | "policymaker" => Some(Self::Management),
            _ => None,
        };
        profile.tags.iter().filter_map(role).max()
    }

    fn needed_for(method: &str, path: &[&str]) -> Self {
        match (method, path) {
            ("GET", ["whoami" | "overview" | "version" | "cluster-name" | "vhosts"])
            | ("GET", ["health" | "healthchecks" | "aliveness-test" | "vhost-limits", ..])
            | (_, ["queues" | "exchanges" | "bindings" | "policies" | "operator-policies", ..]) => Self::Management,
            ("GET", ["connections" | "nodes", ..]) => Self::Monitoring,
            _ => Self::Administrator,
        }
    }
}

/// An authenticated and authorised request. A long response keeps a clone until it is sent.
#[derive(Clone)]
struct Call {
    app: Arc<App>,
    user: Account,
    /// The caller's profile. Its virtual host is the one that the broker serves.
    profile: Arc<Profile>,
    /// The caller's name in the audit log.
    by: String,
    peer: SocketAddr,
    query: HashMap<String, String>,
    body: Bytes,
}

impl Call {
    /// `path` holds the decoded segments after `/api`.
    async fn route(&self, method: &str, path: &[&str]) -> Response {
        let table = Table::named;
        match (method, path) {
            ("GET", ["whoami"]) => {
                Reply::ok(&json!({"name": self.user.username, "tags": self.profile.tags, "is_internal_user": true}))
            }
            ("GET", ["overview"]) => self.overview().await,
            ("GET", ["version"]) => Reply::ok(&json!(node::API_VERSION)),
            ("GET", ["cluster-name"]) => Reply::ok(&json!({"name": node::PRODUCT})),
            ("GET", ["nodes"]) => self.nodes().await,
            ("GET", ["nodes", name]) if *name == node::name(self.app.scx.node.id()) => self.show(self.node()),
            ("GET", ["health", "checks", "certificate-expiration", within, unit]) => {
                self.certificate_check(within, unit).await
            }
            ("GET", ["health", "checks", check @ ..]) => self.health_check(check),
            ("GET", ["healthchecks", "node"]) => self.readiness(),
            ("GET", ["aliveness-test", vhost]) => self.in_vhost(vhost)?.readiness(),

            ("GET", ["vhosts"]) => Reply::ok(&json!([self.vhost()])),
            ("GET", ["vhosts", vhost]) => Reply::ok(&self.in_vhost(vhost)?.vhost()),
            ("PUT", ["vhosts", vhost]) if *vhost == self.profile.vhost => Reply::done(),
            ("GET", ["vhosts", vhost, name]) => self.in_vhost(vhost)?.list_rows(table(name)?).await,
            ("GET", ["vhost-limits"]) => Reply::ok(&json!([])),
            ("GET", ["vhost-limits", vhost]) => self.in_vhost(vhost).and(Reply::ok(&json!([]))),
            ("DELETE", ["vhost-limits", vhost, _]) => self.in_vhost(vhost).and(Reply::done()),

            ("GET", ["users"]) => self.list_users(|_| true).await,
            ("GET", ["users", "without-permissions"]) => {
                self.list_users(|user| user.password.profile().is_some_and(|own| own.resources.is_none())).await
            }
            ("POST", ["users", "bulk-delete"]) => self.delete_users().await,
            ("GET", ["users", user]) => self.show(users::describe(&*self.find_user(user)?)),
            ("PUT", ["users", user]) => self.put_user(user).await,
            ("DELETE", ["users", user]) => self.delete_user(user).await,
            ("GET", ["users", user, name]) => Reply::ok(&table(name)?.rows(&*self.find_user(user)?).into()),
            ("GET", ["user-limits"]) => self.list_rows(Table::Limits).await,
            ("GET", ["user-limits", user]) => Reply::ok(&Table::Limits.rows(&*self.find_user(user)?).into()),
            ("PUT", ["user-limits", user, limit]) => self.put_limit(user, limit).await,
            ("DELETE", ["user-limits", user, limit]) => self.delete_limit(user, limit).await,

            ("GET", [name @ ("permissions" | "topic-permissions")]) => self.list_rows(table(name)?).await,
            ("GET", [name @ ("permissions" | "topic-permissions"), vhost, user]) => {
                self.in_vhost(vhost)?.get_rows(table(name)?, user)
            }
            ("PUT", ["permissions", vhost, user]) => self.put_resources(vhost, user).await,
            ("PUT", ["topic-permissions", vhost, user]) => self.put_topics(vhost, user).await,
            ("DELETE", ["permissions", vhost, user]) => self.in_vhost(vhost)?.delete_resources(user).await,
            ("DELETE", ["topic-permissions", vhost, user]) => self.in_vhost(vhost)?.delete_topics(user, None).await,
            ("DELETE", ["topic-permissions", vhost, user, exchange]) => {
                self.in_vhost(vhost)?.delete_topics(user, Some(exchange)).await
            }

            ("GET", ["connections"]) => self.list_connections(None).await,
            ("GET", ["connections", "username", user]) => self.list_connections(Some(user)).await,
            ("GET", ["connections", name]) => self.get_connection(name).await,
            ("DELETE", ["connections", "username", user]) => self.close_connections_of(user).await,
            ("DELETE", ["connections", name]) => self.close_connection(name).await,

            ("GET", ["definitions"]) => self.export().await,
            ("GET", ["definitions", vhost]) => self.in_vhost(vhost)?.export_vhost().await,
            ("POST", ["definitions"]) => self.merge_definitions().await,
            ("POST", ["definitions", vhost]) => self.in_vhost(vhost)?.merge_vhost_definitions().await,
            ("POST", ["exchanges", vhost, exchange, "publish"]) => self.in_vhost(vhost)?.publish(exchange).await,
            (_, ["policies", rest @ ..]) => self.route_policies(method, false, rest).await,
            (_, ["operator-policies", rest @ ..]) => self.route_policies(method, true, rest).await,
            (_, ["queues" | "bindings" | "exchanges", ..]) => self.route_queues(method, path).await,

            (
                _,
                ["users" | "definitions"] | ["users" | "connections", _] | ["permissions" | "topic-permissions", _, _],
            ) => Err(Reply::empty(StatusCode::METHOD_NOT_ALLOWED)),
            _ => Err(Reply::unsupported()),
        }
    }

    async fn route_queues(&self, method: &str, path: &[&str]) -> Response {
        let exchange = ExchangeName::from_resource;
        let queue = |name: &str| Destination::Queue(name.into());
        match (method, path) {
            ("GET", ["queues"] | ["queues", "detailed"]) => self.list_queues().await,
            ("GET", ["queues", vhost]) => self.viewing(vhost)?.list_queues().await,
            ("GET", ["queues", vhost, name]) => self.viewing(vhost)?.get_queue(name),
            ("PUT", ["queues", vhost, name]) => self.viewing(vhost)?.put_queue(name).await,
            ("DELETE", ["queues", vhost, name]) => self.viewing(vhost)?.delete_queue(name).await,
            ("DELETE", ["queues", vhost, name, "contents"]) => self.viewing(vhost)?.purge_queue(name).await,
            ("GET", ["queues", vhost, name, "bindings"]) => {
                self.viewing(vhost)?.list_bindings_to(&queue(name), None).await
            }

            ("GET", ["exchanges"]) => self.list_exchanges().await,
            ("GET", ["exchanges", vhost]) => self.viewing(vhost)?.list_exchanges().await,
            ("GET", ["exchanges", vhost, name]) => self.viewing(vhost)?.get_exchange(&exchange(name)),
            ("PUT", ["exchanges", vhost, name]) => self.viewing(vhost)?.put_exchange(&exchange(name)).await,
            ("DELETE", ["exchanges", vhost, name]) => self.viewing(vhost)?.delete_exchange(&exchange(name)).await,
            ("GET", ["exchanges", vhost, name, "bindings", "source"]) => {
                self.viewing(vhost)?.list_bindings(Some(&exchange(name))).await
            }
            ("GET", ["exchanges", vhost, name, "bindings", "destination"]) => {
                self.viewing(vhost)?.list_bindings_to(&Destination::Exchange(exchange(name)), None).await
            }

            ("GET", ["bindings"]) => self.list_bindings(None).await,
            ("GET", ["bindings", vhost]) => self.viewing(vhost)?.list_bindings(None).await,
            (_, ["bindings", vhost, "e", source, kind @ ("q" | "e"), name, rest @ ..]) => {
                let destination = if *kind == "q" { queue(name) } else { Destination::Exchange(exchange(name)) };
                self.viewing(vhost)?.route_binding(method, exchange(source), &destination, rest).await
            }
            _ => Err(Reply::unsupported()),
        }
    }

    fn in_vhost(&self, vhost: &str) -> Result<&Self, Reply> {
        if vhost == self.profile.vhost { Ok(self) } else { Err(Reply::not_found()) }
    }

    fn find_user(&self, name: &str) -> Result<Arc<User>, Reply> {
        self.app.deps.directory.get(name)?.ok_or_else(Reply::not_found)
    }

    /// The body's text, whatever its Content-Type says. An empty body is an empty object.
    fn text(&self) -> Input<Cow<'_, str>> {
        if self.body.is_empty() { Ok("{}".into()) } else { fields::decode(&self.body) }
    }

    /// Parses the body as one JSON object, and returns what `read` takes from it.
    fn read<T, E: From<InputError>>(&self, read: impl FnOnce(Fields<'_>) -> Result<T, E>) -> Result<T, E> {
        read(Fields::parse(&self.text()?)?)
    }

    fn order(&self) -> Order<'_> {
        Order { by: &self.by, peer: Some(self.peer), vhost: &self.profile.vhost, userid_pattern: None, dry_run: false }
    }
}
