//! Who has sent a request, and the refusal of a request that lacks a scope.

use std::sync::Arc;

use ciqadamq_core::{AUDIT, ApiScope, NAMED_TOKEN_PREFIX, Pattern, UserId, excerpt};
use salvo::http::StatusCode;

use crate::app::Call;
use crate::error::ApiError;

/// Adding this scope is the obvious remedy, and removes every limit of the token.
const ADMIN: &str = "the scope `admin`, which allows everything; do not add it to a service's token, but change the \
    request or let an operator make it";

/// The token of a request.
#[derive(Clone)]
pub(crate) enum Bearer {
    /// The route needs no token.
    Nobody,
    /// The management or replication token, by its name in audit events. It may call every route that accepts it.
    Unrestricted(&'static str),
    ReadOnly,
    Named(Arc<NamedToken>),
}

/// The name and rights of a named token.
pub(crate) struct NamedToken {
    pub(crate) name: String,
    by: &'static str,
    scopes: Vec<ApiScope>,
    userids: Option<Pattern>,
}

impl NamedToken {
    pub(crate) fn new(name: &str, scopes: &[ApiScope], userids: Option<Pattern>) -> Self {
        // The configuration's few tokens last as long as the process.
        let by = format!("{NAMED_TOKEN_PREFIX}{name}").leak();
        Self { name: name.into(), by, scopes: scopes.into(), userids }
    }
}

impl Bearer {
    /// The token's name in audit events.
    pub(crate) fn by(&self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Unrestricted(name) => name,
            Self::ReadOnly => "read_only",
            Self::Named(token) => token.by,
        }
    }

    pub(crate) fn has(&self, scope: ApiScope) -> bool {
        match self {
            Self::Nobody => false,
            Self::Unrestricted(_) => true,
            Self::ReadOnly => scope == ApiScope::Read,
            Self::Named(token) => token.scopes.contains(&scope) || token.scopes.contains(&ApiScope::Admin),
        }
    }

    /// The pattern of the userids that the token may use, if it has one.
    pub(crate) fn userid_pattern(&self) -> Option<&Pattern> {
        let Self::Named(token) = self else { return None };
        token.userids.as_ref()
    }

    pub(crate) fn is_named(&self) -> bool {
        matches!(self, Self::Named(_))
    }
}

impl Call {
    /// Refuses `action` unless the token has `scope`. `action` continues "the token does not allow".
    pub(crate) fn require(&self, scope: ApiScope, action: &str) -> Result<(), ApiError> {
        if self.bearer.has(scope) { Ok(()) } else { Err(self.forbid(&[scope], action)) }
    }

    /// Audits a refusal, and returns its 403. Each of `scopes` would allow `action`. Without any, only a node may do it.
    pub(crate) fn forbid(&self, scopes: &[ApiScope], action: &str) -> ApiError {
        match scopes {
            [] => self.forbid_without("the token that the nodes use among themselves", action),
            [ApiScope::Admin] => self.forbid_without(ADMIN, action),
            _ => self.forbid_without(&describe(scopes), action),
        }
    }

    /// Like [`Self::forbid`]. `needed` continues "that needs".
    pub(crate) fn forbid_without(&self, needed: &str, action: &str) -> ApiError {
        self.refuse(action, &format!("that needs {needed}"))
    }

    /// Refuses a userid that does not match the token's pattern.
    pub(crate) fn require_userid(&self, userid: &UserId) -> Result<(), ApiError> {
        let Bearer::Named(token) = &self.bearer else { return Ok(()) };
        if token.userids.as_ref().is_none_or(|pattern| pattern.is_match(userid.as_str())) {
            return Ok(());
        }
        let remedy = format!(
            "use a userid that matches api.tokens.{}.userid_pattern, which `ciqadamq check-config --print` shows, or set \
             that key to a regex for all your userids and restart the nodes",
            token.name
        );
        Err(self.refuse(&format!("the userid `{userid}`, which is outside its userid_pattern"), &remedy))
    }

    fn refuse(&self, action: &str, remedy: &str) -> ApiError {
        self.app.metrics.token_refusals.with_label_values(&["forbidden"]).inc();
        let token = match &self.bearer {
            Bearer::Named(token) => format!("the token `{}`", token.name),
            _ => "the read-only token".into(),
        };
        let detail = format!("{token} does not allow {action}; {remedy}");
        if let Some(suppressed) = self.app.forbidden.spend_for(self.by) {
            tracing::warn!(
                target: AUDIT,
                event = "request_forbidden",
                method = excerpt(self.method.as_str()),
                route = self.route,
                detail,
                by = self.by,
                peer = self.peer(),
                suppressed,
                "REST request forbidden"
            );
        }
        ApiError::new(StatusCode::FORBIDDEN, detail)
    }
}

/// Names scopes of which one is needed, as in "the scope `read` or `users`".
pub(crate) fn describe(scopes: &[ApiScope]) -> String {
    let names: Vec<_> = scopes.iter().map(|scope| format!("`{scope}`")).collect();
    format!("the scope {}", names.join(" or "))
}
