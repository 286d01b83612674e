//! Joins the checks of a token, and reports their result.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{Health, ServiceRefusal, TokenRefusal, TokenVerifier, VerifiedToken, watched};
use prometheus::Registry;
use tokio::task::JoinSet;

use crate::claims::Claims;
use crate::config::OidcConfig;
use crate::key_cache::KeyCache;
use crate::key_file::KeyFile;
use crate::metrics::Metrics;
use crate::provider::{Provider, SetupError};
use crate::refusal::Refusal;
use crate::refusal_report::RefusalReport;
use crate::token::Token;

/// Verifies the tokens of one provider. Dropping it stops its tasks.
pub struct Verifier {
    config: OidcConfig,
    keys: Arc<KeyCache>,
    report: Arc<RefusalReport>,
    metrics: Metrics,
    now: Box<dyn Fn() -> Duration + Send + Sync>,
    _tasks: JoinSet<()>,
}

impl Verifier {
    /// Starts to fetch the keys, and does not wait for them. Call it within a tokio runtime.
    ///
    /// `now` gives the time since 1970, with which the times in a token are compared.
    pub fn start(
        config: OidcConfig,
        now: impl Fn() -> Duration + Send + Sync + 'static,
        health: Arc<Health>,
        registry: &Registry,
    ) -> Result<Self, SetupError> {
        let provider = Provider::new(&config)?;
        let metrics = Metrics::register(registry)?;
        let keys = Arc::new(KeyCache::new(health.clone(), metrics.clone()));
        let file = KeyFile::new(&config, health.clone());
        let report = Arc::new(RefusalReport::new(health));
        let mut tasks = JoinSet::new();
        tasks.spawn(watched(
            "the identity provider's keys",
            keys.clone().follow(provider, file.clone(), config.refresh),
        ));
        tasks.spawn(watched("the file of the provider's keys", file.keep_current()));
        tasks.spawn(watched("the report of refused tokens", report.clone().expire()));
        Ok(Self { config, keys, report, metrics, now: Box::new(now), _tasks: tasks })
    }

    async fn check(&self, username: &str, password: &[u8]) -> Result<VerifiedToken, Refusal> {
        let token = Token::parse(password)?;
        token.claims.screen(&self.config, (self.now)())?;
        self.keys.verify(&token).await?;
        token.claims.admit(&self.config, username, (self.now)())
    }
}

#[async_trait]
impl TokenVerifier for Verifier {
    fn is_token(&self, password: &[u8]) -> bool {
        // A signed token has three parts. Other kinds are left to the other plugins.
        ciqadamq_core::jwt::is_token(password) && ciqadamq_core::jwt::parts(password).count() == 3
    }

    fn implied_username(&self, token: &[u8]) -> Option<String> {
        if !self.config.ignore_username {
            return None;
        }
        Claims::new(ciqadamq_core::jwt::claims(token)?).subject(&self.config).map(String::from)
    }

    async fn verify(&self, username: &str, token: &[u8]) -> Result<VerifiedToken, TokenRefusal> {
        match self.check(username, token).await {
            Ok(verified) => {
                self.metrics.tokens.with_label_values(&["ok"]).inc();
                self.report.note_accepted();
                Ok(verified)
            }
            Err(refusal) => {
                self.metrics.tokens.with_label_values(&[refusal.as_str()]).inc();
                self.report.note_refused(username, &refusal);
                let kind = match refusal {
                    Refusal::Unavailable => ServiceRefusal::Unavailable,
                    _ => ServiceRefusal::Denied,
                };
                Err(TokenRefusal::new(kind, refusal.to_string()))
            }
        }
    }
}
