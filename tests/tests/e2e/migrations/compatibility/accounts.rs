//! Checks the accounts of 2.4.0. `examples/fixtures/accounts.rs` writes them.

use std::net::SocketAddr;

use ciqadamq_tests::Broker;
use ciqadamq_tests::amqp::Login;
use ciqadamq_tests::fixtures::{account, tenants_account};

/// A backup does not record who has sent the messages in the backend's queues.
pub(super) fn check_input(broker: &Broker) {
    assert_eq!(tenants_account(broker)["input_messages"], 2);
}

/// The store still knows who has created each thing, so its end frees a part of that user's account.
pub(super) fn check(broker: &Broker, amqp: SocketAddr) {
    let backend = &mut Login::from(&account("root")).connect(amqp).unwrap();
    let memory = || tenants_account(broker)["memory_bytes"].as_u64().unwrap();
    assert_eq!(tenants_account(broker)["queued_messages"], 1);
    assert_eq!(backend.drain("tenant-queue"), ["own"]);
    assert_eq!(backend.drain("input"), ["first", "second"]);
    assert_eq!(tenants_account(broker)["input_messages"], 0);

    let with_binding = memory();
    backend.unbind_with("tenant-exchange", "tenant-queue", "", &Default::default()).unwrap();
    let with_exchange = memory();
    backend.delete_exchange("tenant-exchange", false).unwrap();
    let with_queue = memory();
    backend.delete("tenant-queue").unwrap();
    let steps = [with_binding, with_exchange, with_queue, memory()];
    assert!(steps.is_sorted_by(|before, after| before > after) && steps[3] == 0, "{steps:?}");
}
