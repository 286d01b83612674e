//! Reads who has sent the messages that a group had when it became a work queue, and proposes their lanes.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_session_state::{Adoption, GroupChange, Operation, Origin, State};
use rmqtt::types::FromType;
use tracing::warn;

use crate::base::failure::Failure;
use crate::base::message::Message;
use crate::replica::Replica;
use crate::replica::content::{Stored, read_all};
use crate::sessions::access::owners::Owners;

const TICK: Duration = Duration::from_millis(100);
/// A batch ends with the message that reaches this size.
const BATCH_BYTES: u64 = 4 << 20;

/// Does that work whenever this node is the leader. Runs until it is cancelled.
pub(crate) async fn adopt_messages(replica: Arc<Replica>, owners: Arc<Owners>) {
    loop {
        let mut has_advanced = false;
        for (adoption, batch) in next_batches(&replica) {
            match propose(&replica, &owners, adoption, batch).await {
                Ok(adopted) => has_advanced |= adopted > 0,
                Err(reason) => {
                    if let Some(suppressed) = owners.env().log_budget().spend() {
                        warn!(%reason, suppressed, "a new work queue waits until its messages are read");
                    }
                }
            }
        }
        if !has_advanced {
            sleep_to_tick(TICK).await;
        }
    }
}

fn next_batches(replica: &Replica) -> Vec<(Adoption, Vec<Stored>)> {
    let log = &replica.log;
    if !log.leads() || log.fault().is_some() {
        return Vec::new();
    }
    let with_batch = |adoption: Adoption| {
        let mut bytes = 0;
        let messages = adoption.unknown.iter().take_while(|message| {
            let has_room = bytes < BATCH_BYTES;
            bytes += u64::from(message.size);
            has_room
        });
        let batch = messages.map(|message| Stored::new(log, message.clone())).collect();
        (adoption, batch)
    };
    replica.read(|state| state.adoptions().map(with_batch).collect())
}

/// Returns the number of adopted messages.
async fn propose(replica: &Replica, owners: &Owners, adoption: Adoption, batch: Vec<Stored>) -> Result<usize, Failure> {
    let contents = read_all(&batch).await?;
    let mut origins = Vec::with_capacity(batch.len());
    for (stored, content) in batch.into_iter().zip(contents) {
        tokio::task::consume_budget().await;
        let message = stored.decode(&content).unwrap_or_else(Message::placeholder);
        let userid = sender(replica, owners, &message)?;
        origins.push(Origin::new(&stored.delivery, &message.publish.topic, userid.as_deref()));
    }
    let operation = Operation::ChangeGroup(adoption.key, Box::new(GroupChange::Adopt(origins)));
    let committed = replica.operate(operation).await?.done().await?;
    Ok(committed.reply.handled_messages().unwrap_or(0))
}

/// The userid of a message's sender, or `None` for the backend. A stored message has only a user name.
fn sender(replica: &Replica, owners: &Owners, message: &Message) -> Result<Option<Box<str>>, Failure> {
    if !matches!(message.from.typ(), FromType::Custom | FromType::LastWill) {
        return Ok(None);
    }
    let username = message.from.username.as_deref().unwrap_or_default();
    let of_session = |state: &State| {
        let own = state.session(&message.from.client_id).filter(|session| *session.owner.username == *username);
        let session = own.or_else(|| state.sessions_of(username).next())?;
        Some(session.owner.userid.clone().filter(|_| !session.is_trusted()))
    };
    if let Some(userid) = replica.read(of_session) {
        return Ok(userid);
    }
    Ok(match owners.find_account(username)? {
        Some(user) => (!owners.env().settings().is_backend_user(&user)).then(|| user.userid.as_str().into()),
        // The name of an external login is usually its userid. A wrong guess affects only the order.
        None => (!username.is_empty()).then(|| username.into()),
    })
}
