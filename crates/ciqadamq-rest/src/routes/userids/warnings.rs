//! What a request about a userid does not do, although its operator may expect it.

use ciqadamq_api::UseridWarning;
use ciqadamq_core::{ApiScope, UseridStatus, shell_word};

use crate::app::Call;

/// The broker accepts any userid, so a request with a login name in its place succeeds without the intended effect.
pub(super) fn login_name(call: &Call, name: &str) -> Option<UseridWarning> {
    let built_in = call.user(name).ok().flatten().map(|user| user.userid.to_string());
    // Only the sessions show an external user's userid.
    let sessions = call.userids().ok().filter(|_| call.bearer.has(ApiScope::Read));
    let meant = built_in.or_else(|| Some(sessions?.external_login(name, "")?.userid)).filter(|meant| meant != name)?;
    let message = format!(
        "{name} is a login name with the user id {meant}. A logout, a ban or an erasure of {name} does not affect that login."
    );
    Some(warning(UseridWarning::LOGIN_NAME, message))
}

pub(super) fn in_memory(status: &UseridStatus) -> Option<UseridWarning> {
    let message = "The session store is in memory, so bans and logouts end when a single node or all nodes of a cluster \
                   restart. See mqtt.persist_messages and mqtt.durability.";
    status.is_in_memory.then(|| warning(UseridWarning::IN_MEMORY, message.into()))
}

pub(super) fn logged_out(status: &UseridStatus) -> Option<UseridWarning> {
    let message = format!(
        "The tokens from before the last logout or ban stay refused, as do all tokens without iat. \
         DELETE /api/v1/userids/{}/logout admits them again.",
        status.userid
    );
    status.logged_out_at.map(|_| warning(UseridWarning::LOGGED_OUT, message))
}

/// The workers go on getting those messages, also the ones that crash them.
pub(super) fn waiting_messages(call: &Call, status: &UseridStatus) -> Vec<UseridWarning> {
    let is_out = status.banned_at.or(status.logged_out_at).is_some();
    let userids = call.userids().ok().filter(|_| is_out);
    let queues = userids.map(|userids| userids.queues_with_sender(&status.userid)).unwrap_or_default();
    let describe = |(group, count): (String, usize)| {
        let group = shell_word(&group);
        let messages = if count == 1 { "message" } else { "messages" };
        let message = format!(
            "The work queue {group} still has {count} {messages} from {userid}, and goes on delivering. \
             To delete them, run `ciqadamq groups lanes {group} --sender={userid} --delete`.",
            userid = status.userid
        );
        warning(UseridWarning::WAITING_MESSAGES, message)
    };
    queues.into_iter().map(describe).collect()
}

fn warning(kind: &str, message: String) -> UseridWarning {
    UseridWarning { kind: kind.into(), message }
}
