//! Liveness, readiness, tokens and refusals.

use std::collections::BTreeMap;

use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

/// The node is alive.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Alive))]
pub struct Alive {
    /// `ok`
    pub status: String,
}

/// Whether clients may come.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Readiness))]
pub struct Readiness {
    /// whether clients may come
    pub ready: bool,
    /// why not, in one line; only when not ready
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub error: Option<String>,
    /// what is not met or does not work as it should, and why
    pub reasons: BTreeMap<String, String>,
}

/// The caller's token.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = TokenView))]
pub struct TokenView {
    /// `management`, `read_only`, or `token:NAME` for a named token
    pub access: String,
    /// the scopes that it has; `admin` comes with all others
    pub scopes: Vec<String>,
}

/// What is said instead of the answer that was asked for.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ErrorBody))]
pub struct ErrorBody {
    /// what is wrong and what helps, for people
    pub error: String,
    /// the field of the body or the query that is wrong
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub field: Option<String>,
}
