//! Aligned columns for terminal output.

use std::io::Write as _;

use tabwriter::TabWriter;

/// Returns one line per row, with at least two spaces between columns.
pub(super) fn align<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
    let text: String = rows.map(|row| row.map(|cell| cell.replace(char::is_control, " ")).join("\t") + "\n").collect();
    let mut aligned = Vec::new();
    let mut writer = TabWriter::new(&mut aligned).padding(2);
    // Writing to a vector cannot fail.
    let _ = writer.write_all(text.as_bytes()).and_then(|()| writer.flush());
    String::from_utf8_lossy(&aligned).lines().map(|line| line.trim_end().to_owned()).collect()
}
