//! Aligned columns for terminal output.

use std::io::Write as _;

use tabwriter::TabWriter;

/// Aligns a table that is printed in parts. A column keeps its width, unless a later part has a longer cell.
pub(super) struct Columns<const N: usize> {
    /// The longest cell of each column so far.
    longest: [String; N],
}

impl<const N: usize> Columns<N> {
    pub(super) fn new() -> Self {
        Self { longest: std::array::from_fn(|_| String::new()) }
    }

    /// Like [`align`], for the next part.
    pub(super) fn align(&mut self, rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
        let ruler = self.longest.clone();
        let measure = |row: &[String; N]| {
            for (longest, cell) in self.longest.iter_mut().zip(row) {
                if cell.chars().count() > longest.chars().count() {
                    longest.clone_from(cell);
                }
            }
        };
        align([ruler].into_iter().chain(rows.inspect(measure))).split_off(1)
    }
}

/// Returns one line per row, with at least two spaces between columns.
pub(super) fn align<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
    let text: String = rows.map(|row| row.map(|cell| cell.replace(char::is_control, " ")).join("\t") + "\n").collect();
    let mut aligned = Vec::new();
    let mut writer = TabWriter::new(&mut aligned).padding(2);
    // Writing to a vector cannot fail.
    let _ = writer.write_all(text.as_bytes()).and_then(|()| writer.flush());
    String::from_utf8_lossy(&aligned).lines().map(|line| line.trim_end().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_part_keeps_the_widths_of_the_earlier_ones() {
        let mut columns = Columns::new();
        let mut part = |name: &str| columns.align([[name.to_owned(), "x".to_owned()]].into_iter());
        assert_eq!(
            [part("four"), part("a"), part("longer"), part("a")].concat(),
            ["four  x", "a     x", "longer  x", "a       x"]
        );
    }
}
