//! Named API tokens: what each scope allows, and that none leads to a wider one.

mod audit;
mod commands;
mod publish;
mod routes;
mod sources;
#[cfg(unix)]
mod userids;
mod users;

use ciqadamq_tests::{Broker, BrokerOptions, Response, Rest};

const SCOPES: [&str; 5] = ["read", "publish", "users", "backup", "admin"];

/// A broker with a log in JSON, and one token for each scope. The token of `read` is named `only-read`.
fn options() -> BrokerOptions {
    SCOPES.into_iter().fold(BrokerOptions::new().args(&["--log-format", "json"]), |options, scope| {
        let variable = format!("API_TOKEN_ONLY_{}", scope.to_uppercase());
        options.set(&format!("api.tokens.only-{scope}.scopes"), [scope]).env(&variable, &token(scope))
    })
}

fn token(scope: &str) -> String {
    format!("secret-value-of-{scope}-0123456789")
}

fn api(broker: &Broker, scope: &str) -> Rest {
    Rest::new(broker.rest.addr, token(scope))
}

#[track_caller]
fn assert_needs(response: &Response, scope: &str) {
    assert_eq!(response.status, 403, "{}", response.text());
    assert!(response.text().contains(&format!("needs the scope `{scope}`")), "{}", response.text());
    assert_eq!(response.text().contains("do not add it"), scope == "admin", "{}", response.text());
}
