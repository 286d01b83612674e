//! Prepares a section of the changelog for the page of a release, which is not beside the repository's files.

use super::tag::CHANGELOG;

/// Makes each relative link start at `tree`, the address of the tagged files.
pub fn with_links_into(tree: &str, notes: &str) -> String {
    let mut parts = notes.split("](");
    let mut linked = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        let target = rest.split(')').next().unwrap_or_default();
        linked += &match target {
            _ if target.contains("://") => format!("]({rest}"),
            _ if target.starts_with('#') => format!("]({tree}/{CHANGELOG}{rest}"),
            _ => format!("]({tree}/{rest}"),
        };
    }
    linked
}

/// Puts each paragraph and list item on one line, because the page of a release shows every line break.
pub fn unwrapped(notes: &str) -> String {
    let mut text = String::new();
    let mut is_in_code = false;
    let mut follows_prose = false;
    for line in notes.lines() {
        let content = line.trim_start();
        let is_fence = content.starts_with("```");
        let is_prose = !is_in_code && !is_fence && !content.is_empty() && !content.starts_with('|');
        if follows_prose && is_prose && !starts_list_item(content) {
            text += &format!(" {content}");
        } else {
            text += &format!("\n{line}");
        }
        is_in_code ^= is_fence;
        follows_prose = is_prose;
    }
    text.trim_start().into()
}

/// The formatter escapes such a marker if it is only the first word of a wrapped line.
fn starts_list_item(content: &str) -> bool {
    let marker = content.split(' ').next().unwrap_or_default();
    marker == "-" || marker.strip_suffix('.').is_some_and(|number| number.parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prose_loses_its_line_breaks() {
        let notes = "### Fixed\n\nOne\ntwo.\n\n- Port\n  5672\\. Then\n  1. a\n     b\n- c";
        assert_eq!(unwrapped(notes), "### Fixed\n\nOne two.\n\n- Port 5672\\. Then\n  1. a b\n- c");
        let table_and_code = "- a\n\n  | b |\n  | -- |\n\n  ```sh\n  c\n  d\n  ```";
        assert_eq!(unwrapped(table_and_code), table_and_code);
    }

    #[test]
    fn only_relative_links_change() {
        for (notes, expected) in [
            ("No link.", "No link."),
            ("[a](docs/a.md#b), [c](examples/c.md)", "[a](/tree/docs/a.md#b), [c](/tree/examples/c.md)"),
            ("[2.7.0](#270)", "[2.7.0](/tree/CHANGELOG.md#270)"),
            ("[a](a.md), [b](https://example.org/)", "[a](/tree/a.md), [b](https://example.org/)"),
        ] {
            assert_eq!(with_links_into("/tree", notes), expected);
        }
    }
}
