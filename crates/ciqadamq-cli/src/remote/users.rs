//! `ciqadamq users`.

use ciqadamq_api::{ChangeUser, CreateUser, UserList, UserView};
use ciqadamq_core::{Secret, Username};
use serde_json::Value;

use super::api::{Api, encode, read};
use super::listing::{JsonList, Table, raise_limit};
use super::pages::Pages;
use super::table::align;
use super::{Done, Failure, groups, password, user_files};
use crate::args::{SetArgs, UsersCommand};

const TABLE: Table<'static, UserView, 3> =
    Table { head: ["USERNAME", "USERID", "FLAGS"], row: user_row, empty: None, more: raise_limit };

pub(super) async fn run(api: &Api, command: &UsersCommand, as_json: bool) -> Result<Done, Failure> {
    match command {
        UsersCommand::Add { username, userid, superuser, admin, password } => {
            let user = CreateUser {
                username: username.clone(),
                userid: userid.clone(),
                password: Secret::new(password::read(password)?),
                superuser: *superuser,
                admin: *admin,
            };
            let answer = api.post("/api/v1/users", &user).await?;
            Ok(shown(as_json, &answer, || format!("created {username} (userid {userid})")))
        }
        UsersCommand::List { userid } => {
            let pages = Pages::<UserList>::new(api, "/api/v1/users").filter("userid", userid.as_ref());
            if as_json { pages.print_json(JsonList::compact("users")).await } else { pages.print_table(TABLE).await }
        }
        UsersCommand::Import(args) => user_files::import(api, args, as_json).await,
        UsersCommand::Export(args) => user_files::export(api, args, as_json).await,
        UsersCommand::Show { username } => {
            let user = api.get(&path(username)?).await?;
            Ok(shown(as_json, &user, || fields(&user)))
        }
        UsersCommand::Set(args) => {
            let (path, change) = (path(&args.username)?, change(args)?);
            confirm_change(api, &path, &change, args.yes).await?;
            let answer = api.patch(&path, &change).await?;
            Ok(shown(as_json, &answer, || format!("changed {}", args.username)))
        }
        UsersCommand::Delete { username, yes } => {
            let path = path(username)?;
            groups::confirm_end("deleting the user", &groups::ending_with(api, &path, false).await?, *yes)?;
            let answer = api.delete(&path).await?;
            Ok(shown(as_json, &answer, || format!("deleted {username}")))
        }
    }
}

/// The path of a user. A name that cannot exist is refused here: `..` would be resolved away and mean something else.
fn path(username: &str) -> Result<String, Failure> {
    let name = Username::new(username)
        .map_err(|error| Failure::Usage(format!("user name `{}` {error}", username.escape_debug())))?;
    Ok(format!("/api/v1/users/{}", encode(name.as_str())))
}

fn change(args: &SetArgs) -> Result<ChangeUser, Failure> {
    let has_password = args.password || args.source.is_given();
    if args.keep_sessions && !has_password {
        return Err(Failure::Usage("--keep-sessions needs a new password; add --password".into()));
    }
    let has_flag = [args.superuser, args.admin, args.disabled].iter().any(Option::is_some);
    if !has_password && !has_flag && args.userid.is_none() {
        return Err(Failure::Usage("nothing to change; see `ciqadamq users set --help`".into()));
    }
    Ok(ChangeUser {
        password: has_password.then(|| password::read(&args.source)).transpose()?.map(Secret::new),
        userid: args.userid.clone(),
        superuser: args.superuser,
        admin: args.admin,
        disabled: args.disabled,
        keep_sessions: args.keep_sessions.then_some(true),
    })
}

/// Warns if a change ends the user's sessions, and a group with them.
async fn confirm_change(api: &Api, path: &str, change: &ChangeUser, is_agreed: bool) -> Result<(), Failure> {
    let ending = groups::ending_with(api, path, change.keep_sessions == Some(true)).await?;
    if ending.is_empty() {
        return Ok(());
    }
    let user: UserView = read(&api.get(path).await?)?;
    let revokes = change.userid.as_ref().is_some_and(|userid| *userid != user.userid)
        || user.superuser && change.superuser == Some(false)
        || user.admin && change.admin == Some(false)
        || change.disabled == Some(true);
    match (revokes, &change.password) {
        (true, _) => groups::confirm_end("this change", &ending, is_agreed),
        (false, Some(_)) => groups::confirm_end("a different password", &ending, is_agreed),
        (false, None) => Ok(()),
    }
}

fn shown(as_json: bool, answer: &Value, human: impl FnOnce() -> String) -> Done {
    if as_json { answer.to_string().into() } else { human().into() }
}

/// Lists every field, also those that this version does not know.
fn fields(user: &Value) -> String {
    let Some(fields) = user.as_object() else { return user.to_string() };
    let rows = fields.iter().flat_map(|(name, value)| match value.as_object() {
        Some(inner) => inner.iter().map(|(key, value)| [format!("{name}.{key}"), plain(value)]).collect(),
        None => vec![[name.clone(), plain(value)]],
    });
    align(rows).join("\n")
}

fn user_row(user: &UserView) -> [String; 3] {
    let flags =
        [("superuser", user.superuser), ("admin", user.admin), ("disabled", user.disabled), ("banned", user.banned)];
    let flags: Vec<_> = flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect();
    [user.username.clone(), user.userid.clone(), flags.join(", ")]
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn every_possible_name_is_one_segment_of_the_path_and_others_are_refused() {
        assert_eq!(path("a+b&=;~").unwrap(), "/api/v1/users/a%2Bb%26%3D%3B~");
        for bad in ["", ".", "..", "a/b", "a?b", "a#b", "%2e"] {
            assert!(matches!(path(bad), Err(Failure::Usage(_))), "{bad}");
        }
    }

    #[test]
    fn users_are_shown_as_a_table_with_their_flags() {
        let user = |username: &str, userid: &str, is_set: bool| UserView {
            username: username.into(),
            userid: userid.into(),
            superuser: is_set,
            admin: is_set,
            disabled: false,
            banned: false,
        };
        let users = [user("a-long-name", "u", true), user("b", "u2", false)];
        let wanted = "USERNAME     USERID  FLAGS\na-long-name  u       superuser, admin\nb            u2";
        assert_eq!(TABLE.text(&users), wanted);
    }
}
