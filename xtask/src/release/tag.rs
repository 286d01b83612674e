//! Decides whether a tag names the release that a checkout holds.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use toml_edit::DocumentMut;

use super::notes::unwrapped;
use crate::client;

const MANIFEST: &str = "bin/Cargo.toml";
const CHART: &str = "deploy/helm/Chart.yaml";
pub const CHANGELOG: &str = "CHANGELOG.md";
const UNRELEASED: &str = "Not released yet";

/// What a valid tag names.
#[derive(Debug)]
pub struct Release {
    /// The tag without its `v`.
    pub version: String,
    /// The release's section of the changelog, without the line breaks of the wrapping.
    pub notes: String,
}

/// Compares the tag with the files below `root`. The error lists every mismatch.
pub fn check(root: &Path, tag: &str) -> anyhow::Result<Release> {
    let is_final = |version: &&str| version.split('.').all(|number| number.parse::<u32>().is_ok());
    let version = tag.strip_prefix('v').filter(is_final);
    let version = version.with_context(|| format!("the tag `{tag}` is not of the form vMAJOR.MINOR.PATCH"))?;
    let read = |path: &'static str| fs::read_to_string(root.join(path)).context(path);
    let manifest: DocumentMut = read(MANIFEST)?.parse().context(MANIFEST)?;
    let chart = read(CHART)?;
    let in_chart = |key: &str| chart.lines().find_map(|line| line.strip_prefix(key));
    let client_version = client::version(root)?;
    let changelog = read(CHANGELOG)?;
    let (heading, notes) = changelog.split("\n## ").nth(1).and_then(|section| section.split_once('\n')).unzip();
    let notes = unwrapped(notes.unwrap_or_default().trim());

    let mut problems = Vec::new();
    for (file, place, found) in [
        (MANIFEST, "version", manifest["package"]["version"].as_str()),
        (CHART, "version", in_chart("version: ")),
        (CHART, "appVersion", in_chart("appVersion: ")),
        (client::MANIFEST, "version", Some(client_version.as_str())),
        (CHANGELOG, "first section", heading),
    ] {
        if found != Some(version) {
            problems.push(format!("the {place} in {file} is {}", found.unwrap_or("missing")));
        }
    }
    if notes.contains(UNRELEASED) {
        problems.push(format!("{CHANGELOG} says \"{UNRELEASED}\""));
    }
    ensure!(problems.is_empty(), "cannot release {tag}: {}", problems.join("; "));
    Ok(Release { version: version.into(), notes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::write;

    /// Checks the tag against the files of 1.2.3, with one text replaced.
    fn check_with(tag: &str, from: &str, to: &str) -> anyhow::Result<Release> {
        let root = tempfile::tempdir()?;
        for (path, text) in [
            (MANIFEST, "[package]\nversion = '1.2.3'\n"),
            (CHART, "apiVersion: v2\nversion: 1.2.3\nappVersion: 1.2.3\n"),
            (client::MANIFEST, r#"{"version": "1.2.3"}"#),
            (CHANGELOG, "# Changelog\n\n## 1.2.3\n\n### Fixes\n\nNew.\n\n## 1.2.2\n\nOld.\n"),
        ] {
            write(&root.path().join(path), &text.replace(from, to))?;
        }
        check(root.path(), tag)
    }

    #[test]
    fn a_matching_tag_gets_its_section_of_the_changelog() {
        let release = check_with("v1.2.3", "", "").unwrap();
        assert_eq!(release.version, "1.2.3");
        assert_eq!(release.notes, "### Fixes\n\nNew.");
    }

    #[test]
    fn a_tag_is_refused_if_any_file_disagrees() {
        for (from, to, problem) in [
            ("= '1", "= '9", "the version in bin/Cargo.toml is 9.2.3"),
            ("version: 1", "version: 9", "the version in deploy/helm/Chart.yaml is 9.2.3"),
            ("appVersion", "other", "the appVersion in deploy/helm/Chart.yaml is missing"),
            (r#": "1"#, r#": "9"#, "the version in clients/js/package.json is 9.2.3"),
            ("## 1.2.3", "## 1.2.30", "the first section in CHANGELOG.md is 1.2.30"),
            ("New", "Not released\nyet", "CHANGELOG.md says \"Not released yet\""),
        ] {
            let error = check_with("v1.2.3", from, to).unwrap_err();
            assert_eq!(error.to_string(), format!("cannot release v1.2.3: {problem}"));
        }
    }

    #[test]
    fn a_tag_of_another_form_is_refused() {
        for tag in ["1.2.3", "v", "v1.2.3-rc.1"] {
            assert!(check_with(tag, "", "").unwrap_err().to_string().contains("not of the form"), "{tag}");
        }
    }
}
