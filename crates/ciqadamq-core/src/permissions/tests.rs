use super::*;
use crate::pattern::includes;
use crate::{
    Command, Decision, MQTT_EXCHANGE, PasswordHash, Rejection, ResourcePermissions, Revision, TopicPermissions, UserId,
    UserPatch, Username, decide,
};

fn user(regex: &str) -> User {
    let profile = Profile {
        vhost: "/".into(),
        resources: Some(ResourcePermissions { configure: ".*".into(), write: ".*".into(), read: ".*".into() }),
        topics: vec![TopicPermissions { exchange: MQTT_EXCHANGE.into(), write: regex.into(), read: regex.into() }],
        ..Profile::default()
    };
    User {
        username: Username::new("name").unwrap(),
        userid: UserId::new("id").unwrap(),
        password: PasswordHash::with_profile("hash", &profile),
        superuser: false,
        admin: false,
        disabled: false,
        revision: Revision(1),
        valid_from: Revision(1),
    }
}

fn may_subscribe(user: &User, client_id: &str, filter: &str) -> bool {
    let (rules, (prefix, filter)) = (AccessRules::new(&[], &[], &[]).unwrap(), crate::split_prefix(filter).unwrap());
    rules
        .may_subscribe_with(&Subject::of(user, client_id), Permissions::of(user).as_ref(), prefix, filter, None)
        .is_ok()
}

#[test]
fn a_client_id_is_literal_text_in_a_regex() {
    assert!(may_subscribe(&user(r"^\Q{client_id}\E$"), "tablet-1", "tablet-1"));
    let user = user(r"^state\.{client_id}$");
    assert!(may_subscribe(&user, "a(b", "state/a(b"));
    for client_id in [".*", "x|", "{username}", r"\w+"] {
        assert!(!may_subscribe(&user, client_id, "state/name"), "{client_id}");
    }
}

#[test]
fn a_share_name_cannot_satisfy_the_regex_for_another_filter() {
    let user = user(r"\.id\.");
    assert!(may_subscribe(&user, "c", "$share/group/chat/id/#"));
    assert!(!may_subscribe(&user, "c", "$share/id/#"));
}

#[test]
fn no_regex_opens_the_system_topics() {
    assert!(may_subscribe(&user(".*"), "c", "$app/#"));
    assert!(!may_subscribe(&user(".*"), "c", "$SYS/#"));
}

#[test]
fn a_search_over_a_limit_denies() {
    let regex = "^(?!(a+)+$)";
    assert!(allows(regex, "aab"));
    assert!(!allows(regex, &format!("{}b", "a".repeat(60))));
    assert!(!allows("a", &"a".repeat(1025)));
    assert!(Pattern::new("(*LIMIT_MATCH=99999999)a").is_err() && Pattern::new(&"a".repeat(8193)).is_err());
}

#[test]
fn regexes_have_their_pcre1_meaning() {
    assert!(allows(r"^[\w-.]+$", "a-b.c") && allows(r"^\Q\w-\E$", r"\w-") && allows("^a{,2}$", "a{,2}"));
    assert!(!allows("^a{,2}$", "a") && !allows(r"^\w$", "é") && !allows("^.$", "é"));
}

#[test]
fn a_regex_includes_another_only_if_that_is_certain() {
    assert!(includes("^a|^b", "^a") && includes(".*", "^a") && includes("^a", ""));
    assert!(!includes("^ab", "^a") && !includes(r"\Qa|b", r"\Qa") && !includes("", "^a"));
}

#[test]
fn an_unreadable_profile_allows_nothing() {
    let user = User { password: PasswordHash(r#"hash {"newer":1}"#.into()), ..user(".*") };
    assert!(!may_subscribe(&user, "c", "chat/id/#"));
}

#[test]
fn the_stored_form_of_a_profile_never_changes() {
    let resources = r#""resources":{"configure":".*","write":".*","read":".*"}"#;
    let topics = r#""topics":[{"exchange":"amq.topic","write":"a","read":"a"}]"#;
    assert_eq!(user("a").password.0, format!(r#"hash {{"vhost":"/",{resources},{topics}}}"#));
}

#[test]
fn a_new_hash_keeps_the_profile() {
    let (before, password) = (user("^a"), PasswordHash("new".into()));
    let patch = UserPatch { password: Some(password.clone()), ..UserPatch::default() };
    for command in [
        Command::Update { username: before.username.clone(), patch },
        Command::Rehash { username: before.username.clone(), expected: Revision(1), password },
    ] {
        let Ok(Decision::Write(after)) = decide(Some(&before), &command, Revision(2)) else { panic!("{command:?}") };
        assert_eq!((after.password.verifier(), after.password.profile()), ("new", before.password.profile()));
    }
}

#[test]
fn an_amendment_of_an_outdated_record_is_rejected() {
    let old = User { revision: Revision(0), ..user("^a") };
    let command = Command::amend(&old, old.userid.clone(), "hash", Profile::default());
    assert_eq!(decide(Some(&user("^a")), &command, Revision(2)), Err(Rejection::Stale));
}

#[test]
fn an_amendment_ends_sessions_unless_it_only_adds_rights() {
    for (userid, verifier, regex, valid_from) in
        [("id", "hash", "^a|^b", 1), ("id", "hash", "^b", 2), ("id", "new", "^a", 2), ("other", "hash", "^a", 2)]
    {
        let (before, profile) = (user("^a"), user(regex).password.profile().unwrap());
        let (userid, password) = (UserId::new(userid).unwrap(), PasswordHash::with_profile(verifier, &profile));
        let command = Command::amend(&before, userid.clone(), verifier, profile);
        let after = User { userid, password, revision: Revision(2), valid_from: Revision(valid_from), ..user("") };
        assert_eq!(decide(Some(&before), &command, Revision(2)), Ok(Decision::Write(after)));
    }
}

#[test]
fn a_latin_1_letter_is_no_word_boundary() {
    for end in [r"\b", r"\W", r"[^\w]", r"(?!\w)", "[[:^alpha:]]"] {
        let regex = format!(r"^t\.u1{end}");
        assert!(allows(&regex, "t.u1.é") && !allows(&regex, "t.u1é"), "{regex}");
    }
}

#[test]
fn spaces_mean_what_they_mean_in_rabbitmq() {
    assert!(allows("^a{1, 2}$", "a{1, 2}") && !allows("^a{1, 2}$", "a") && allows("^a{1,2} $", "a "));
    assert!(may_subscribe(&user(r"^\Q{client_id}\E$"), "a b", "a b"));
    assert!(!may_subscribe(&user("(?x)^{client_id}$"), "a b", "a b"));
}
