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

#[cfg(test)]
mod tests {
    use super::*;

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
