//! Tells the week's ledger when a connection begins and ends.

use std::io;
use std::time::Instant;

use ciqadamq_tests::Connect;
use ciqadamq_tests::mqtt::Stream;

use super::ledger::{Cause, Ledger};
use crate::actor::{Disconnect, Ended, Judge};
use crate::link::{Link, SESSION_EXPIRY_SECS};
use crate::violations::Kind;

/// Resumes a persistent session, and subscribes only if that is new.
pub fn resume(stream: io::Result<Stream>, connect: Connect, filter: &str, ledger: &Ledger) -> Result<Link, Ended> {
    let began = Instant::now();
    let client_id = String::from_utf8(connect.client_id.clone()).unwrap();
    let (mut link, is_present) = Link::log_in(stream, &connect.persistent(SESSION_EXPIRY_SECS))?;
    // A login that broke off may have left a session without the subscription.
    let is_resumed = is_present && ledger.has_session(&client_id);
    if !is_resumed {
        link.subscribe(filter, 1)?;
    }
    ledger.connected(&client_id, began, is_resumed);
    Ok(link)
}

impl Judge for Ledger {
    fn disconnected(&self, &Disconnect { name, username, node, opened, text }: &Disconnect<'_>) {
        let causes = [Cause::Shutdown(node), Cause::Failure(node), Cause::NewPassword(username.into())];
        if !causes.iter().any(|cause| self.causes.has_held(cause, opened)) {
            self.violations.add(Kind::Disconnected, format!("{name} on node {node}: {text}"));
        }
    }
}
