//! The OpenAPI document, generated from the handlers, and a page for reading and trying it.
//!
//! The page is static and shows no data; its script asks for the token, keeps it in memory alone, and fetches
//! `openapi.json` with it. Everything is in the page: it works without the internet, and its Content-Security-Policy
//! lets it talk to this node and nobody else.

mod generators;
mod nullable;
mod webhooks;

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_core::ApiScope;
use salvo::Depot;
use salvo::http::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use salvo::http::{Method, Response};
use salvo::oapi::security::{Http, HttpAuthScheme, SecurityScheme};
use salvo::oapi::{Info, License, OpenApi, Operation, PathItemType, SecurityRequirement, endpoint};
use sha2::{Digest, Sha256};

use crate::app::Call;
use crate::bearer::describe;
use crate::error::ApiError;
use crate::reply::{Answer, Reply};
use crate::route::Guard;
use crate::routes::{ROUTES, router};

/// Every guarded operation lists this scheme. A Java client from OpenAPI Generator gives its token only to the first
/// scheme of a `HashMap`, and this name comes first there.
const ANY: &str = "access_token";
const MANAGEMENT: &str = "management_token";
const NAMED: &str = "named_token";
const READ_ONLY: &str = "read_only_token";
const REPLICATION: &str = "replication_token";

const LICENSE: &str = env!("CARGO_PKG_LICENSE");

const SCRIPT: &str = include_str!("docs/page.js");
const STYLE: &str = include_str!("docs/page.css");

static PAGE: LazyLock<String> =
    LazyLock::new(|| include_str!("docs/page.html").replace("/*STYLE*/", STYLE).replace("/*SCRIPT*/", SCRIPT));

static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |text: &str| STANDARD.encode(Sha256::digest(text));
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'",
        hash(SCRIPT),
        hash(STYLE)
    )
});

/// The OpenAPI document that a node of this version serves, as JSON.
pub fn openapi(version: &str) -> serde_json::Result<String> {
    let scheme = |description: &str| SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer).description(description));
    let info = Info::new("ciqadamq", version)
        .description("Users, sessions and state of a ciqadamq broker.")
        .license(License::new(LICENSE));
    let mut document = OpenApi::with_info(info)
        .add_security_scheme(ANY, scheme("any token that the operation's other schemes allow"))
        .add_security_scheme(MANAGEMENT, scheme("the management token"))
        .add_security_scheme(REPLICATION, scheme("the replication token if there is one, else the management token"))
        .add_security_scheme(READ_ONLY, scheme("the read-only token, `api.read_token`"))
        .add_security_scheme(NAMED, scheme("a token of `api.tokens` with the given scope; `admin` includes the others"))
        .merge_router(&router());
    for route in ROUTES.iter() {
        let security = match route.guard {
            Guard::Open => continue,
            Guard::Replication => REPLICATION,
            Guard::Management | Guard::Metrics | Guard::Docs => MANAGEMENT,
        };
        if let Some(item) = document.paths.get_mut(route.path) {
            for (method, operation) in item.operations.iter_mut() {
                operation.securities =
                    [security, ANY].map(|name| SecurityRequirement::new(name, [] as [&str; 0])).into();
                let method = match method {
                    PathItemType::Get => Method::GET,
                    PathItemType::Post => Method::POST,
                    PathItemType::Put => Method::PUT,
                    PathItemType::Patch => Method::PATCH,
                    PathItemType::Delete => Method::DELETE,
                    _ => continue,
                };
                if let Some(row) = route.operation(&method) {
                    add_scopes(operation, row.scopes());
                }
                if matches!(route.guard, Guard::Metrics | Guard::Docs) {
                    // An empty requirement marks the token as optional, because the configuration can open this route.
                    operation.securities.extend([SecurityRequirement::default()]);
                }
            }
        }
    }
    let webhooks = webhooks::describe(&mut document.components);
    let mut document = serde_json::to_value(document)?;
    document["webhooks"] = webhooks;
    document["info"]["license"]["identifier"] = LICENSE.into();
    generators::adapt(&mut document);
    nullable::mark_optional_request_fields(&mut document);
    serde_json::to_string(&document)
}

/// Adds the tokens that these scopes allow to an operation, and names the scopes in its description.
fn add_scopes(operation: &mut Operation, scopes: &[ApiScope]) {
    if scopes.contains(&ApiScope::Read) {
        operation.securities.push(SecurityRequirement::new(READ_ONLY, [] as [&str; 0]));
    }
    operation.securities.extend(scopes.iter().map(|scope| SecurityRequirement::new(NAMED, [scope.as_str()])));
    let needed = format!("A named token needs {}.", describe(scopes));
    operation.description = Some(match operation.description.take() {
        Some(description) => format!("{description}\n\n{needed}"),
        None => needed,
    });
}

/// This document
#[endpoint(
    operation_id = "show_openapi", tags("docs"),
    responses((status_code = 200, description = "OpenAPI 3.1", content_type = "application/json", body = serde_json::Value))
)]
pub(crate) async fn show_openapi(depot: &mut Depot) -> Answer {
    Ok(Reply::bytes("application/json", Call::of(depot)?.app.openapi.clone()))
}

/// A page to read and try the API
#[endpoint(
    operation_id = "show_docs", tags("docs"),
    responses((status_code = 200, description = "the page", content_type = "text/html", body = String))
)]
pub(crate) async fn show_docs(res: &mut Response) -> Answer {
    let policy =
        HeaderValue::from_str(&POLICY).map_err(|_| ApiError::internal("invalid Content-Security-Policy header"))?;
    res.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    Ok(Reply::bytes("text/html; charset=utf-8", PAGE.as_str()))
}
