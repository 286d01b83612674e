//! Users as a JSON array, as `{"users": [...]}`, or as one object per line. Also recognises the JSON files of other brokers.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_api::json::{Json, Kind};
use ciqadamq_core::excerpt;

use super::error::excerpts;
use super::{Cells, FileError, Heading, Options, Origin, Parsed, Row, RowError, Source, column, emqx, mosquitto};

/// `None` if the text is not JSON. Comments may precede it.
pub(super) fn read(text: &str, options: &Options) -> Option<Result<Parsed, FileError>> {
    let json = after_comments(text);
    if !json.starts_with(['{', '[']) {
        return None;
    }
    if text.trim_start_matches([' ', '\t', '\n']).len() == json.len() {
        return Some(read_documents(text, options));
    }
    // Blanks in place of the comments keep the positions in error messages.
    let blanks = text[..text.len() - json.len()].replace(|character| character != '\n', " ");
    Some(read_documents(&(blanks + json), options))
}

fn after_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.as_bytes() {
            [b'#', ..] | [b'/', b'/', ..] => "\n",
            [b'/', b'*', ..] => "*/",
            _ => return text,
        };
        let Some((_, rest)) = text.split_once(end) else { return text };
        text = rest;
    }
}

/// The users stay in the text until their turn, because a tree of the whole file would take many times its size.
fn read_documents(text: &str, options: &Options) -> Result<Parsed, FileError> {
    let mut documents = Json::parse_each(text);
    let mut users = Vec::new();
    let (mut line, mut offset) = (1, 0);
    while let Some((document, end)) = documents.next().transpose().map_err(FileError::Json)? {
        line += text[offset..end].matches('\n').count();
        offset = end;
        if document.find("rabbit_version").or(document.find("vhosts")).is_some() {
            return Err(FileError::RabbitMqDefinitions);
        }
        if let Some(parsed) =
            mosquitto::read_dynamic_security(document).or_else(|| emqx::read_export(document, options))
        {
            let is_alone = users.is_empty() && documents.next().is_none();
            return if is_alone { Ok(parsed) } else { Err(FileError::SeveralDocuments) };
        }
        match document.get("users").items().or(document.items()) {
            Some(list) => list.for_each(|user| users.push((format!("user {}", users.len() + 1), user))),
            None => users.push((format!("line {line}"), document)),
        }
    }
    let is_emqx = users.iter().filter_map(|(_, user)| user.fields()).any(|fields| {
        let keys = Vec::from_iter(fields.map(|(key, _)| key));
        emqx::has_its_columns(keys.iter().map(|key| &**key), &options.ignored_columns)
    });
    let mut unused_columns = BTreeSet::new();
    let mut row = |user| Row::read(cells(user, &options.ignored_columns, &mut unused_columns)?, is_emqx, options);
    let rows = users.into_iter().map(|(place, user)| (place, row(user))).collect();
    Ok(Parsed { rows, origin: is_emqx.then(|| Origin::new(Source::Emqx)), unused_columns })
}

fn cells(user: Json<'_>, ignored: &[String], unused: &mut BTreeSet<String>) -> Result<Cells, RowError> {
    let mut cells = Cells::new();
    let fields = BTreeMap::from_iter(user.fields().ok_or(RowError::NotAnObject)?);
    let keys = || fields.keys().map(|key| &**key);
    // Without a name, one of the other fields probably holds it, and the error lists them.
    let has_name = keys().any(|key| column(key) == Some("username")) || emqx::has_its_columns(keys(), ignored);
    for (key, value) in &fields {
        let name = match Heading::of(key, ignored) {
            Heading::Column(name) => name,
            Heading::Ignored => continue,
            Heading::Unused if has_name => {
                unused.insert(key.to_string());
                continue;
            }
            Heading::Unused | Heading::Doubtful => {
                let fields = excerpts(keys());
                return Err(RowError::UnknownField { field: excerpt(key).to_owned(), fields });
            }
        };
        let is_flag = matches!(name, "superuser" | "is_superuser" | "admin" | "disabled");
        let text = match value.kind() {
            Kind::Null => continue,
            Kind::Boolean if is_flag => Some(value.source().to_owned()),
            Kind::Number => value.as_number().filter(|number| !number.is_f64()).map(|number| number.to_string()),
            _ => value.as_str().map(String::from),
        };
        let text = text.ok_or(RowError::WrongType { field: name })?;
        if cells.insert(name, text).is_some() {
            return Err(RowError::DuplicateField { field: name });
        }
    }
    Ok(cells)
}
