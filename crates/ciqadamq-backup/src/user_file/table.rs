//! Users as CSV, as spreadsheets save and open it.

use std::collections::BTreeSet;

use ciqadamq_core::excerpt;
use csv::{QuoteStyle, ReaderBuilder, StringRecord, WriterBuilder};
use serde_json::Value;

use super::error::excerpts;
use super::spacing::without_spaces;
use super::{COLUMNS, Cells, FileError, Heading, Options, Origin, Parsed, Row, RowError, Source, column, emqx};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header must be among this many rows. Those above it are titles.
const HEADER_WITHIN: usize = 20;

/// The first line of an exported file, without its line break.
pub fn csv_head(with_hashes: bool) -> String {
    write_lines([exported_columns(with_hashes).map(String::from)])
}

/// The lines of users in the API's JSON form, without the last line break. A cell that a spreadsheet would evaluate gets
/// an apostrophe in front.
pub fn csv_rows(users: &[Value], with_hashes: bool) -> String {
    write_lines(users.iter().map(|user| {
        exported_columns(with_hashes).map(|name| match &user[name] {
            Value::String(text) if needs_apostrophe(text) => format!("'{text}"),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        })
    }))
}

fn exported_columns(with_hashes: bool) -> impl Iterator<Item = &'static str> {
    COLUMNS.into_iter().filter(move |name| *name != "password" && (with_hashes || *name != "password_hash"))
}

fn write_lines(rows: impl IntoIterator<Item = impl Iterator<Item = String>>) -> String {
    let mut bytes = Vec::new();
    // Without quotes, a spreadsheet that expects semicolons would start a new cell inside a name such as `a;=1`.
    let mut writer = WriterBuilder::new().quote_style(QuoteStyle::Always).from_writer(&mut bytes);
    // Writing rows of one length to a vector cannot fail.
    let _ = rows.into_iter().try_for_each(|row| writer.write_record(row));
    drop(writer);
    String::from_utf8_lossy(&bytes).trim_end().into()
}

/// `None` if the text has no header that we know.
pub(super) fn read(text: &str, options: &Options) -> Option<Result<Parsed, FileError>> {
    let headers = DELIMITERS.into_iter().filter_map(|delimiter| {
        let text = without_spaces(text, delimiter);
        let header = records(&text, delimiter).take(HEADER_WITHIN).find(|(_, record)| is_header(record))?;
        Some((header, text, delimiter))
    });
    let ((number, header), text, delimiter) = headers.min_by_key(|((number, _), _, _)| *number)?;
    let titles = records(&text, delimiter).take_while(|(above, _)| *above < number);
    let rest = records(&text, delimiter).skip_while(|(below, _)| *below <= number);
    Some(read_rows(titles, (number, header), rest, options))
}

/// The error for a text that is in none of the formats.
pub(super) fn unrecognised(text: &str) -> FileError {
    // Quote a row only if it looks like a header. A row with digits or signs is probably a user, and may hold a
    // password.
    let is_word = |cell: &str| cell.chars().all(|c| c.is_alphabetic() || " _-.()".contains(c));
    let has_known_column = |record: &StringRecord| record.iter().any(|cell| column(cell).is_some());
    let candidates = DELIMITERS.into_iter().filter_map(|delimiter| {
        records(text, delimiter)
            .take(HEADER_WITHIN)
            .find(|(_, record)| record.iter().filter(|cell| !cell.is_empty()).count() > 1)
    });
    let first_row = candidates.min_by_key(|(number, _)| *number).or_else(|| records(text, b',').next());
    match first_row {
        Some((row, record)) if has_known_column(&record) || record.iter().all(is_word) => {
            FileError::UnknownHeader { row, headings: excerpts(record.iter()) }
        }
        _ => FileError::NoHeader,
    }
}

fn read_rows(
    mut titles: impl Iterator<Item = (u64, StringRecord)>,
    (number, header): (u64, StringRecord),
    rest: impl Iterator<Item = (u64, StringRecord)>,
    options: &Options,
) -> Result<Parsed, FileError> {
    let mut columns = Vec::new();
    let mut unused_columns = BTreeSet::new();
    for heading in &header {
        let heading = heading.trim();
        let name = match Heading::of(heading, &options.ignored_columns) {
            Heading::Column(name) => Some(name),
            Heading::Doubtful => {
                let heading = excerpt(heading).to_owned();
                return Err(FileError::UnknownColumn { row: number, heading, headings: excerpts(header.iter()) });
            }
            Heading::Unused if !heading.is_empty() => {
                unused_columns.insert(heading.to_owned());
                None
            }
            Heading::Ignored | Heading::Unused => None,
        };
        if let Some(column) = name.filter(|_| columns.contains(&name)) {
            return Err(FileError::DuplicateColumn { row: number, column });
        }
        columns.push(name);
    }
    let is_emqx = emqx::has_its_columns(header.iter(), &options.ignored_columns);
    let row = |record: &StringRecord| Row::read(cells(&header, &columns, record)?, is_emqx, options);
    // Sorting a sheet can move users above the header, where they would be skipped as titles.
    let is_user = |user: Row| user.credential.is_some() || user.superuser.or(user.admin).or(user.disabled).is_some();
    if let Some((above, _)) = titles.find(|(_, record)| row(record).is_ok_and(is_user)) {
        return Err(FileError::UserAboveHeader { row: above, header_row: number });
    }
    // Joined files repeat the header.
    let rest = rest.filter(|(_, record)| *record != header);
    let rows = rest.map(|(number, record)| (format!("row {number}"), row(&record))).collect();
    Ok(Parsed { rows, origin: is_emqx.then(|| Origin::new(Source::Emqx)), unused_columns })
}

/// The rows that are not blank, with their numbers.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = (u64, StringRecord)> {
    let reader =
        ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes());
    // A flexible reader cannot fail on valid UTF-8 in memory.
    reader.into_records().flatten().filter(|record| !record.as_slice().trim().is_empty()).map(|record| {
        // The reader reports the position before any empty lines above a record, so add those lines.
        let (line, offset) = record.position().map_or((0, 0), |at| (at.line(), at.byte() as usize));
        (line + text.as_bytes()[offset..].iter().take_while(|byte| **byte == b'\n').count() as u64, record)
    })
}

fn is_header(record: &StringRecord) -> bool {
    let names: Vec<_> = record.iter().filter_map(column).collect();
    names.len() > 1
        && (names.contains(&"username") || names.contains(&"userid") && emqx::has_its_columns(record.iter(), &[]))
}

fn cells(header: &StringRecord, columns: &[Option<&'static str>], record: &StringRecord) -> Result<Cells, RowError> {
    if is_header(record) && record.iter().all(|cell| column(cell).is_some()) {
        return Err(RowError::SecondHeader);
    }
    if let Some(name) = columns.iter().skip(record.len()).flatten().next() {
        return Err(RowError::TooFewCells { column: name });
    }
    let mut cells = Cells::new();
    for (index, cell) in record.iter().enumerate().filter(|(_, cell)| !cell.trim().is_empty()) {
        if header.get(index).is_none_or(|heading| heading.trim().is_empty()) {
            return Err(RowError::CellWithoutHeading { cell: index + 1 });
        }
        if let Some(name) = columns[index] {
            cells.insert(name, value(name, cell)?.into());
        }
    }
    Ok(cells)
}

fn value<'a>(name: &'static str, cell: &'a str) -> Result<&'a str, RowError> {
    let text = cell.trim();
    if is_rounded_number(text) || ["#NAME?", "#VALUE!", "#REF!", "#N/A", "#DIV/0!", "#ERROR!"].contains(&text) {
        return Err(RowError::ChangedBySpreadsheet { column: name });
    }
    match name {
        "password" if text != cell || text.contains('\n') => Err(RowError::PasswordWithWhitespace),
        "password" => Ok(text),
        _ => Ok(text.strip_prefix('\'').filter(|rest| needs_apostrophe(rest)).unwrap_or(text)),
    }
}

/// Whether a spreadsheet would change this text: a formula, or a number that would lose leading zeros or digits.
fn needs_apostrophe(text: &str) -> bool {
    let is_fragile = text.bytes().all(|byte| byte.is_ascii_digit()) && (text.starts_with('0') || text.len() > 11);
    text.starts_with(['=', '+', '-', '@', '\'']) || is_fragile || is_rounded_number(text)
}

/// Whether the text is a number that a spreadsheet has rounded, such as `1.23457E+14`.
fn is_rounded_number(text: &str) -> bool {
    text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok()
}
