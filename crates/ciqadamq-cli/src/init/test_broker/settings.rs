//! The configuration of a test broker.

use std::net::SocketAddr;
use std::path::Path;

use ciqadamq_config::preset::{BACKEND, CHAT, USERID_PATTERN};
use toml_edit::{DocumentMut, Table, TableLike};

use super::TestBrokerArgs;
use crate::init::configuration::{Section, directories};
use crate::init::files::absolute;
use crate::init::parse;
use crate::init::site::{API_PORT, MQTT_PORT, WS_PORT};

const HEADER: &str = "# For tests only. `ciqadamq test-broker` replaces this file at each start.\n\
    # `ciqadamq init` writes a site for production.\n\n";

/// Returns the checked text of the file.
pub(crate) fn render(args: &TestBrokerArgs, data_dir: &Path, secrets_dir: &Path) -> anyhow::Result<String> {
    let mut document = DocumentMut::new();
    let mut root = Section(document.as_table_mut());

    let mut preset = root.section("preset");
    preset.set("name", CHAT);
    preset.explain("memory", "1GB", "A test meets the same limits on every machine.");
    preset.set("disk", "5GB");
    if let Some(url) = &args.backend {
        preset.set("backend_url", url);
    }
    if args.userid_pattern != USERID_PATTERN {
        root.section(&format!("api.tokens.{BACKEND}")).set("userid_pattern", &args.userid_pattern);
    }

    let address = |port| SocketAddr::new(args.listen, if args.free_ports { 0 } else { port }).to_string();
    root.section("api").set("addr", address(API_PORT));
    root.section("mqtt").set("tcp_addr", address(MQTT_PORT));
    root.section("mqtt").set("ws_addr", address(WS_PORT));

    let mut hashes = root.section("auth.argon2");
    hashes.explain("m_cost", 64, "Cheap hashes make tests fast. `check-config --production` refuses them.");
    hashes.set("t_cost", 1);

    parse(&document.to_string())?;
    if let Some(file) = &args.include {
        // The start reports an included file that is missing or invalid, and names its lines.
        let text = ciqadamq_os::files::read_text(file, ciqadamq_config::FILE_BYTES_MAX);
        if let Some(included) = text.ok().and_then(|text| text.parse::<DocumentMut>().ok()) {
            give_way(document.as_table_mut(), included.as_table());
        }
        document["include"] = toml_edit::value(absolute(file)?.display().to_string());
    }
    directories(&mut Section(document.as_table_mut()), data_dir, secrets_dir);
    Ok(format!("{HEADER}{document}"))
}

/// Removes the keys that the included file sets, because they would override it.
fn give_way(own: &mut Table, included: &dyn TableLike) {
    own.retain(|key, item| match (item.as_table_mut(), included.get(key)) {
        (_, None) => true,
        (Some(section), Some(theirs)) => {
            if let Some(theirs) = theirs.as_table_like() {
                give_way(section, theirs);
            }
            true
        }
        (None, Some(_)) => false,
    });
}
