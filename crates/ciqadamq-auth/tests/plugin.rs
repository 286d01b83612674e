//! The plugin as rmqtt's plugin manager sees it.

use ciqadamq_auth::register_open_admission;
use rmqtt::context::ServerContext;

const NAME: &str = "ciqadamq-auth";

#[tokio::test(flavor = "multi_thread")]
async fn the_plugin_shows_its_own_version_and_cannot_be_stopped() {
    let scx = ServerContext::new().build().await;
    register_open_admission(&scx).await.unwrap();

    let info = scx.plugins.get(NAME).unwrap().to_info(NAME).await.unwrap();
    assert_eq!(info.version.as_deref(), Some(env!("CARGO_PKG_VERSION")));
    assert!(!scx.plugins.stop(NAME).await.unwrap());
    assert!(scx.plugins.is_active(NAME));
}
