//! The table of routes, and the modules of their handlers.
//!
//! The table decides who may call each route, and names it in metrics. The router and the OpenAPI document are built from it.

mod acl;
mod amqp_exchanges;
mod amqp_queues;
mod cluster;
mod delayed;
mod diagnosis;
mod failed_logins;
mod failed_messages;
mod groups;
mod import;
mod internal;
mod lanes;
mod listing;
mod members;
mod node;
mod permissions;
mod presence;
mod problems;
mod publish;
mod queues;
mod retained;
mod services;
mod sessions;
mod stats;
mod store;
mod stuck;
mod trace;
mod userids;
mod users;

use std::sync::LazyLock;

use ciqadamq_core::ApiScope::{Backup, Publish, Users};
use salvo::http::Method;
use salvo::{Handler, Router};

use crate::route::{Guard, Operation, Route};
use crate::{console, docs};

pub(crate) const SERVICE_CALL: &str = "/internal/v1/{service}";
const SERVICE_SCOPES: &str = "the scope `backup` to take a backup, and `admin` to restore or import";

const PAGE: &[&str] = &["after", "limit"];
/// The handlers require the scope `admin` for `payloads=true`.
const MESSAGES: &[&str] = &["payloads", "after", "limit"];

/// All routes.
pub(crate) static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    vec![
        Route::new(
            "/api/v1/users",
            [
                get(users::list_users).query(&["limit", "after", "userid", "prefix"]).readable().scope(Users),
                post(users::create_user).scope(Users),
            ],
        ),
        Route::new(
            "/api/v1/users/{username}",
            [
                get(users::read_user).readable().scope(Users),
                patch(users::change_user).scope(Users),
                delete(users::delete_user).scope(Users),
            ],
        ),
        Route::new("/api/v1/users/{username}/failed-logins", [get(failed_logins::list_failed_logins).readable()]),
        Route::new(
            "/api/v1/users/{username}/groups",
            [get(groups::list_groups_of_user).query(&["keep_sessions"]).readable().scope(Users)],
        ),
        Route::new(
            "/api/v1/userids/{userid}",
            [
                get(userids::read_userid).readable().scope(Users),
                patch(userids::change_userid).scope(Users),
                delete(userids::erase_userid).scope(Users),
            ],
        ),
        Route::new(
            "/api/v1/userids/{userid}/logout",
            [post(userids::log_out_userid).scope(Users), delete(userids::clear_logout).scope(Users)],
        ),
        Route::new("/api/v1/userids/{userid}/groups", [get(userids::list_groups_of_userid).readable().scope(Users)]),
        Route::new("/api/v1/userids/{userid}/logins", [get(userids::list_logins_of_userid).readable()]),
        Route::new("/api/v1/bans", [get(userids::list_bans).query(PAGE).readable().scope(Users)]),
        Route::new("/api/v1/presence", [post(presence::query_presence).readable()]),
        Route::new(
            "/api/v1/sessions",
            [get(sessions::list_sessions)
                .query(&["username", "userid", "prefix", "online", "after", "limit"])
                .readable()],
        ),
        Route::new(
            "/api/v1/sessions/{clientid}",
            [get(diagnosis::read_session).readable(), delete(sessions::end_session).query(&["keep_session"])],
        ),
        Route::new(
            "/api/v1/sessions/{clientid}/messages",
            [get(queues::list_messages).query(MESSAGES).readable(), delete(queues::purge_messages)],
        ),
        Route::new("/api/v1/stuck-devices", [get(stuck::list_stuck_devices).query(&["userid"]).readable()]),
        Route::new("/api/v1/groups", [get(groups::list_groups).query(PAGE).readable()]),
        Route::new(
            "/api/v1/groups/{group}",
            [get(groups::read_group).readable(), put(groups::declare_group), delete(groups::delete_group)],
        ),
        Route::new(
            "/api/v1/groups/{group}/messages",
            [get(groups::list_group_messages).query(MESSAGES).readable(), delete(groups::purge_group_messages)],
        ),
        Route::new(
            "/api/v1/groups/{group}/failed",
            [
                get(failed_messages::list_failed_messages).query(&["state", "payloads", "after", "limit"]).readable(),
                delete(failed_messages::delete_failed_messages).query(&["state", "id"]),
            ],
        ),
        Route::new(
            "/api/v1/groups/{group}/failed/retry",
            [post(failed_messages::retry_failed_messages).query(&["state", "id"])],
        ),
        Route::new(
            "/api/v1/groups/{group}/lanes",
            [
                get(lanes::list_lanes).query(&["sender", "id", "after", "limit"]).readable(),
                delete(lanes::empty_lane).query(&["sender", "id"]),
            ],
        ),
        Route::new("/api/v1/groups/{group}/lanes/resume", [post(lanes::resume_lanes).query(&["sender", "id"])]),
        Route::new("/api/v1/problems", [get(problems::list_problems).readable()]).without_data(),
        Route::new("/api/v1/store", [get(store::show_store).query(&["limit", "userid"]).readable()]).without_data(),
        Route::new("/api/v1/delayed", [get(delayed::list_delayed).query(&["username", "after", "limit"]).readable()]),
        Route::new("/api/v1/delayed/{id}", [delete(delayed::cancel_delayed)]),
        Route::new("/api/v1/queues", [get(amqp_queues::list_queues).query(PAGE).readable()]),
        Route::new(
            "/api/v1/queues/{name}",
            [get(amqp_queues::read_queue).readable(), delete(amqp_queues::delete_queue)],
        ),
        Route::new(
            "/api/v1/queues/{name}/messages",
            [get(amqp_queues::list_queue_messages).query(MESSAGES).readable(), delete(amqp_queues::purge_queue)],
        ),
        Route::new("/api/v1/exchanges", [get(amqp_exchanges::list_exchanges).query(PAGE).readable()]),
        Route::new(
            "/api/v1/exchanges/{name}",
            [get(amqp_exchanges::read_exchange).readable(), delete(amqp_exchanges::delete_exchange)],
        ),
        Route::new("/api/v1/trace", [get(trace::stream_trace).query(&["clientid", "username", "seconds"]).readable()]),
        Route::new("/api/v1/publish", [post(publish::publish_messages).scope(Publish)]),
        Route::new("/api/v1/retained", [get(retained::list_retained).query(&["filter", "after", "limit"]).readable()]),
        Route::new("/api/v1/retained/{topic}", [get(retained::read_retained), delete(retained::delete_retained)]),
        Route::new("/api/v1/stats", [get(stats::show_stats).readable()]).without_data(),
        Route::new("/api/v1/stats/history", [get(stats::show_history).query(&["since"]).readable()]).without_data(),
        Route::new("/api/v1/token", [get(node::show_token).any_scope()]).without_data(),
        Route::new("/api/v1/acl/check", [post(acl::check_access).readable()]),
        Route::new("/api/v1/import/rabbitmq", [post(import::import_rabbitmq)]),
        Route::new("/api/v1/cluster", [get(cluster::show_cluster).readable()]).without_data(),
        Route::new("/api/v1/cluster/members", [post(members::add_member)]).without_data(),
        Route::new("/api/v1/cluster/members/{id}", [delete(members::remove_member)]).without_data(),
        Route::new("/api/v1/openapi.json", [get(docs::show_openapi).any_scope()]).without_data(),
        Route::new("/health", [get(node::show_health)]).guarded(Guard::Open).without_data(),
        Route::new("/ready", [get(node::show_ready)]).guarded(Guard::Open).without_data(),
        Route::new("/", [get(console::redirect)]).guarded(Guard::Open).without_data(),
        Route::new("/console", [get(console::show_file)]).guarded(Guard::Open).without_data(),
        Route::new("/console/{file}", [get(console::show_file)]).guarded(Guard::Open).without_data(),
        Route::new("/metrics", [get(node::show_metrics).readable()]).guarded(Guard::Metrics).without_data(),
        Route::new("/docs", [get(docs::show_docs).any_scope()]).guarded(Guard::Docs).without_data(),
        Route::new("/internal/users-full", [get(internal::export_users).query(&["as_stored"]).scope(Backup)])
            .guarded(Guard::Replication)
            .without_data(),
        Route::new("/internal/replicate", [post(internal::replicate)]).guarded(Guard::Replication),
        Route::new(SERVICE_CALL, [post(services::call_service).scope(Backup).needs(SERVICE_SCOPES)])
            .guarded(Guard::Replication)
            .without_data(),
    ]
});

/// The handlers at their paths.
pub(crate) fn router() -> Router {
    ROUTES.iter().map(Route::router).fold(Router::new(), Router::push)
}

/// The route of a request path, and the raw (still percent-encoded) segment of its parameter.
///
/// One trailing slash is ignored, except under `/internal/`, where it could bypass a proxy's rule for the exact path.
pub(crate) fn find(path: &str) -> Option<(&'static Route, Option<&str>)> {
    let path =
        path.strip_suffix('/').filter(|rest| !rest.is_empty() && !path.starts_with("/internal/")).unwrap_or(path);
    ROUTES.iter().find_map(|route| matches(route.path, path).map(|parameter| (route, parameter)))
}

fn matches<'p>(template: &str, path: &'p str) -> Option<Option<&'p str>> {
    let mut actual = path.split('/');
    let mut parameter = None;
    for expected in template.split('/') {
        let segment = actual.next()?;
        if expected.starts_with('{') {
            parameter = Some(segment).filter(|s| !s.is_empty());
            parameter?;
        } else if segment != expected {
            return None;
        }
    }
    actual.next().is_none().then_some(parameter)
}

fn get(handler: impl Handler) -> Operation {
    Operation::new(Method::GET, handler)
}

fn post(handler: impl Handler) -> Operation {
    Operation::new(Method::POST, handler)
}

fn put(handler: impl Handler) -> Operation {
    Operation::new(Method::PUT, handler)
}

fn patch(handler: impl Handler) -> Operation {
    Operation::new(Method::PATCH, handler)
}

fn delete(handler: impl Handler) -> Operation {
    Operation::new(Method::DELETE, handler)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_path_must_match_exactly() {
        assert_eq!(find("/api/v1/users").unwrap().0.path, "/api/v1/users");
        let (route, parameter) = find("/api/v1/users/a%2Fb").unwrap();
        assert_eq!((route.path, parameter), ("/api/v1/users/{username}", Some("a%2Fb")));
        for stray in [
            "",
            "/api/v1/users//",
            "//api/v1/users",
            "/api//v1/users",
            "/api/v1/users/a/b",
            "/API/v1/users",
            "/internal",
            "/internal/users-full/",
            "/internal//users-full",
            "/%69nternal/users-full",
            "*",
        ] {
            assert!(find(stray).is_none(), "{stray}");
        }
    }

    #[test]
    fn only_health_ready_and_the_console_are_open_by_themselves() {
        let open: Vec<_> = ROUTES.iter().filter(|r| r.guard == Guard::Open).map(|r| r.path).collect();
        assert_eq!(open, ["/health", "/ready", "/", "/console", "/console/{file}"]);
        for route in ROUTES.iter() {
            assert_eq!(route.path.starts_with("/internal/"), route.guard == Guard::Replication, "{}", route.path);
        }
    }
}
