//! Finds the links of the built manual whose file or heading does not exist.

use std::fs;
use std::path::Path;

use anyhow::Context as _;

/// Each broken link below `dir`, with its page.
pub fn broken(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(broken(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "html") {
            let html = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            let dead = local_links(&html).filter(|link| !exists(&path, link));
            found.extend(dead.map(|link| format!("{}: {link}", path.display())));
        }
    }
    Ok(found)
}

fn local_links(html: &str) -> impl Iterator<Item = &str> {
    let after_attribute = [r#"<a href=""#, r#"<img src=""#].into_iter().flat_map(|start| html.split(start).skip(1));
    after_attribute.filter_map(|rest| rest.split('"').next()).filter(|link| !link.contains(':'))
}

fn exists(page: &Path, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.into() } else { page.with_file_name(file) };
    if heading.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|html| html.contains(&format!(r#" id="{heading}""#)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_page_or_heading_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("docs")).unwrap();
        fs::write(dir.path().join("index.html"), r#"<h1 id="top">"#).unwrap();
        let links = ["../index.html#top", "https://example.com/", "../index.html#to", "#top", "index.html"];
        let page = dir.path().join("docs/page.html");
        fs::write(&page, links.map(|link| format!(r#"<a href="{link}">"#)).concat()).unwrap();
        let expected: Vec<_> = links[2..].iter().map(|link| format!("{}: {link}", page.display())).collect();
        assert_eq!(broken(dir.path()).unwrap(), expected);
    }
}
