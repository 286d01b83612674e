//! The chat example in a browser.

use std::env;

use ciqadamq_tests::command;
use ciqadamq_tests::programs::{find, script};

#[test]
fn chromium_chats_through_the_example() {
    let mut node = find("node");
    node.arg(script("chat.js"))
        .env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default())
        .env("CIQADAMQ_BIN", command(&env::temp_dir()).get_program())
        .env("CHROMIUM", find("chromium").get_program())
        .env("SCREENSHOTS", concat!(env!("CARGO_TARGET_TMPDIR"), "/chat"));
    assert!(node.status().unwrap().success());
}
