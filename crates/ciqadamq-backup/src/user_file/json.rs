//! Users as a JSON array, as `{"users": [...]}`, or as one object per line. Also recognises the JSON files of other brokers.

use ciqadamq_core::excerpt;
use serde_json::{Deserializer, Value};

use super::error::excerpts;
use super::{Cells, FileError, Heading, Options, Origin, Parsed, Row, RowError, Source, emqx, mosquitto};

pub(super) fn read(text: &str, options: &Options) -> Result<Parsed, FileError> {
    let mut documents = Deserializer::from_str(text).into_iter::<Value>();
    let mut users = Vec::new();
    let (mut line, mut offset) = (1, 0);
    while let Some(mut document) = documents.next().transpose().map_err(FileError::Json)? {
        line += text[offset..documents.byte_offset()].matches('\n').count();
        offset = documents.byte_offset();
        if document.get("rabbit_version").or(document.get("vhosts")).is_some() {
            return Err(FileError::RabbitMqDefinitions);
        }
        if let Some(parsed) =
            mosquitto::read_dynamic_security(&document).or_else(|| emqx::read_export(&document, options))
        {
            let is_alone = users.is_empty() && documents.next().is_none();
            return if is_alone { Ok(parsed) } else { Err(FileError::SeveralDocuments) };
        }
        let list = document.get_mut("users").filter(|list| list.is_array()).map(Value::take).unwrap_or(document);
        match list {
            Value::Array(list) => {
                list.into_iter().for_each(|user| users.push((format!("user {}", users.len() + 1), user)))
            }
            user => users.push((format!("line {line}"), user)),
        }
    }
    let mut objects = users.iter().filter_map(|(_, user)| user.as_object());
    let is_emqx = objects.any(|user| emqx::has_its_columns(user.keys().map(String::as_str), &options.ignored_columns));
    let row = |user: &Value| Row::read(cells(user, &options.ignored_columns)?, is_emqx, options);
    let rows = users.into_iter().map(|(place, user)| (place, row(&user))).collect();
    Ok(Parsed { rows, origin: is_emqx.then(|| Origin::new(Source::Emqx)) })
}

fn cells(user: &Value, ignored: &[String]) -> Result<Cells, RowError> {
    let mut cells = Cells::new();
    let fields = user.as_object().ok_or(RowError::NotAnObject)?;
    for (key, value) in fields {
        let name = match Heading::of(key, ignored) {
            Heading::Column(name) => name,
            Heading::Ignored => continue,
            Heading::Unknown => {
                let fields = excerpts(fields.keys().map(String::as_str));
                return Err(RowError::UnknownField { field: excerpt(key).to_owned(), fields });
            }
        };
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text.clone(),
            Value::Bool(flag) if matches!(name, "superuser" | "is_superuser" | "admin" | "disabled") => {
                flag.to_string()
            }
            Value::Number(number) if !number.is_f64() => number.to_string(),
            _ => return Err(RowError::WrongType { field: name }),
        };
        if cells.insert(name, text).is_some() {
            return Err(RowError::DuplicateField { field: name });
        }
    }
    Ok(cells)
}
