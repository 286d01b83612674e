//! Tells whether a crate has changed in what it ships, as opposed to its tests and its pages.
//!
//! It reads Rust as rustfmt writes it. In doubt it takes a line for shipped code, which only asks for a new version.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::git;
use crate::cargo::{output, root};

/// The parts of a crate's directory that its library is not built from, and the manifest, which holds the version itself.
const NOT_SHIPPED: [&str; 5] = ["tests", "examples", "proptest-regressions", "README.md", "Cargo.toml"];

/// The text of each file, by its path in the crate.
type Files = BTreeMap<PathBuf, String>;

/// Whether the crate in `dir`, relative to the root, ships something else than it did at `commit`.
pub fn has_changed(dir: &str, commit: &str) -> anyhow::Result<bool> {
    if list(&["diff", "--name-only", "-z", commit], dir)?.is_empty() {
        return Ok(false);
    }
    let mut old = Files::new();
    for file in list(&["ls-tree", "-r", "--name-only", "-z", commit], dir)? {
        let text = output(git().arg("show").arg(format!("{commit}:{dir}/{file}")))?;
        old.insert(file.into(), text);
    }
    let mut new = Files::new();
    for file in list(&["ls-files", "-z", "--cached", "--others", "--exclude-standard"], dir)? {
        let path = root().join(dir).join(&file);
        // Git lists a deleted file until the deletion is staged.
        if path.exists() {
            let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
            new.insert(file.into(), String::from_utf8_lossy(&bytes).trim().into());
        }
    }
    Ok(without_tests(old) != without_tests(new))
}

/// The shipped files of `dir` that a Git command prints, relative to `dir`.
fn list(command: &[&str], dir: &str) -> anyhow::Result<Vec<String>> {
    let listed = output(git().args(command).args(["--", dir]))?;
    let files = listed.split_terminator('\0').filter_map(|file| file.strip_prefix(dir)?.strip_prefix('/'));
    Ok(files.filter(|file| !NOT_SHIPPED.iter().any(|part| Path::new(file).starts_with(part))).map(Into::into).collect())
}

fn without_tests(mut files: Files) -> Files {
    let mut test_files = Vec::new();
    for (path, text) in &mut files {
        if path.extension().is_some_and(|extension| extension == "rs") {
            let (shipped, test_items) = split(text);
            test_files.extend(test_items.iter().flat_map(|item| module_files(path, item)));
            *text = shipped.join("\n");
        }
    }
    files.retain(|path, _| !test_files.iter().any(|test_file| path.starts_with(test_file)));
    files
}

/// Separates the shipped lines, without blank ones, from the items that only tests compile.
fn split(text: &str) -> (Vec<&str>, Vec<Vec<&str>>) {
    let mut shipped: Vec<&str> = Vec::new();
    let mut test_items = Vec::new();
    let mut lines = text.lines().filter(|line| !line.trim().is_empty()).peekable();
    while let Some(line) = lines.next() {
        let conditions = ["#[cfg(test)]", "#[cfg(all(test,", "#[cfg(doctest)]", "#[cfg(all(doctest,"];
        if !starts_with_any(line, &conditions) {
            shipped.push(line);
            continue;
        }
        let mut item = Vec::new();
        while let Some(earlier) = shipped.pop_if(|earlier| starts_with_any(earlier, &["///", "// ", "#["])) {
            item.push(earlier);
        }
        while let Some(next) = lines.next_if(|next| indent(next) >= indent(line)) {
            item.push(next);
            let code = next.split("//").next().unwrap_or_default();
            if indent(next) == indent(line) && code.trim_end().ends_with([';', '}', ',']) {
                break;
            }
        }
        test_items.push(item);
    }
    (shipped, test_items)
}

/// The file and the directory of a module, if `item` of `file` is a declaration such as `mod tests;`.
fn module_files(file: &Path, item: &[&str]) -> Vec<PathBuf> {
    let declaration = item.last().filter(|line| indent(line) == 0).and_then(|line| line.strip_suffix(';'));
    let words: Vec<&str> = declaration.unwrap_or_default().split(' ').collect();
    let [.., "mod", name] = words[..] else { return Vec::new() };
    if let Some(path) = item.iter().find_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]")) {
        return vec![file.with_file_name(path)];
    }
    let owns_directory = file.ends_with("lib.rs") || file.ends_with("mod.rs");
    let module = if owns_directory { file.with_file_name(name) } else { file.with_extension("").join(name) };
    vec![module.with_extension("rs"), module]
}

fn starts_with_any(line: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| line.trim_start().starts_with(prefix))
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGIN: &str = "struct Login {\n    name: u8,\n}\n\nfn check() {}\n";

    fn shipped(files: &[(&str, &str)]) -> Files {
        without_tests(files.iter().map(|(path, text)| (PathBuf::from(path), (*text).to_owned())).collect())
    }

    #[test]
    fn new_tests_change_nothing() {
        let login = "struct Login {\n    /// For tests.\n    #[cfg(test)]\n    calls: u8, // so far\n    name: u8,\n}\n\n\
            #[cfg(test)]\nmod inline {\n    fn a() {\n    }\n}\n\nfn check() {}\n\n\
            #[cfg(all(test, unix))]\npub(crate) mod tests;\n#[cfg(test)]\n#[path = \"more.rs\"]\nmod other;\n";
        let with_tests = shipped(&[
            ("src/lib.rs", "mod login;\n#[cfg(test)]\nmod suite;"),
            ("src/login.rs", login),
            ("src/login/tests.rs", "mod cases;"),
            ("src/login/tests/cases.rs", "fn case() {}"),
            ("src/more.rs", "fn more() {}"),
            ("src/suite.rs", "fn suite() {}"),
        ]);
        assert_eq!(with_tests, shipped(&[("src/lib.rs", "mod login;"), ("src/login.rs", LOGIN)]));
    }

    #[test]
    fn code_beside_tests_and_embedded_files_are_changes() {
        let before = shipped(&[("src/login.rs", LOGIN)]);
        for added in [
            "#[cfg(test)]\nmod tests {\n}\nfn after() {}",
            "#[cfg(test)]\nuse a::b;\nuse a::c;",
            "#[cfg(any(test, feature = \"simulation\"))]\nfn simulated() {}",
            "#[cfg(not(test))]\nfn real() {}",
        ] {
            assert_ne!(shipped(&[("src/login.rs", &format!("{LOGIN}{added}"))]), before, "{added}");
        }
        for file in ["src/login/tests.rs", "console/main.js"] {
            assert_ne!(shipped(&[("src/login.rs", LOGIN), (file, "text")]), before, "{file}");
        }
    }
}
