//! Reads the comments of `configs/ciqadamq.toml`, and turns them into Markdown.

use crate::values::keys::{Key, find};

const SAMPLE: &str = include_str!("../../../../../configs/ciqadamq.toml");

/// A comment, and the section heading or the keys that follow it.
#[derive(Default)]
pub(super) struct Block {
    pub(super) opens: Option<&'static str>,
    pub(super) comments: Vec<&'static str>,
    pub(super) settings: Vec<Setting>,
}

/// A line `#key = value`.
pub(super) struct Setting {
    pub(super) key: &'static Key,
    pub(super) value: &'static str,
}

pub(super) fn blocks() -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut block = Block::default();
    let mut prefix = String::new();
    for line in SAMPLE.lines().chain([""]) {
        let comment = line.strip_prefix("# ").or((line == "#").then_some(""));
        let starts_description = comment.is_some_and(|text| !names_variable(text)) && !block.settings.is_empty();
        if line.is_empty() || starts_description || block.opens.is_some() {
            blocks.push(std::mem::take(&mut block));
        }
        if let Some(text) = comment {
            block.comments.push(text);
        } else if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            prefix = format!("{section}.");
            block.opens = Some(section);
        } else if let Some((name, value)) = line.strip_prefix('#').and_then(|rest| rest.split_once(" = ")) {
            let key = find(&format!("{prefix}{name}")).unwrap_or_else(|| panic!("`{prefix}{name}` is no key"));
            block.settings.push(Setting { key, value });
        }
    }
    blocks
}

impl Setting {
    /// The key without its section.
    pub(super) fn name(&self) -> &'static str {
        self.key.path.rsplit_once('.').map_or(self.key.path, |(_, name)| name)
    }
}

impl Block {
    /// The comment without its variables. Indented lines become a list if each defines a term, and otherwise code.
    pub(super) fn markdown(&self) -> String {
        let lines: Vec<_> = self.comments.iter().copied().filter(|line| !names_variable(line)).collect();
        let is_indented = |line: &str| line.starts_with(' ');
        let parts = lines.chunk_by(|a, b| is_indented(a) == is_indented(b)).map(|part| {
            let text = part.join("\n");
            if !is_indented(&text) {
                return prose(&text);
            }
            let items: Option<Vec<_>> = part.iter().copied().map(definition).collect();
            items.map_or_else(|| format!("```text\n{text}\n```"), |items| items.join("\n"))
        });
        parts.collect::<Vec<_>>().join("\n\n")
    }
}

/// The list item for a line with two columns.
fn definition(line: &str) -> Option<String> {
    let (term, meaning) = line.trim().split_once("  ")?;
    Some(format!("- `{term}`: {}", prose(meaning.trim())))
}

fn names_variable(comment: &str) -> bool {
    comment.starts_with("Environment: ")
}

/// Marks quoted values as code, and the words outside them that need it.
fn prose(mut text: &str) -> String {
    let mut markdown = String::new();
    while let Some(first) = text.chars().next() {
        let length = match first {
            '"' | '`' => text[1..].find(first).unwrap_or_else(|| panic!("the quote has no end: {text}")) + 2,
            _ => text.find([' ', '\n', '(', ')', '"', '`']).unwrap_or(text.len()).max(1),
        };
        let (token, rest) = text.split_at(length);
        markdown += &match first {
            '"' => format!("`{token}`"),
            '`' => token.into(),
            _ => word(token),
        };
        text = rest;
    }
    markdown
}

/// Links a file of the repository, and marks a key, a topic or a placeholder as code.
fn word(token: &str) -> String {
    let (word, punctuation) = token.split_at(token.trim_end_matches(['.', ',', ';', ':']).len());
    if let Some(page) = word.strip_prefix("docs/") {
        format!("[{page}]({page}){punctuation}")
    } else if word.starts_with("configs/") {
        format!("[{word}](../{word}){punctuation}")
    } else if word.len() > 1 && word.contains(['_', '$', '#', '{', '[']) || word.contains('.') && find(word).is_some() {
        format!("`{word}`{punctuation}")
    } else {
        token.into()
    }
}
