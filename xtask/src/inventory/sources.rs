//! Finds the tests in the source files, without following any `mod` or `cfg`. It reads Rust as rustfmt writes it.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::files;

const SCRIPT_EXTENSIONS: [&str; 5] = ["js", "mjs", "cjs", "ts", "py"];

/// A script that has one of these in its text uses a test runner.
const SCRIPT_RUNNERS: [&str; 6] =
    ["node:test", "import unittest", "from unittest import", "import pytest", "from pytest import", "\ndef test_"];

/// What one file has for a test runner.
#[derive(Debug, Default)]
pub struct Source {
    /// Its path, below the directory that was read.
    pub path: PathBuf,
    /// The names of its test functions, without their modules. Of the tests that a macro call makes, it has the first.
    pub tests: Vec<String>,
    /// Whether its documentation has Rust examples, or includes a page that may have some.
    pub has_examples: bool,
    /// Whether it has tests in JavaScript or Python.
    pub has_script_tests: bool,
}

/// Reads the source files in and below `dir`.
pub fn read(dir: &Path) -> anyhow::Result<Vec<Source>> {
    let mut rust = Vec::new();
    let mut sources = Vec::new();
    for path in files::below(dir)? {
        let text = || fs::read_to_string(&path).with_context(|| path.display().to_string());
        let extension = path.extension().unwrap_or_default();
        if extension == "rs" {
            rust.push((text()?, path));
        } else if SCRIPT_EXTENSIONS.iter().any(|known| extension == *known) {
            let text = text()?;
            let has_script_tests = SCRIPT_RUNNERS.iter().any(|runner| text.contains(runner));
            sources.push(Source { path, has_script_tests, ..Source::default() });
        }
    }
    let declared: Vec<Declared<'_>> = rust.iter().map(|(text, _)| Declared::scan(text)).collect();
    let calls: Vec<String> = declared.iter().flat_map(|it| &it.macros).map(|name| format!("{name}!")).collect();
    for ((text, path), declared) in rust.iter().zip(&declared) {
        let generated = calls.iter().flat_map(|call| first_arguments(call, text));
        sources.push(Source {
            path: path.clone(),
            tests: declared.tests.iter().copied().chain(generated).map(String::from).collect(),
            has_examples: has_examples(text),
            has_script_tests: false,
        });
    }
    Ok(sources)
}

/// The names of a file's test functions, and of its macros that make some.
#[derive(Default)]
struct Declared<'a> {
    tests: Vec<&'a str>,
    macros: Vec<&'a str>,
}

impl<'a> Declared<'a> {
    fn scan(text: &'a str) -> Self {
        let mut declared = Self::default();
        let mut last_macro = None;
        let mut is_test = false;
        for line in text.lines().map(str::trim_start).filter(|line| !line.starts_with("//")) {
            last_macro = word_after("macro_rules!", line).or(last_macro);
            is_test |= is_test_attribute(line);
            if let Some(function) = word_after("fn", line).filter(|_| is_test) {
                is_test = false;
                if function.starts_with('$') {
                    declared.macros.extend(last_macro);
                } else {
                    declared.tests.push(function);
                }
            }
        }
        declared
    }
}

/// The first word after each `call` that begins a line. A macro that makes tests must name one of them by that word.
fn first_arguments<'a>(call: &str, text: &'a str) -> Vec<&'a str> {
    let mut lines = text.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let mut arguments = Vec::new();
    while let Some(rest) = lines.find_map(|line| line.strip_prefix(call)) {
        arguments.extend(first_word(rest).or_else(|| first_word(lines.next()?)));
    }
    arguments
}

fn first_word(text: &str) -> Option<&str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').find(|word| !word.is_empty())
}

/// Whether a line starts with `#[test]` or an attribute such as `#[tokio::test(...)]`, perhaps in a macro's repetition.
fn is_test_attribute(line: &str) -> bool {
    let attribute = line.trim_start_matches("$(").strip_prefix("#[").unwrap_or_default();
    let path = attribute.split(['(', ']']).next().unwrap_or_default();
    path.rsplit(':').next() == Some("test")
}

fn word_after<'a>(keyword: &str, line: &'a str) -> Option<&'a str> {
    line.split([' ', '(', '<']).skip_while(|word| *word != keyword).nth(1)
}

fn has_examples(text: &str) -> bool {
    let lines = text.lines().map(str::trim_start);
    let includes_page = lines.clone().any(|line| line.starts_with('#') && line.contains("[doc = include_str!"));
    let documentation = lines.filter_map(|line| line.strip_prefix("///").or_else(|| line.strip_prefix("//!")));
    let fences = documentation.filter_map(|line| line.trim_start().strip_prefix("```"));
    let is_rust = |tag: &str| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&tag.trim());
    // Every second fence closes a block.
    includes_page || fences.step_by(2).any(|tags| tags.split(',').any(is_rust))
}
