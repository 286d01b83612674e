//! Reads a listing page by page, so that neither the node nor the command has to hold all of it.

use std::marker::PhantomData;
use std::num::NonZeroUsize;

use ciqadamq_api as api;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Failure;
use super::api::{Api, query, read_or};

const PAGE_SIZE: usize = 1000;

/// A response with some items, and the position of the next ones.
pub(super) trait Page: DeserializeOwned {
    type Item;
    /// The name of the array in the JSON.
    const FIELD: &str;

    fn into_parts(self) -> (Vec<Self::Item>, Option<String>);
}

macro_rules! pages {
    ($($page:ident.$field:ident: $item:ident,)+) => {$(
        impl Page for api::$page {
            type Item = api::$item;
            const FIELD: &str = stringify!($field);

            fn into_parts(self) -> (Vec<Self::Item>, Option<String>) {
                (self.$field, self.next)
            }
        }
    )+};
}

pages! {
    BanList.bans: UseridView,
    DelayedList.delayed: DelayedMessage,
    FailedMessageList.messages: FailedMessage,
    GroupList.groups: Group,
    LaneList.lanes: Lane,
    QueueList.queues: Queue,
    QueuedMessageList.messages: QueuedMessage,
    SessionList.sessions: SessionView,
    UserList.users: UserView,
}

/// The pages of a listing that are still to be read.
pub(super) struct Pages<'a, P> {
    api: &'a Api,
    path: String,
    filters: Vec<(&'static str, Option<String>)>,
    /// The position of the next item. After the last page, it is `Some` if the limit has left items out.
    pub(super) after: Option<String>,
    /// The items that the limit still allows, or 0 at the end.
    wanted: usize,
    page: PhantomData<P>,
}

/// The items of one page.
pub(super) struct Items<P: Page> {
    pub(super) typed: Vec<P::Item>,
    /// The same items as the node sent them, with the fields that this version does not know.
    pub(super) sent: Vec<Value>,
}

impl<'a, P: Page> Pages<'a, P> {
    /// All items at `path`.
    pub(super) fn new(api: &'a Api, path: &str) -> Self {
        Self { api, path: path.into(), filters: Vec::new(), after: None, wanted: usize::MAX, page: PhantomData }
    }

    /// Adds a query parameter, if it has a value.
    pub(super) fn filter(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.filters.push((name, value.map(|value| value.to_string())));
        self
    }

    /// Only up to `limit` items that follow `after`.
    pub(super) fn range(self, after: Option<String>, limit: Option<NonZeroUsize>) -> Self {
        Self { after, wanted: limit.map_or(usize::MAX, Into::into), ..self }
    }

    /// The next page that has items.
    pub(super) async fn next(&mut self) -> Result<Option<Items<P>>, Failure> {
        while self.wanted > 0 {
            let limit = Some(PAGE_SIZE.min(self.wanted).to_string());
            let mut parameters = Vec::from_iter(self.filters.iter().map(|(name, value)| (*name, value)));
            parameters.extend([("after", &self.after), ("limit", &limit)]);
            let mut json = self.api.get(&format!("{}?{}", self.path, query(&parameters))).await?;
            let (typed, next) = read_or::<P>(&json, &format!("is not a list of {}", P::FIELD))?.into_parts();
            // A position that does not advance would be requested forever.
            self.after = next.filter(|next| Some(next) != self.after.as_ref());
            self.wanted = if self.after.is_some() { self.wanted.saturating_sub(typed.len()) } else { 0 };
            if let Some(sent) = json.get_mut(P::FIELD).and_then(Value::as_array_mut).filter(|sent| !sent.is_empty()) {
                return Ok(Some(Items { typed, sent: std::mem::take(sent) }));
            }
        }
        Ok(None)
    }
}

/// The items of a page as the node sent them.
pub(super) fn sent_items<P: Page>(page: &Value) -> &[Value] {
    page[P::FIELD].as_array().map_or(&[], Vec::as_slice)
}
