//! A program that uses only the public API of version 2.3.0. `results-2.3.0.txt` holds its output with that version.

use std::fmt::Write as _;

use crate::{
    Command, Decision, PROFILE_BYTES_MAX, PasswordHash, Permissions, Principal, Profile, Revision, User, UserId,
    UserPatch, Username, decide,
};

/// Texts that the broker writes, and odd ones that an import or a program could supply.
pub(super) const STORED: [&str; 10] = [
    "",
    "h",
    "h kept=3",
    "n kept=yes",
    r#"h {"vhost":"/","resources":null,"topics":[]}"#,
    r#"h kept=+2 { "hash_digest":"d", "vhost":"a kept=1 {" }"#,
    r#"h kept=yes {"new_userid":"u"}"#,
    r#"n {"new_userid":"v","tags":["t"]}"#,
    r#"h kept=x kept=1 {"newer":1}"#,
    "h  {",
];

pub(super) fn user(stored: &str) -> User {
    User {
        username: Username::new("ann").unwrap(),
        userid: UserId::new("u").unwrap(),
        password: PasswordHash(stored.into()),
        superuser: false,
        admin: true,
        disabled: false,
        revision: Revision(6),
        valid_from: Revision(5),
    }
}

pub(super) fn results() -> String {
    let mut out = String::new();
    for stored in STORED {
        let before = user(stored);
        writeln!(out, "record `{stored}`").unwrap();
        describe(&mut out, &before);
        for (name, command) in commands(&before) {
            let Ok(Decision::Write(after)) = decide(Some(&before), &command, Revision(7)) else { panic!("{name}") };
            writeln!(out, "  {name}: {} {} `{}`", after.userid, after.valid_from, after.password.0).unwrap();
        }
    }
    writeln!(out, "commands as they are logged").unwrap();
    for (name, command) in commands(&user("h")) {
        writeln!(out, "  {name}: {}", serde_json::to_string(&command).unwrap()).unwrap();
    }
    for bytes in [PROFILE_BYTES_MAX, PROFILE_BYTES_MAX + 1] {
        let padded = PasswordHash(format!("h {{{}}}", " ".repeat(bytes - 3)));
        writeln!(out, "profile of {} bytes: {:?}", padded.profile_bytes(), padded.try_profile().map(drop)).unwrap();
    }
    out
}

fn describe(out: &mut String, user: &User) {
    let hash = &user.password;
    let json = |profile: Option<&Profile>| serde_json::to_string(&profile).unwrap();
    let kept: Vec<_> = (0..7).filter(|login| user.keeps_session(Revision(*login))).collect();
    let principal = Principal::new("ann", user.userid.clone(), "c", 1, user.revision, false, false);
    assert!(principal.follow(Some(user)));
    writeln!(out, "  verifier `{}`, portable `{}`", hash.verifier(), hash.portable().0).unwrap();
    writeln!(out, "  keeps {kept:?}, {} bytes, valid {}", hash.profile_bytes(), hash.try_profile().is_ok()).unwrap();
    writeln!(out, "  profile {}", json(hash.profile().as_ref())).unwrap();
    writeln!(out, "  permissions {}", json(Permissions::of(user).as_ref().map(Permissions::profile))).unwrap();
    writeln!(out, "  principal {}", json(principal.permissions().as_deref().map(Permissions::profile))).unwrap();
}

fn commands(before: &User) -> Vec<(String, Command)> {
    let User { username, userid, revision, .. } = before;
    let update = |patch| Command::Update { username: username.clone(), patch };
    let new_password = UserPatch { password: Some(PasswordHash("n".into())), ..UserPatch::default() };
    let amend = Command::amend(before, userid.clone(), "n", Profile::default());
    let put = Command::Put {
        username: username.clone(),
        userid: userid.clone(),
        password: before.password.clone(),
        superuser: false,
        admin: false,
        disabled: false,
    };
    let mut commands = vec![
        ("put".into(), put),
        ("grant".into(), update(UserPatch { superuser: Some(true), ..UserPatch::default() })),
        ("disable".into(), update(UserPatch { disabled: Some(true), ..UserPatch::default() })),
        ("keep".into(), update(new_password.clone()).keeping_sessions()),
        ("keep and revoke".into(), update(UserPatch { admin: Some(false), ..new_password }).keeping_sessions()),
        ("amend".into(), amend.clone()),
        ("amend and keep".into(), amend.keeping_sessions()),
    ];
    for (index, stored) in STORED.into_iter().enumerate() {
        let password = PasswordHash(stored.into());
        let patch = UserPatch { password: Some(password.clone()), ..UserPatch::default() };
        let rehash = Command::Rehash { username: username.clone(), expected: *revision, password };
        commands.push((format!("update {index}"), update(patch)));
        commands.push((format!("rehash {index}"), rehash));
    }
    commands
}
