use std::sync::Arc;

use proptest::prelude::*;

use super::released::{STORED, results, user};
use super::*;
use crate::{Account, Principal, Principals, UserChange};

fn principal(client_id: &str) -> Principal {
    Principal::new("ann", user("").userid, client_id, 1, Revision(6), false, false)
}

#[test]
fn a_program_written_against_2_3_0_gets_the_same_results() {
    let (now, released) = (results(), include_str!("results-2.3.0.txt"));
    for (number, (now, released)) in now.lines().zip(released.lines()).enumerate() {
        assert_eq!(now, released, "line {}", number + 1);
    }
    assert_eq!(now.lines().count(), released.lines().count());
}

proptest! {
    #[test]
    fn splitting_and_joining_keeps_every_byte(text in r"( kept=| \{|yes|[ {}=3hé]){0,8}") {
        let stored = PasswordHash(text);
        prop_assert_eq!(&Credentials::split(&stored).join().0, &stored.0);
    }
}

#[test]
fn an_account_agrees_with_its_record() {
    for stored in STORED {
        let record = user(stored);
        let account = Account::new(Arc::new(record.clone()));
        assert_eq!(**account.record(), record);
        assert_eq!(account.is_native(), record.password.profile().is_none(), "{stored}");
        assert_eq!(account.profile().map(|profile| Profile::clone(profile)), record.password.profile(), "{stored}");
        for login in (0..8).map(Revision).chain([Revision::EXTERNAL]) {
            assert_eq!(account.keeps_session(login), record.keeps_session(login), "{stored}, {login}");
        }
    }
}

#[test]
fn the_logins_of_an_account_share_one_parsed_profile() {
    let account = Account::new(Arc::new(user("h {}")));
    let (first, second) = (principal("a").with_account(&account.clone()), principal("b"));
    assert!(second.follow_account(Some(&account.clone())));
    for login in [first, second] {
        assert!(std::ptr::eq(login.permissions().unwrap().profile(), &**account.profile().unwrap()));
    }
}

#[test]
fn a_change_is_parsed_once_for_all_sessions() {
    let (principals, after) = (Principals::new(), Arc::new(user("h {}")));
    for client_id in ["a", "b"] {
        principals.insert(Arc::new(principal(client_id)));
    }
    let change = UserChange { revision: after.revision, username: after.username.clone(), after: Some(after) };
    assert!(principals.follow(&change).is_empty());
    let [a, b] = ["a", "b"].map(|client_id| principals.get(client_id).unwrap().permissions().unwrap());
    assert!(std::ptr::eq(a.profile(), b.profile()));
}
