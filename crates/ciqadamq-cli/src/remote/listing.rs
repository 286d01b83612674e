//! Prints a listing while it is read, as a table or as JSON. Only one page is in memory.

use std::io::{self, ErrorKind, Write as _};

use serde_json::{Value, json};

use super::pages::{Page, Pages};
use super::table::{Columns, align};
use super::{Done, Failure};

/// The text form of a listing.
pub(super) struct Table<'a, T, const N: usize> {
    pub(super) head: [&'a str; N],
    pub(super) row: fn(&T) -> [String; N],
    /// The text for a listing without items. `None` shows the head.
    pub(super) empty: Option<&'a str>,
    /// The last line if a limit has left items out. It gets their position.
    pub(super) more: fn(&str) -> String,
}

/// Writes `{"FIELD": [...]}` in parts.
pub(super) struct JsonList {
    field: &'static str,
    is_pretty: bool,
    has_items: bool,
}

impl<T, const N: usize> Table<'_, T, N> {
    /// The head and the rows of a few items.
    pub(super) fn text(&self, items: &[T]) -> String {
        align([self.head.map(String::from)].into_iter().chain(items.iter().map(self.row))).join("\n")
    }
}

impl<P: Page> Pages<'_, P> {
    /// Prints the table, or indented JSON in the form of one page. The result holds the end of the output.
    pub(super) async fn print<const N: usize>(
        self,
        table: Table<'_, P::Item, N>,
        as_json: bool,
    ) -> Result<Done, Failure> {
        if as_json { self.print_json(JsonList::pretty(P::FIELD)).await } else { self.print_table(table).await }
    }

    pub(super) async fn print_json(mut self, mut list: JsonList) -> Result<Done, Failure> {
        while let Some(page) = self.next().await? {
            if !print(list.items(&page.sent).as_bytes())? {
                break;
            }
        }
        Ok(list.end(self.after.as_deref()).into())
    }

    pub(super) async fn print_table<const N: usize>(mut self, table: Table<'_, P::Item, N>) -> Result<Done, Failure> {
        let mut columns = Columns::new();
        let mut head = Some(table.head.map(String::from));
        while let Some(page) = self.next().await? {
            // The line break after the last row comes with the result.
            let start = if head.is_some() { "" } else { "\n" };
            let lines = columns.align(head.take().into_iter().chain(page.typed.iter().map(table.row)));
            if !print((start.to_owned() + &lines.join("\n")).as_bytes())? {
                break;
            }
        }
        let end = match (head, table.empty) {
            (Some(_), Some(text)) => text.into(),
            (Some(head), None) => columns.align([head].into_iter()).concat(),
            (None, _) => self.after.map(|after| format!("\n{}", (table.more)(&after))).unwrap_or_default(),
        };
        Ok(end.into())
    }
}

impl JsonList {
    pub(super) fn pretty(field: &'static str) -> Self {
        Self { field, is_pretty: true, has_items: false }
    }

    pub(super) fn compact(field: &'static str) -> Self {
        Self { field, is_pretty: false, has_items: false }
    }

    /// The text that continues the list with these items.
    pub(super) fn items(&mut self, items: &[Value]) -> String {
        let mut text = String::new();
        for item in items {
            text += &if std::mem::replace(&mut self.has_items, true) { ",".into() } else { self.start() };
            text += &if self.is_pretty { format!("\n{item:#}").replace('\n', "\n    ") } else { item.to_string() };
        }
        text
    }

    /// The rest of the text, without a final line break. `next` is the position of the items that are left out.
    pub(super) fn end(self, next: Option<&str>) -> String {
        let mut text = if self.has_items { self.line(1) } else { self.start() };
        text += "]";
        if let Some(next) = next {
            text += &format!(",{}{}", self.key("next"), json!(next));
        }
        text + &self.line(0) + "}"
    }

    fn start(&self) -> String {
        format!("{{{}[", self.key(self.field))
    }

    fn key(&self, name: &str) -> String {
        format!("{}\"{name}\":{}", self.line(1), if self.is_pretty { " " } else { "" })
    }

    fn line(&self, depth: usize) -> String {
        if self.is_pretty { format!("\n{}", "  ".repeat(depth)) } else { String::new() }
    }
}

/// [`Table::more`] for a listing that has no option `--after`.
pub(super) fn raise_limit(_: &str) -> String {
    "there are more; raise --limit to see them".into()
}

/// Writes a part of a command's output. Returns `false` if its reader has left, as `head` does.
pub(super) fn print(bytes: &[u8]) -> Result<bool, Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::Refused(format!("standard output: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_in_parts_is_the_text_of_the_whole_document() {
        let items = [json!({"a": [1, "x\ny"], "b": {}}), json!({}), json!({"c": null})];
        for (count, next) in [(0, None), (1, None), (3, None), (3, Some("a\"b"))] {
            let mut whole = json!({"items": items[..count]});
            next.inspect(|next| whole["next"] = json!(next));
            for (mut list, expected) in
                [(JsonList::pretty("items"), format!("{whole:#}")), (JsonList::compact("items"), whole.to_string())]
            {
                let parts: String = items[..count].chunks(2).map(|part| list.items(part)).collect();
                assert_eq!(parts + &list.end(next), expected);
            }
        }
    }
}
