//! Logouts, bans and erasures.

use ciqadamq_core::Revision;
use ciqadamq_session_state::*;

use crate::rig::chat::{ROOMY, device};
use crate::rig::{Rig, policy};
use crate::values::*;

const REFUSED: Result<(), Refusal> = Err(Refusal::Revoked);

/// An external login of the userid `ann`, under another user name.
fn external(client_id: &str) -> Attach {
    let owner = Owner { username: "ann@example.com".into(), userid: Some("ann".into()), login: Revision::EXTERNAL };
    Attach { owner, ..device(client_id, "ann") }
}

fn client(token: Option<Token>) -> Client {
    let mut client = Client::new(std::num::NonZeroU16::MAX, false);
    client.token = token;
    client
}

fn erasure() -> UseridChange {
    UseridChange::Erase { shared_filters: vec!["fanout/#".into()] }
}

/// Each entry can end only one session.
fn slow_rig() -> Rig {
    Rig::with_version(LATEST_VERSION, policy(256, 2), ROOMY)
}

impl Rig {
    fn try_token(&mut self, issued_secs: Option<u64>) -> Result<(), Refusal> {
        self.try_connect(external("phone"), client(Some(Token { issued_secs })))
    }

    fn try_password(&mut self) -> Result<(), Refusal> {
        self.try_connect(device("laptop", "ann"), client(None))
    }

    /// Applies only the entry with the change.
    fn begin_change(&mut self, change: UseridChange) {
        let operation = Operation::ChangeUserid("ann".into(), Box::new(change));
        self.node.submit_operation(operation).unwrap();
        self.step();
        assert_eq!(self.take_reply(), Ok(Reply::Done));
        assert!(self.state().is_logging_out("ann"));
    }

    fn retain_as(&mut self, owner: Option<Owner>, topic: &str) {
        let retain = Retain::Set { expiry_secs: u32::MAX, owner };
        self.publish(Message { retain, ..lasting(topic, "state") }).unwrap();
    }

    fn retained_topics(&self) -> Vec<&str> {
        self.state().all_retained().map(|(topic, _)| topic).collect()
    }
}

#[test]
fn a_logout_refuses_the_tokens_up_to_its_second_and_no_password() {
    let mut rig = slow_rig();
    assert_eq!(rig.try_token(None), Ok(()));
    rig.now = 2_000_500;
    rig.change_userid("ann", UseridChange::LogOut);
    assert!(rig.connections.is_empty());
    for mut rig in [rig.restored(), rig] {
        assert_eq!(rig.try_token(Some(2001)), Ok(()));
        assert_eq!([None, Some(0), Some(2000)].map(|issued| rig.try_token(issued)), [REFUSED; 3]);
        assert!(rig.connections.contains_key("phone"));
        assert_eq!(rig.try_password(), Ok(()));
    }
}

#[test]
fn a_ban_refuses_every_login_and_lifting_it_revives_no_token() {
    let mut rig = slow_rig();
    rig.connect(device("tablet", "bob"), 1);
    rig.change_userid("ann", UseridChange::Ban);
    rig.change_userid("ann", erasure());
    for mut rig in [rig.restored(), rig] {
        assert_eq!([rig.try_password(), rig.try_token(Some(5000))], [REFUSED; 2]);
        assert_eq!(Vec::from_iter(rig.state().bans_after("")), ["ann"]);
        rig.change_userid("ann", UseridChange::LiftBan);
        assert_eq!(
            [rig.try_password(), rig.try_token(Some(5000)), rig.try_token(Some(1000))],
            [Ok(()), Ok(()), REFUSED]
        );
        assert!(rig.state().session("tablet").is_some());
    }
}

#[test]
fn a_session_that_waits_for_its_end_is_not_resumed_or_saved_and_leaves_no_will() {
    let mut rig = slow_rig();
    for name in numbers(0..8) {
        rig.subscriber(Attach { will: will("gone", 0), ..external(&name) }, &["chat/ann"]);
    }
    rig.publish(lasting("chat/ann", "private")).unwrap();
    rig.node.detach(rig.connections.remove("5").unwrap(), LOST);
    rig.begin_change(UseridChange::LogOut);
    assert_eq!((rig.state().sessions_with_userid("ann").count(), rig.state().due_will("5")), (7, None));
    assert_eq!(rig.restored().state().session_count(), 0);

    rig.node.detach(rig.connections.remove("6").unwrap(), LOST);
    rig.connect(external("7"), 100);
    assert_eq!(rig.texts("7"), NONE);
    assert_eq!(Vec::from_iter(rig.state().sessions_with_userid("ann").map(|session| &*session.client_id)), ["7"]);
    assert!(numbers(0..8).iter().all(|name| rig.state().due_will(name).is_none()));
}

#[test]
fn an_erasure_takes_only_what_is_the_userids_and_survives_a_crash_and_a_logout() {
    let mut rig = slow_rig();
    rig.declare_group(|_| {}).unwrap();
    for attach in [external("phone"), device("tablet", "bob")] {
        let (name, owner) = (attach.client_id.to_string(), attach.owner.clone());
        rig.connect(attach, 100);
        rig.request(&name, Request::Publish(Box::new(lasting("in", &name)), None)).unwrap();
        rig.node.delay(rig.connections[&name], lasting("in", "later"), 60, None).unwrap();
        rig.reply().unwrap();
        rig.retain_as(Some(owner), &format!("status/{name}"));
    }
    rig.disconnect("phone");
    for topic in ["$SYS/ann/x", "chat/ann", "chat/ann/a/b", "chat/anna/a", "fanout/ann/x", "x/ann/c", "x/y/ann"] {
        rig.retain_as(None, topic);
    }
    rig.begin_change(erasure());
    rig.crash();
    rig.change_userid("ann", UseridChange::LogOut);

    assert_eq!(rig.retained_topics(), ["$SYS/ann/x", "chat/anna/a", "fanout/ann/x", "status/tablet", "x/y/ann"]);
    assert_eq!((rig.state().delayed_count(), rig.state().delayed_count_of("bob")), (1, 1));
    assert_eq!(rig.state().presence("ann"), Presence::default());
    assert_eq!(rig.work_off(), ["phone", "tablet"]);
}

#[test]
fn an_erasure_does_not_visit_the_retained_messages_of_others() {
    let mut rig = Rig::with_version(LATEST_VERSION, policy(256, 10), ROOMY);
    numbers(0..50).iter().for_each(|userid| rig.retain_as(None, &format!("chat/{userid}/x")));
    let before = rig.state().applied();
    rig.change_userid("25", erasure());
    assert_eq!((rig.retained_topics().len(), rig.state().applied()), (49, before + 1));
}
