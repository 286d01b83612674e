//! `cargo xtask docs`: builds the manual with mdBook.
//!
//! The pages link to samples and to READMEs outside `docs`. The book is therefore built from a copy of all documents in
//! the layout of the repository, so that the same links work in both.

mod links;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::cargo::{execute, root, target_directory};
use crate::{dist, tools};

const SUMMARY: &str = "docs/SUMMARY.md";

/// Builds the manual, checks its links, and prints the path of its first page.
pub fn run() -> anyhow::Result<()> {
    let mdbook = tools::MDBOOK.provide()?;
    let book = stage()?;
    execute(Command::new(mdbook).arg("build").arg(&book))?;
    let html = book.join("html");
    let broken = links::broken(&html)?;
    ensure!(broken.is_empty(), "these links lead nowhere:\n{}", broken.join("\n"));
    println!("{}", html.join("index.html").display());
    Ok(())
}

/// Returns a new directory with `book.toml` and the sources.
fn stage() -> anyhow::Result<PathBuf> {
    let book = target_directory()?.join("manual");
    if book.exists() {
        fs::remove_dir_all(&book).with_context(|| book.display().to_string())?;
    }
    let documents = dist::documents()?;
    for document in &documents {
        dist::copy(&root().join(document), &book.join("src").join(document))?;
    }
    dist::copy(&root().join("docs/book.toml"), &book.join("book.toml"))?;
    let summary = fs::read_to_string(root().join(SUMMARY)).context(SUMMARY)?;
    dist::write(&book.join("src/SUMMARY.md"), &complete(&summary, &documents)?)?;
    Ok(book)
}

/// Makes the summary's paths start at the root, and lists the remaining READMEs below its last entry.
fn complete(summary: &str, documents: &[String]) -> anyhow::Result<String> {
    let mut summary = summary.replace("](", "](docs/").replace("docs/../", "");
    for page in documents.iter().filter(|document| document.ends_with(".md") && *document != SUMMARY) {
        if !summary.contains(&format!("]({page})")) {
            ensure!(!Path::new(page).starts_with("docs"), "{page} is not in the manual; list it in {SUMMARY}");
            summary += &format!("  - [{}]({page})\n", page.trim_end_matches("/README.md"));
        }
    }
    Ok(summary)
}
