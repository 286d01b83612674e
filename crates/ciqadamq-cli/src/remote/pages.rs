//! Reads a listing page by page, so that no response has to hold all of it.

use std::num::NonZeroUsize;

use ciqadamq_api as api;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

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

/// The items of one or more pages.
pub(super) struct Listing<P: Page> {
    pub(super) items: Vec<P::Item>,
    /// The same items as the node sent them, with the fields that this version does not know.
    pub(super) sent: Vec<Value>,
    pub(super) next: Option<String>,
}

impl<P: Page> Listing<P> {
    /// Reads up to `limit` items that follow `after`.
    pub(super) async fn read(
        api: &Api,
        path: &str,
        filters: &[(&str, &Option<String>)],
        after: Option<String>,
        limit: Option<NonZeroUsize>,
    ) -> Result<Self, Failure> {
        let wanted = limit.map_or(usize::MAX, Into::into);
        let mut all = Self { items: Vec::new(), sent: Vec::new(), next: after };
        while all.items.len() < wanted {
            let limit = Some(PAGE_SIZE.min(wanted - all.items.len()).to_string());
            let query = query(&[filters, &[("after", &all.next), ("limit", &limit)]].concat());
            let mut page = Self::from_page(api.get(&format!("{path}?{query}")).await?)?;
            all.items.append(&mut page.items);
            all.sent.append(&mut page.sent);
            // A position that does not advance would be requested forever.
            all.next = page.next.filter(|next| Some(next) != all.next.as_ref());
            if all.next.is_none() {
                break;
            }
        }
        Ok(all)
    }

    fn from_page(json: Value) -> Result<Self, Failure> {
        let (items, next) = read_or::<P>(&json, &format!("is not a list of {}", P::FIELD))?.into_parts();
        Ok(Self { items, sent: sent_items::<P>(&json).to_vec(), next })
    }

    /// The JSON in the form of one page.
    pub(super) fn into_json(self) -> Value {
        let mut page = json!({});
        page[P::FIELD] = self.sent.into();
        if let Some(next) = self.next {
            page["next"] = next.into();
        }
        page
    }
}

/// The items of a page as the node sent them.
pub(super) fn sent_items<P: Page>(page: &Value) -> &[Value] {
    page[P::FIELD].as_array().map_or(&[], Vec::as_slice)
}
