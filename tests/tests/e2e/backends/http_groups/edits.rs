//! Reloads, restarts, edits and restores.

use super::*;

#[cfg(unix)]
#[test]
fn a_reload_applies_the_url_and_the_limits_but_not_the_filters() {
    let (old, new) = (Application::down(), Application::start());
    new.respond(|_| None);
    let mut broker = Broker::start(old.options());
    send(&mut phone(&broker, "ann"), 0..3);
    broker.set("http_groups.app.url", new.url());
    broker.set("http_groups.app.ordered", false);
    broker.reload(&[], "configuration reloaded");
    new.held(3);
    assert!(!broker.log().contains("need a restart"));

    broker.set(FILTERS, ["other"]);
    broker.reload(&[], "changed keys need a restart");
    broker.set("http_groups.app.ca_file", "missing.pem");
    broker.reload(&[], "configuration not reloaded");
    send(&mut phone(&broker, "bob"), 0..1);
    assert_eq!(texts_of("bob", &new.held(4)), ["0"]);
}

#[cfg(unix)]
#[test]
fn a_stopping_node_waits_for_its_open_request_and_fails_no_other_message() {
    let app = Application::start();
    app.respond(|_| None);
    let mut broker = Broker::start(app.options().set("http_groups.app.max_requests", 1));
    send(&mut phone(&broker, "ann"), 0..1);
    send(&mut phone(&broker, "bob"), 0..1);
    app.held(1);
    broker.signal(ciqadamq_tests::Signal::Term);
    eventually("the node is stopping", || (!broker.is_ready()).then_some(()));
    app.respond(|request| (request.json["sender"] == "ann").then_some(200));
    broker.wait();

    broker.start_again();
    assert_eq!(app.held(1)[0].json["sender"], "bob");
    assert_eq!(texts_of("ann", &app.requests()), ["0"]);
    assert_eq!(broker.rest.group(SHARE_NAME)["work"]["failing"], 0);
}

#[test]
fn a_removed_filter_keeps_its_messages_and_a_wider_one_sends_them_first() {
    let app = Application::down();
    let mut broker = Broker::start(app.options());
    let ann = broker.user("ann");
    send(&mut broker.clean_client(&ann, "ann"), 0..3);
    broker.set(FILTERS, ["other"]);
    broker.restart();
    broker.clean_client(&ann, "ann").publish(&Publish::new(TOPIC, "missed", 1));
    expect_status(&broker, "removed_bridge", GROUP, &["3 messages"]);

    for (filter, messages) in [(TOPIC, 3..6), ("chatsync/#", 6..9)] {
        broker.set(FILTERS, [filter]);
        broker.restart();
        send(&mut broker.clean_client(&ann, "ann"), messages);
    }
    app.listen(None);
    assert_eq!(texts_of("ann", &app.accepted(9)), numbers(0..9));
    eventually("the former queue ends", || (broker.rest.group(SHARE_NAME)["filter"] == "chatsync/#").then_some(()));
}

#[test]
fn a_restore_keeps_the_ids_of_its_messages_and_reuses_no_later_one() {
    let (before, after) = (Application::start(), Application::start());
    before.respond(|_| None);
    let old = Broker::start(before.options());
    let ann = old.user("ann");
    send(&mut old.clean_client(&ann, "ann"), 0..2);
    before.held(1);
    let said = old.cli("backup saved", 0);
    assert!(said.contains(" 2 queued messages"), "{said}");
    before.respond(|_| Some(200));
    send(&mut old.clean_client(&ann, "ann"), 2..40);

    let new = Broker::start(after.options());
    std::fs::copy(old.dir().join("saved"), new.dir().join("saved")).unwrap();
    new.cli("restore saved", 0);
    send(&mut new.clean_client(&ann, "ann"), 2..40);
    let (original, restored) = (before.accepted(40), after.accepted(40));
    assert_eq!(texts_of("ann", &restored), numbers(0..40));
    let known: Vec<_> =
        restored.into_iter().filter(|one| original.iter().any(|other| other.id() == one.id())).collect();
    assert_eq!(texts_of("ann", &known), ["0", "1"]);
}
