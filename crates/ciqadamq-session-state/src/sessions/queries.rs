//! The queries on sessions and groups.

use std::ops::Bound::{Excluded, Unbounded};

use super::index::{hash, with_key};
use super::share::Share;
use crate::state::Data;
use crate::{
    ConnectionId, Delivery, DueWill, GroupDeclaration, GroupSummary, Handle, Process, Recipient, Session, SessionId,
    ShareId, State, SubscriptionKey,
};

impl State {
    /// The session that holds a Client Identifier.
    pub fn session(&self, client_id: &str) -> Option<&Session> {
        self.session_by_id(*self.index.clients.get(client_id)?)
    }

    /// A session that has not ended.
    pub fn session_by_id(&self, id: SessionId) -> Option<&Session> {
        self.data.sessions.get(&id)
    }

    /// The sessions whose Client Identifiers sort after this one, in order. The empty string lists all.
    pub fn sessions_after(&self, client_id: &str) -> impl Iterator<Item = &Session> {
        let ids = self.index.clients.range::<str, _>((Excluded(client_id), Unbounded));
        ids.filter_map(|(_, id)| self.session_by_id(*id))
    }

    /// All sessions, oldest first.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.data.sessions.values()
    }

    /// The sessions of a user that has a userid.
    pub fn sessions_of(&self, username: &str) -> impl Iterator<Item = &Session> {
        self.index.sessions_of(&self.data, username)
    }

    /// The number of sessions, clean ones included.
    pub fn session_count(&self) -> usize {
        self.data.sessions.len()
    }

    /// The sessions with this user name, whether or not they have a userid.
    pub fn sessions_with_username(&self, username: &str) -> impl Iterator<Item = &Session> {
        let is_match = move |session: &&Session| session.owner.userid.is_none() && *session.owner.username == *username;
        self.sessions_of(username).chain(self.sessions_with_key(hash(username)).filter(is_match))
    }

    /// The sessions with this userid.
    pub fn sessions_with_userid(&self, userid: &str) -> impl Iterator<Item = &Session> {
        self.index.sessions_with_userid(&self.data, userid)
    }

    /// The Will of this Client Identifier that waits to be published.
    pub fn due_will(&self, client_id: &str) -> Option<&DueWill> {
        self.data.wills.get(client_id)
    }

    /// The processes that are not marked down. The leader watches these.
    pub fn live_processes(&self) -> impl Iterator<Item = Process> {
        let live = self.data.members.iter().filter(|(_, member)| !member.is_down);
        live.map(|(node, member)| Process { node: *node, boot: member.boot })
    }

    /// The filter and name of a group, and all its members.
    pub fn group(&self, id: ShareId) -> Option<(&SubscriptionKey, impl Iterator<Item = &Session>)> {
        let share = self.data.shares.get(&id)?;
        Some((&share.key, share.members.keys().filter_map(|id| self.session_by_id(*id))))
    }

    /// All groups, ordered by filter and Share Name.
    pub fn groups(&self) -> impl Iterator<Item = GroupSummary<'_>> {
        self.groups_after(None)
    }

    /// Continues [`Self::groups`] after a key.
    pub fn groups_after(&self, key: Option<&SubscriptionKey>) -> impl Iterator<Item = GroupSummary<'_>> + use<'_> {
        let ids = self.index.shares.range::<SubscriptionKey, _>((key.map_or(Unbounded, Excluded), Unbounded));
        ids.filter_map(|(_, id)| self.data.shares.get(id)).map(Share::summary)
    }

    /// One of [`Self::groups`].
    pub fn group_summary(&self, key: &SubscriptionKey) -> Option<GroupSummary<'_>> {
        self.data.shares.get(self.index.shares.get(key)?).map(Share::summary)
    }

    /// The group of a Shared Subscription.
    pub fn share(&self, key: &SubscriptionKey) -> Option<ShareId> {
        self.index.shares.get(key).copied()
    }

    /// The declaration of a group. `None` if the group is not declared.
    pub fn group_declaration(&self, key: &SubscriptionKey) -> Option<GroupDeclaration> {
        self.group_summary(key)?.declaration
    }

    /// The connected members of a group. The driver picks one for a QoS 0 message.
    pub fn online_members(&self, id: ShareId) -> impl Iterator<Item = Recipient> {
        let share = self.data.shares.get(&id).into_iter();
        share.flat_map(|share| share.online.iter().filter_map(|id| Some(Recipient::new(*id, share.members.get(id)?))))
    }

    /// The number of messages that wait in groups and named queues.
    pub fn queued_in_groups(&self) -> usize {
        self.data.shares.values().map(|share| share.backlog.items().len()).sum()
    }

    /// The messages that wait in a group, oldest first.
    pub fn group_backlog(&self, key: &SubscriptionKey) -> Option<impl ExactSizeIterator<Item = Delivery> + use<'_>> {
        Some(self.data.shares.get(self.index.shares.get(key)?)?.backlog.items().iter())
    }

    /// The sessions that have this key in [`crate::state::Index::owners`].
    pub(crate) fn sessions_with_key(&self, key: u64) -> impl Iterator<Item = &Session> {
        with_key(&self.index.owners, key).filter_map(|id| self.session_by_id(id))
    }
}

impl Data {
    /// The session of a connection. A handle alone is not enough: it may come from a replica that has been replaced.
    pub(crate) fn attached(&self, handle: Handle, connection: (Process, ConnectionId)) -> Option<&Session> {
        let session = self.sessions.get(&handle.session)?;
        (session.epoch == handle.epoch && session.connection() == Some(connection)).then_some(session)
    }
}
