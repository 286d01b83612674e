//! One row of the table of routes: a path, its guard and its handlers.

use std::fmt;
use std::sync::Arc;

use ciqadamq_core::ApiScope;
use salvo::http::{Method, Request};
use salvo::routing::filters::MethodFilter;
use salvo::routing::{Filter, PathState};
use salvo::{Handler, Router, async_trait};

/// Who may call a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guard {
    /// No token is needed.
    Open,
    /// The management token, or a token with one of the operation's [scopes](Operation::scopes).
    Management,
    /// The replication token, or a named token with one of the operation's scopes.
    Replication,
    /// [`Guard::Open`] or [`Guard::Management`], as `metrics_open` says
    Metrics,
    /// [`Guard::Open`] or [`Guard::Management`], as `docs_open` says
    Docs,
}

/// A path and its methods.
pub(crate) struct Route {
    pub(crate) path: &'static str,
    pub(crate) guard: Guard,
    /// Whether it is refused while the node awaits a restore.
    pub(crate) needs_data: bool,
    operations: Vec<Operation>,
}

/// One method of a route. `GET` includes `HEAD`.
pub(crate) struct Operation {
    method: Method,
    handler: Arc<dyn Handler>,
    /// The query parameters that a request may have.
    pub(crate) query: &'static [&'static str],
    /// The scopes besides `admin` that allow it.
    scopes: Vec<ApiScope>,
    /// What a 403 names instead of the scopes, if the body decides which one is needed.
    pub(crate) needs: Option<&'static str>,
}

impl Guard {
    /// Whether a request may have any query, because load balancers and scrapers add their own parameters.
    pub(crate) fn ignores_query(self) -> bool {
        matches!(self, Self::Open | Self::Metrics | Self::Docs)
    }
}

impl Route {
    /// A route for the management token. Its path has at most one parameter.
    pub(crate) fn new(path: &'static str, operations: impl Into<Vec<Operation>>) -> Self {
        Self { path, guard: Guard::Management, needs_data: true, operations: operations.into() }
    }

    pub(crate) fn guarded(self, guard: Guard) -> Self {
        Self { guard, ..self }
    }

    /// Keeps it available while the node awaits a restore. It must neither change nor report users, sessions or
    /// messages, unless its handler makes that check.
    pub(crate) fn without_data(self) -> Self {
        Self { needs_data: false, ..self }
    }

    pub(crate) fn operation(&self, method: &Method) -> Option<&Operation> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.operations.iter().find(|operation| operation.method == method)
    }

    /// The value of an `Allow` header.
    pub(crate) fn allow_header(&self) -> String {
        let methods = self.operations.iter().map(|operation| operation.method.as_str());
        let head = self.operation(&Method::HEAD).map(|_| "HEAD");
        methods.chain(head).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn router(&self) -> Router {
        // salvo logs a warning for a filter on the root.
        let router = if self.path == "/" { Router::new() } else { Router::with_path(self.path) };
        self.operations.iter().map(Operation::router).fold(router, Router::push)
    }
}

impl Operation {
    /// An operation that takes no query, and needs the scope `admin`.
    pub(crate) fn new(method: Method, handler: impl Handler) -> Self {
        Self { method, handler: Arc::new(handler), query: &[], scopes: Vec::new(), needs: None }
    }

    pub(crate) fn query(self, query: &'static [&'static str]) -> Self {
        Self { query, ..self }
    }

    /// Opens it to the read-only token and the scope `read`. It must change nothing, and reveal no payload, hash or backup
    /// to them.
    pub(crate) fn readable(self) -> Self {
        self.scope(ApiScope::Read)
    }

    /// Opens it to one more scope. The handler must refuse whatever would lead to wider rights.
    pub(crate) fn scope(mut self, scope: ApiScope) -> Self {
        self.scopes.push(scope);
        self
    }

    pub(crate) fn needs(self, needed: &'static str) -> Self {
        Self { needs: Some(needed), ..self }
    }

    /// Opens it to every token.
    pub(crate) fn any_scope(self) -> Self {
        Self { scopes: ApiScope::ALL.into(), ..self }
    }

    /// The narrowest scopes that allow it. A token needs one of them.
    pub(crate) fn scopes(&self) -> &[ApiScope] {
        if self.scopes.is_empty() { &[ApiScope::Admin] } else { &self.scopes }
    }

    fn router(&self) -> Router {
        let mut router = match self.method {
            Method::GET => Router::with_filter(GetOrHead),
            _ => Router::with_filter(MethodFilter(self.method.clone())),
        };
        router.goal = Some(self.handler.clone());
        router
    }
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
