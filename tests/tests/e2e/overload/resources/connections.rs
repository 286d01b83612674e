//! Devices at `mqtt.max_connections` do not keep the backend out.

use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Version, eventually};

use super::alarm::status;

const LIMIT: usize = 40;
const RESERVE: usize = 32;

#[test]
fn trusted_logins_have_a_reserve_and_a_refusal_is_a_problem() {
    let options = BrokerOptions::new()
        .set("mqtt.max_connections", LIMIT as i64)
        .set("limits.sessions_per_user", 0)
        .set("limits.trusted_users", ["worker"]);
    let broker = Broker::start(options);
    let (user, worker, root) =
        (broker.user("ann"), broker.create("worker", "worker", false, false), broker.superuser("root"));
    let connect = |account: &Account, count: usize| -> Vec<_> {
        (0..count)
            .map(|number| broker.client(account, Version::V5, &format!("{}-{number}", account.username)))
            .collect()
    };
    let one_more = |account: &Account| broker.connect(&account.connect(Version::V5, "").keep_alive(0));
    let is_problem = || status(&broker).contains("mqtt.max_connections refuses logins");

    let phones = connect(&user, LIMIT);
    assert!(!is_problem());
    one_more(&user).unavailable();
    eventually("the refusal is a problem", || is_problem().then_some(()));
    assert!(broker.is_ready() && status(&broker).contains("raise mqtt.max_connections"));

    let backend = (connect(&worker, RESERVE - 1), connect(&root, 1));
    one_more(&root).unavailable();

    drop((phones, backend));
    eventually("the problem ends", || (!is_problem()).then_some(()));
    assert!(matches!(one_more(&user), Answer::Accepted(..)));
}
