//! Checks that no area of the end-to-end tests uses another area's code or files.
//!
//! An area is a top-level module of `tests/tests/e2e`, another test binary such as `faults`, or the examples. What two
//! areas need belongs in the library in `tests/src`, where a reader looks for it. The check reads Rust as rustfmt
//! writes it.

use std::fs;

use anyhow::{Context as _, ensure};

use crate::cargo::root;
use crate::files;

const PACKAGE: &str = "tests";

/// What stands before the name of a file that the compiler reads.
const INCLUSIONS: [&str; 4] = ["#[path =", "include!(", "include_str!(", "include_bytes!("];

/// Checks every file of the tests and their examples.
pub fn check() -> anyhow::Result<()> {
    let package = root().join(PACKAGE);
    let mut found = Vec::new();
    for path in [files::below(&package.join("tests"))?, files::below(&package.join("examples"))?].concat() {
        if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            let parts: Vec<_> = path.strip_prefix(&package)?.iter().map(|part| part.to_string_lossy()).collect();
            found.extend(faults(&parts.join("/"), &source));
        }
    }
    ensure!(found.is_empty(), "move what two areas share to {PACKAGE}/src:\n  {}", found.join("\n  "));
    Ok(())
}

/// The faults in the source of one file, whose path is relative to the package.
fn faults(file: &str, source: &str) -> Vec<String> {
    let parts: Vec<&str> = file.split('/').collect();
    let lines = source.lines().map(|line| if line.trim_start().starts_with("//") { "" } else { line });
    let code = lines.collect::<Vec<_>>().join("\n");

    let mut used = included_areas(&parts, &code);
    // Each other area is a crate of its own, which no Rust path can leave.
    if let ["tests", "e2e", module @ ..] = &parts[..] {
        let depth = module.len() - usize::from(file.ends_with("/mod.rs"));
        used.extend(imported_areas(depth, &code));
    }
    used.retain(|(_, area)| Some(area.as_str()) != area_of(&parts));
    used.iter().map(|(line, area)| format!("{PACKAGE}/{file}:{line} uses `{area}`")).collect()
}

/// The area of a file, from the parts of its path in the package.
fn area_of<'a>(parts: &[&'a str]) -> Option<&'a str> {
    match parts {
        ["tests", "e2e", area, ..] | ["tests", area, ..] | [area @ "examples", ..] => {
            Some(area.trim_end_matches(".rs"))
        }
        _ => None,
    }
}

/// The line and the area of each file that the code includes.
fn included_areas(file: &[&str], code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, marker) in INCLUSIONS.iter().flat_map(|marker| code.match_indices(marker)) {
        let line = code[..at].matches('\n').count() + 1;
        let argument = code[at + marker.len()..].trim_start();
        let Some((relative, _)) = argument.strip_prefix('"').and_then(|rest| rest.split_once('"')) else {
            found.push((line, "a path that is no plain string".into()));
            continue;
        };
        // The path starts at the repository's root, because it may leave the package and enter it again.
        let mut path = [&[PACKAGE], &file[..file.len() - 1]].concat();
        for part in relative.split('/').filter(|part| *part != ".") {
            if part == ".." {
                path.pop();
            } else {
                path.push(part);
            }
        }
        found.extend(path.strip_prefix(&[PACKAGE]).and_then(area_of).map(|area| (line, area.into())));
    }
    found
}

/// The line and the first name of each Rust path that passes the crate's root, in a module of this depth.
fn imported_areas(depth: usize, code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    // The lines that will close the inline modules around the current line.
    let mut module_ends: Vec<String> = Vec::new();
    // The paths before the open braces of a grouped import.
    let mut groups: Vec<&str> = Vec::new();
    let is_in_path = |c: char| c.is_alphanumeric() || "_:*".contains(c);
    for (index, line) in code.lines().enumerate() {
        if line.ends_with('{') && line.split_whitespace().rev().nth(2) == Some("mod") {
            let indentation = line.len() - line.trim_start().len();
            module_ends.push(" ".repeat(indentation) + "}");
        } else if module_ends.last().is_some_and(|end| end == line) {
            module_ends.pop();
        }
        for piece in line.split_inclusive(|c| !is_in_path(c)) {
            if piece.ends_with("::{") {
                groups.push(piece.trim_end_matches('{'));
                continue;
            }
            let path = groups.concat() + piece.trim_end_matches(|c| !is_in_path(c));
            let name = name_below_root(&path, depth + module_ends.len());
            found.extend(name.map(|name| (index + 1, name.into())));
            if piece.ends_with('}') {
                groups.pop();
            }
        }
    }
    // Each name of a group repeats the group's path.
    found.dedup();
    found
}

/// The name that follows the crate's root in a path, if the path goes there.
fn name_below_root(path: &str, depth: usize) -> Option<&str> {
    let path = path.trim_start_matches("self::");
    let rest = path.strip_prefix("crate::").or_else(|| path.strip_prefix(&"super::".repeat(depth)))?;
    rest.split("::").next().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "tests/e2e/access/scopes.rs";

    #[test]
    fn the_tests_keep_to_their_areas() -> anyhow::Result<()> {
        check()
    }

    #[test]
    fn every_way_into_another_area_is_a_fault() {
        let ways = [
            "use crate::storage::backup::run;",
            "    let said = crate::storage::backup::run(&node);",
            "use crate::storage::{backup, disk};",
            "use crate::{access::audit, storage::backup};",
            "use super::super::storage;",
            "use super::{audit, super::storage};",
            "#[path = \"../storage/backup.rs\"]",
            "include!(\"../storage.rs\");",
            "include_str!(\n    \"../../../../tests/tests/e2e/storage/nginx.conf\"\n)",
        ];
        for source in ways {
            assert_eq!(faults(FILE, source), ["tests/tests/e2e/access/scopes.rs:1 uses `storage`"], "{source}");
        }

        let on_later_lines = [
            "use crate::{\n    access::{audit, names},\n    storage,\n};",
            "mod inner {\n}\nuse super::super::storage;",
            "mod inner {\n\n    use super::super::super::storage;\n}",
        ];
        for source in on_later_lines {
            assert_eq!(faults(FILE, source), ["tests/tests/e2e/access/scopes.rs:3 uses `storage`"], "{source}");
        }

        assert_eq!(faults(FILE, "use crate::*;").len(), 1);
        assert_eq!(
            faults(FILE, "include!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/tests/faults/link.rs\"));").len(),
            1
        );
        assert_eq!(faults("tests/e2e/access.rs", "use super::storage;").len(), 1);
    }

    #[test]
    fn the_other_binaries_and_the_examples_are_areas_too() {
        assert_eq!(faults(FILE, "#[path = \"../../faults/link.rs\"]").len(), 1);
        assert_eq!(faults("tests/faults/main.rs", "#[path = \"../cross_node/site.rs\"]").len(), 1);
        assert_eq!(faults("examples/fixtures/main.rs", "#[path = \"../../tests/e2e/logins/oidc.rs\"]").len(), 1);
    }

    #[test]
    fn the_own_area_the_library_comments_and_the_manual_are_allowed() {
        let allowed = [
            "use crate::access::{audit, names};",
            "use crate::{access::audit, access::names};",
            "use super::*;",
            "mod inner {\n    use super::super::audit;\n}",
            "use ciqadamq_tests::{Broker, storage};",
            "/// See [`crate::storage`].",
            "pub(crate) fn run() {}",
            "include_str!(\"scopes/routes.txt\")",
            "include_str!(\"../../../../docs/reference/audit.md\")",
        ];
        for source in allowed {
            assert_eq!(faults(FILE, source), Vec::<String>::new(), "{source}");
        }
        assert_eq!(faults("tests/faults/week.rs", "use crate::link;"), Vec::<String>::new());
    }
}
