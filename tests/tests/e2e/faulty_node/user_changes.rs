//! A node with a slow disk does not judge a login by users from before an acknowledged change.

use std::time::Duration;

use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::{Traffic, Version};

use super::site::{Site, create_superuser};

const BAD_CREDENTIALS: u8 = 0x86;

#[test]
fn slow_node_does_not_tell_a_new_user_that_its_password_is_wrong() {
    let (mut site, [a, b, _]) = Site::start(Traffic::options());
    for through in [b, a] {
        site.host(b).set_sync_delay(Duration::from_millis(800));
        let login = create_superuser(&site.cluster[through]).connect(Version::V5, &format!("new{through}"));
        let answer = site.cluster[b].connect(&login);
        assert!(!matches!(answer, Answer::Refused(BAD_CREDENTIALS)), "created through node {through}");
        assert!(site.host(b).delayed_syncs() > 0);
        site.host(b).set_sync_delay(Duration::ZERO);
        site.cluster[b].connect_when_available(&login).0.disconnect();
        site.assert_recovered();
    }
}
