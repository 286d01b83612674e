//! The node's secrets, and the API tokens that follow them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_config::{Config, settings};
use ciqadamq_core::{Health, Secret, SecretName, SecretSource as _};
use ciqadamq_peers::Rotation;
use ciqadamq_rest::{Credential as TokenKind, Tokens, load_or_create_token_file};
use ciqadamq_secrets::Secrets;
use prometheus::Registry;
use tracing::{error, info};

/// Reads the secrets. A node that has no other source and no management token makes one in the file next to the database.
pub(super) async fn load(config: &Config, health: Arc<Health>, metrics: &Registry) -> anyhow::Result<Arc<Secrets>> {
    let mut setup = settings::broker_secrets(config)?;
    settings::add_pepper_file(config, &mut setup)?;
    if setup.source.is_none() && setup.configured.api_token.is_none() {
        let path = config.db.api_token_file();
        setup.configured.api_token = Some(load_or_create_token_file(&path)?);
        info!(path = %path.display(), "management token");
    }
    Ok(Arc::new(Secrets::load(setup, health, metrics).await?))
}

/// The API's tokens, which follow the secrets.
pub(super) fn tokens(
    config: &Config,
    secrets: &Secrets,
    rotation: Option<Arc<Rotation>>,
) -> anyhow::Result<Arc<Tokens>> {
    let management = secrets.current(SecretName::ApiToken).context("there is no management token")?;
    let tokens = Tokens::new(&management, secrets.current(SecretName::ReplToken).as_ref())?;
    let named = config.api.tokens.iter();
    let tokens = named.fold(tokens, |tokens, (name, token)| {
        tokens.with_named(name, &token.scopes, token.userid_pattern.as_ref().map(|pattern| pattern.whole.clone()))
    });
    let tokens = match rotation {
        Some(rotation) => tokens.with_retired(move |presented| rotation.admits_retired(presented)),
        None => tokens,
    };
    let tokens = Arc::new(match &config.api.read_token {
        Some(token) => tokens.with_read_only(token).context("api.read_token")?,
        None => tokens,
    });
    if !secrets.is_known(SecretName::ReplToken) {
        tokens.close_replication();
    } else if config.cluster.enabled && secrets.current(SecretName::ReplToken).is_none() {
        tracing::warn!(
            "/internal/ accepts the management token, whose holders can therefore act as a node; set api.repl_token \
             or the vault's ciqada/repl-token"
        );
    }
    let overlap = Duration::from_secs(config.api.token_overlap_secs.into());
    let following = tokens.clone();
    secrets.observe(move |name, value| {
        let credential = match name {
            SecretName::ApiToken => TokenKind::Management,
            SecretName::ReplToken => TokenKind::Replication,
            SecretName::Pepper => return,
        };
        match value {
            // The token passed the same validation when it was read, so an error is unexpected.
            Some(value) => {
                if let Err(error) = following.replace(credential, value, overlap) {
                    error!(secret = %name, %error, "new token rejected");
                }
            }
            None => following.open_with_management(),
        }
    });
    for name in config.api.tokens.keys() {
        if let Some(value) = secrets.token(name) {
            set_named(&tokens, name, &value, overlap);
        }
    }
    let following = tokens.clone();
    secrets.observe_tokens(move |name, value| match value {
        Some(value) => set_named(&following, name, value, overlap),
        None => following.revoke_named(name, overlap),
    });
    Ok(tokens)
}

fn set_named(tokens: &Tokens, name: &str, value: &Secret, overlap: Duration) {
    if let Err(error) = tokens.replace_named(name, value, overlap) {
        error!(token = name, %error, "new token rejected");
    }
}
