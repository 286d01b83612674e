//! Keeps a generated page of the manual up to date, although the Markdown formatter rewrites the generator's output.
//!
//! The comparison ignores what the formatter changes, so that the tests of these pages do not need that program.

use std::path::Path;
use std::{env, fs};

const FENCE: &str = "```";

/// Asserts that `page`, a path from the repository's root, has the content of `generated`. The failure names the
/// command `regenerate`.
///
/// If `UPDATE_DOCS` is set, it replaces a stale page instead. `cargo xtask test` then formats that page.
#[track_caller]
pub fn assert_up_to_date(page: &str, generated: &str, regenerate: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
    let (found, expected) = (blocks(&fs::read_to_string(&path).unwrap()), blocks(generated));
    if found == expected {
        return;
    }
    if env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path, generated).unwrap();
    }
    let first_difference = found.iter().zip(&expected).take_while(|(found, expected)| found == expected).count();
    let [found, expected] = [&found, &expected].map(|blocks| blocks.get(first_difference));
    panic!("{page} is out of date; run `{regenerate}`\n   found: {found:?}\nexpected: {expected:?}");
}

/// The code blocks of a page as they are, and its other blocks without line breaks and escapes.
fn blocks(page: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    for (index, part) in page.split(FENCE).enumerate() {
        let is_code = index % 2 == 1;
        if is_code {
            blocks.push(format!("{FENCE}{part}{FENCE}"));
        } else {
            blocks.extend(part.split("\n\n").map(unformatted).filter(|block| !block.is_empty()));
        }
    }
    blocks
}

/// The formatter wraps a block, and escapes characters that could be taken for markup. It escapes none in a code span.
fn unformatted(block: &str) -> String {
    let line = Vec::from_iter(block.split_whitespace()).join(" ");
    let parts = line.split('`').enumerate().map(|(index, part)| {
        let is_code = index % 2 == 1;
        if is_code { part.to_owned() } else { part.replace('\\', "") }
    });
    Vec::from_iter(parts).join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENERATED: &str = "# Keys\n\nAt most 10. It matches `a\\.b` [default: `5`]\n\n```text\n  a  b\n```\n";

    #[test]
    fn a_formatted_page_is_up_to_date() {
        let formatted = "# Keys\n\nAt most\n10\\. It matches `a\\.b`\n\\[default: `5`\\]\n\n```text\n  a  b\n```\n";
        assert_eq!(blocks(formatted), blocks(GENERATED));
    }

    #[test]
    fn any_other_change_makes_a_page_stale() {
        for (from, to) in [("10", "11"), ("At most", "Atmost"), ("a\\.b", "a.b"), (". It", ".\n\nIt"), ("a  b", "a b")]
        {
            assert_ne!(blocks(&GENERATED.replace(from, to)), blocks(GENERATED), "{to}");
        }
    }
}
