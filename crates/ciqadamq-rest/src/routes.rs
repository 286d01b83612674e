//! The table of routes, and the salvo router that dispatches them.
//!
//! The table decides who may call each route, and names it in metrics. The router runs the handlers and generates the
//! OpenAPI document. A test checks that the two agree. A path that is not in the table is never dispatched.

use std::fmt;

use salvo::http::{Method, Request};
use salvo::routing::{Filter, PathState};
use salvo::{Handler, Router, async_trait};

use crate::{
    acl, amqp_exchanges, amqp_queues, cluster, console, delayed, diagnosis, docs, failed_logins, groups, history,
    import, internal, members, node, presence, problems, publish, queues, read_only, retained, services, sessions,
    stats, store, trace, users,
};

/// Who may call a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guard {
    /// No token is needed.
    Open,
    /// The management token, or the read-only token where [`read_only::allows`] permits it.
    Management,
    /// The replication token.
    Replication,
    /// [`Guard::Open`] or [`Guard::Management`], as `metrics_open` says
    Metrics,
    /// [`Guard::Open`] or [`Guard::Management`], as `docs_open` says
    Docs,
}

/// A path and its methods. `GET` includes `HEAD`.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) path: &'static str,
    pub(crate) methods: &'static [&'static str],
    pub(crate) guard: Guard,
    /// The query parameters of its GET.
    pub(crate) query: &'static [&'static str],
}

const SESSION: &str = "/api/v1/sessions/{clientid}";
pub(crate) const SERVICE_CALL: &str = "/internal/v1/{service}";

/// All routes.
pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/api/v1/users",
        methods: &["GET", "POST"],
        guard: Guard::Management,
        query: &["limit", "after", "userid", "prefix"],
    },
    Route {
        path: "/api/v1/users/{username}",
        methods: &["GET", "PATCH", "DELETE"],
        guard: Guard::Management,
        query: &[],
    },
    Route { path: "/api/v1/users/{username}/failed-logins", methods: &["GET"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/presence", methods: &["POST"], guard: Guard::Management, query: &[] },
    Route {
        path: "/api/v1/sessions",
        methods: &["GET"],
        guard: Guard::Management,
        query: &["username", "userid", "prefix", "online", "after", "limit"],
    },
    Route { path: SESSION, methods: &["GET", "DELETE"], guard: Guard::Management, query: &[] },
    Route {
        path: "/api/v1/sessions/{clientid}/messages",
        methods: &["GET", "DELETE"],
        guard: Guard::Management,
        query: &["payloads", "after", "limit"],
    },
    Route { path: "/api/v1/groups", methods: &["GET"], guard: Guard::Management, query: &["after", "limit"] },
    Route { path: "/api/v1/groups/{group}", methods: &["GET"], guard: Guard::Management, query: &[] },
    Route {
        path: "/api/v1/groups/{group}/messages",
        methods: &["GET", "DELETE"],
        guard: Guard::Management,
        query: &["payloads", "after", "limit"],
    },
    Route { path: "/api/v1/problems", methods: &["GET"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/store", methods: &["GET"], guard: Guard::Management, query: &["limit", "userid"] },
    Route {
        path: "/api/v1/delayed",
        methods: &["GET"],
        guard: Guard::Management,
        query: &["username", "after", "limit"],
    },
    Route { path: "/api/v1/delayed/{id}", methods: &["DELETE"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/queues", methods: &["GET"], guard: Guard::Management, query: &["after", "limit"] },
    Route { path: "/api/v1/queues/{name}", methods: &["GET", "DELETE"], guard: Guard::Management, query: &[] },
    Route {
        path: "/api/v1/queues/{name}/messages",
        methods: &["GET", "DELETE"],
        guard: Guard::Management,
        query: &["payloads", "after", "limit"],
    },
    Route { path: "/api/v1/exchanges", methods: &["GET"], guard: Guard::Management, query: &["after", "limit"] },
    Route { path: "/api/v1/exchanges/{name}", methods: &["GET", "DELETE"], guard: Guard::Management, query: &[] },
    Route {
        path: "/api/v1/trace",
        methods: &["GET"],
        guard: Guard::Management,
        query: &["clientid", "username", "seconds"],
    },
    Route { path: "/api/v1/publish", methods: &["POST"], guard: Guard::Management, query: &[] },
    Route {
        path: "/api/v1/retained",
        methods: &["GET"],
        guard: Guard::Management,
        query: &["filter", "after", "limit"],
    },
    Route { path: "/api/v1/retained/{topic}", methods: &["GET", "DELETE"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/stats", methods: &["GET"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/stats/history", methods: &["GET"], guard: Guard::Management, query: &["since"] },
    Route { path: "/api/v1/token", methods: &["GET"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/acl/check", methods: &["POST"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/import/rabbitmq", methods: &["POST"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/cluster", methods: &["GET"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/cluster/members", methods: &["POST"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/cluster/members/{id}", methods: &["DELETE"], guard: Guard::Management, query: &[] },
    Route { path: "/api/v1/openapi.json", methods: &["GET"], guard: Guard::Management, query: &[] },
    Route { path: "/health", methods: &["GET"], guard: Guard::Open, query: &[] },
    Route { path: "/ready", methods: &["GET"], guard: Guard::Open, query: &[] },
    Route { path: "/", methods: &["GET"], guard: Guard::Open, query: &[] },
    Route { path: "/console", methods: &["GET"], guard: Guard::Open, query: &[] },
    Route { path: "/console/{file}", methods: &["GET"], guard: Guard::Open, query: &[] },
    Route { path: "/metrics", methods: &["GET"], guard: Guard::Metrics, query: &[] },
    Route { path: "/docs", methods: &["GET"], guard: Guard::Docs, query: &[] },
    Route { path: "/internal/users-full", methods: &["GET"], guard: Guard::Replication, query: &["as_stored"] },
    Route { path: "/internal/replicate", methods: &["POST"], guard: Guard::Replication, query: &[] },
    Route { path: SERVICE_CALL, methods: &["POST"], guard: Guard::Replication, query: &[] },
];

impl Route {
    pub(crate) fn allows(&self, method: &Method) -> bool {
        self.methods.contains(&method.as_str()) || (method == Method::HEAD && self.methods.contains(&"GET"))
    }

    /// The query parameters that a request may have. `None` allows any, because load balancers and scrapers add their
    /// own to the open routes.
    pub(crate) fn parameters(&self, method: &Method) -> Option<&'static [&'static str]> {
        match self.guard {
            Guard::Open | Guard::Metrics | Guard::Docs => None,
            _ if method == Method::GET || method == Method::HEAD => Some(self.query),
            _ if self.path == SESSION => Some(&["keep_session"]),
            _ => Some(&[]),
        }
    }

    /// The value of an `Allow` header.
    pub(crate) fn allow_header(&self) -> String {
        let head = self.methods.contains(&"GET").then_some("HEAD");
        self.methods.iter().copied().chain(head).collect::<Vec<_>>().join(", ")
    }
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

/// The handlers at their paths.
pub(crate) fn router() -> Router {
    Router::new()
        .push(
            Router::with_path("api/v1")
                .push(
                    Router::with_path("users").push(get(users::list_users)).post(users::create_user).push(
                        Router::with_path("{username}")
                            .push(get(users::read_user))
                            .patch(users::change_user)
                            .delete(users::delete_user),
                    ),
                )
                .push(Router::with_path("sessions").push(get(sessions::list_sessions)).push(
                    Router::with_path("{clientid}").push(get(diagnosis::read_session)).delete(sessions::end_session),
                ))
                .push(Router::with_path("users/{username}/failed-logins").push(get(failed_logins::list_failed_logins)))
                .push(Router::with_path("presence").post(presence::query_presence))
                .push(
                    Router::with_path("sessions/{clientid}/messages")
                        .push(get(queues::list_messages))
                        .delete(queues::purge_messages),
                )
                .push(Router::with_path("groups").push(get(groups::list_groups)))
                .push(Router::with_path("groups/{group}").push(get(groups::read_group)))
                .push(
                    Router::with_path("groups/{group}/messages")
                        .push(get(groups::list_group_messages))
                        .delete(groups::purge_group_messages),
                )
                .push(Router::with_path("problems").push(get(problems::list_problems)))
                .push(Router::with_path("store").push(get(store::show_store)))
                .push(Router::with_path("delayed").push(get(delayed::list_delayed)))
                .push(Router::with_path("delayed/{id}").delete(delayed::cancel_delayed))
                .push(Router::with_path("queues").push(get(amqp_queues::list_queues)).push(
                    Router::with_path("{name}").push(get(amqp_queues::read_queue)).delete(amqp_queues::delete_queue),
                ))
                .push(
                    Router::with_path("queues/{name}/messages")
                        .push(get(amqp_queues::list_queue_messages))
                        .delete(amqp_queues::purge_queue),
                )
                .push(
                    Router::with_path("exchanges").push(get(amqp_exchanges::list_exchanges)).push(
                        Router::with_path("{name}")
                            .push(get(amqp_exchanges::read_exchange))
                            .delete(amqp_exchanges::delete_exchange),
                    ),
                )
                .push(Router::with_path("trace").push(get(trace::stream_trace)))
                .push(Router::with_path("publish").post(publish::publish_messages))
                .push(Router::with_path("retained").push(get(retained::list_retained)).push(
                    Router::with_path("{topic}").push(get(retained::read_retained)).delete(retained::delete_retained),
                ))
                .push(Router::with_path("stats").push(get(stats::show_stats)))
                .push(Router::with_path("stats/history").push(get(history::show_history)))
                .push(Router::with_path("token").push(get(read_only::show_token)))
                .push(Router::with_path("acl/check").post(acl::check_access))
                .push(Router::with_path("import/rabbitmq").post(import::import_rabbitmq))
                .push(
                    Router::with_path("cluster").push(get(cluster::show_cluster)).push(
                        Router::with_path("members")
                            .post(members::add_member)
                            .push(Router::with_path("{id}").delete(members::remove_member)),
                    ),
                )
                .push(Router::with_path("openapi.json").push(get(docs::show_openapi))),
        )
        .push(get(console::redirect))
        .push(Router::with_path("console").push(get(console::show_file)))
        .push(Router::with_path("console/{file}").push(get(console::show_file)))
        .push(Router::with_path("health").push(get(node::show_health)))
        .push(Router::with_path("ready").push(get(node::show_ready)))
        .push(Router::with_path("metrics").push(get(node::show_metrics)))
        .push(Router::with_path("docs").push(get(docs::show_docs)))
        .push(
            Router::with_path("internal")
                .push(Router::with_path("users-full").push(get(internal::export_users)))
                .push(Router::with_path("replicate").post(internal::replicate))
                .push(Router::with_path("v1/{service}").post(services::call_service)),
        )
}

fn get(handler: impl Handler) -> Router {
    Router::new().filter(GetOrHead).goal(handler)
}

/// GET, and HEAD with it, which salvo's own `get` leaves out.
struct GetOrHead;

#[async_trait]
impl Filter for GetOrHead {
    async fn filter(&self, req: &mut Request, _path: &mut PathState) -> bool {
        req.method() == Method::GET || req.method() == Method::HEAD
    }
}

impl fmt::Debug for GetOrHead {
    /// This text is how salvo's OpenAPI generator learns the method.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("method:GET")
    }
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
        for route in ROUTES {
            assert_eq!(route.path.starts_with("/internal/"), route.guard == Guard::Replication, "{}", route.path);
        }
    }
}
