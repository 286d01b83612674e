//! The query parameters of lists: `columns`, `sort`, `sort_reverse`, and pages with their `name` filter.

use std::iter::once;

use bytes::Bytes;
use ciqadamq_core::Pattern;
use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::task::block_in_place;
use tokio::task::coop::consume_budget;

use super::Call;
use super::reply::{Pieces, Reply, Response};

const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = 500;

impl Call {
    /// Responds with one object.
    pub(super) fn show(&self, object: Value) -> Response {
        Reply::ok(&self.columns(object))
    }

    /// Responds with a list, or with one page of it.
    ///
    /// Each item has a name, and is described only when it is sent. `describe` returns `None` for one that has been
    /// deleted meanwhile.
    pub(super) async fn list<T: Send + Sync + 'static>(
        &self,
        mut items: Vec<(String, T)>,
        describe: fn(&Self, &str, &T) -> Option<Value>,
    ) -> Response {
        let (total_count, paging) = (items.len(), self.paging()?);
        if let Some(wanted) = self.query.get("name").filter(|_| paging.is_some()) {
            let regex = self.is_set("use_regex").then(|| Pattern::new(&format!("(?i){wanted}")));
            let (regex, wanted) = (regex.transpose().map_err(Reply::bad_request)?, wanted.to_lowercase());
            for (name, item) in std::mem::take(&mut items) {
                if regex.as_ref().map_or_else(|| name.to_lowercase().contains(&wanted), |regex| regex.is_match(&name)) {
                    items.push((name, item));
                }
                consume_budget().await;
            }
        }
        match self.query.get("sort").filter(|column| *column != "name") {
            None => items.sort_by(|a, b| a.0.cmp(&b.0)),
            Some(column) => block_in_place(|| {
                items.sort_by_cached_key(|(name, item)| {
                    field(&describe(self, name, item)?, column).map(|value| (value.as_i64(), value.to_string()))
                });
            }),
        }
        if self.is_set("sort_reverse") {
            items.reverse();
        }
        let Some((page, page_size)) = paging else {
            return Reply::streamed(self.render(items, move |call, (name, item)| describe(call, &name, &item))).await;
        };
        let count = items.len();
        let shown = items.chunks(page_size).nth(page - 1).or((page == 1).then_some(&[])).ok_or_else(|| {
            let reason = format!("Page out of range, page: {page} page size: {page_size}, len: {count}");
            Reply::error(StatusCode::BAD_REQUEST, "page_out_of_range", reason)
        })?;
        let shown =
            Vec::from_iter(shown.iter().filter_map(|(name, item)| Some(self.columns(describe(self, name, item)?))));
        Reply::ok(&json!({
            "items": shown,
            "item_count": shown.len(),
            "filtered_count": count,
            "total_count": total_count,
            "page": page,
            "page_size": page_size,
            "page_count": count.div_ceil(page_size),
        }))
    }

    /// The rows of all items as a JSON list. It has one piece for each item.
    pub(super) fn render<T, R: IntoIterator<Item = Value>>(
        &self,
        items: impl IntoIterator<Item = T, IntoIter: Send + 'static>,
        rows: impl Fn(&Self, T) -> R + Send + 'static,
    ) -> Pieces {
        let call = Self { body: Bytes::new(), ..self.clone() };
        let mut separator = "";
        let texts = items.into_iter().map(move |item| {
            let mut text = String::new();
            for row in rows(&call, item) {
                text += std::mem::replace(&mut separator, ",");
                text += &call.columns(row).to_string();
            }
            text
        });
        Box::new(once("[".into()).chain(texts).chain(once("]".into())))
    }

    fn columns(&self, object: Value) -> Value {
        let Some(columns) = self.query.get("columns").filter(|columns| !columns.is_empty()) else { return object };
        let mut selected = json!({});
        for column in columns.split(',') {
            if let Some(value) = field(&object, column) {
                *column.split('.').fold(&mut selected, |parent, key| &mut parent[key]) = value.clone();
            }
        }
        selected
    }

    /// The page number and size.
    fn paging(&self) -> Result<Option<(usize, usize)>, Reply> {
        let Some(page) = self.query.get("page") else { return Ok(None) };
        match (page.parse(), self.query.get("page_size").map_or(Ok(PAGE_SIZE_DEFAULT), |size| size.parse())) {
            (Ok(page @ 1..), Ok(size @ 1..=PAGE_SIZE_MAX)) => Ok(Some((page, size))),
            _ => {
                let reason = format!("page must be at least 1, and page_size 1 to {PAGE_SIZE_MAX}");
                Err(Reply::error(StatusCode::BAD_REQUEST, "invalid_pagination_parameters", reason))
            }
        }
    }

    pub(super) fn is_set(&self, flag: &str) -> bool {
        self.query.get(flag).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// The value at a path such as `client_properties.client_id`.
fn field<'a>(object: &'a Value, column: &str) -> Option<&'a Value> {
    column.split('.').try_fold(object, |parent, key| parent.get(key))
}
