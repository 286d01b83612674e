//! Checks that each layer of `ciqadamq-broker` imports only itself and the layers below it.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};

use crate::cargo::root;

const SOURCE: &str = "crates/ciqadamq-broker/src";

/// The top modules of the crate, lowest first.
const LAYERS: [&str; 9] = ["base", "replica", "sessions", "delivery", "publish", "front", "engine", "admin", "start"];

/// Checks every file of the crate.
pub fn check() -> anyhow::Result<()> {
    let faults = faults_in(&root().join(SOURCE), &[])?;
    ensure!(faults.is_empty(), "in {SOURCE}, whose layers are {}:\n  {}", LAYERS.join(" < "), faults.join("\n  "));
    Ok(())
}

/// The faults in the folder of the module `parent`.
fn faults_in(dir: &Path, parent: &[&str]) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let module = [parent, &[&*name]].concat();
        if path.is_dir() {
            found.extend(faults_in(&path, &module)?);
        } else if module != ["lib"] {
            found.extend(faults(&module, &fs::read_to_string(&path).with_context(|| path.display().to_string())?));
        }
    }
    Ok(found)
}

/// The faults in the source of one module.
fn faults(module: &[&str], source: &str) -> Vec<String> {
    let file = module.join("/") + ".rs";
    let Some(own) = LAYERS.iter().position(|layer| module.first() == Some(layer)) else {
        return vec![format!("{file} belongs to no layer")];
    };
    let mut depth = module.len();
    let mut found = Vec::new();
    for (index, line) in source.lines().enumerate() {
        // An inline module, such as `tests`, stands at the end of its file.
        depth += usize::from(line.starts_with("mod ") && line.ends_with('{'));
        if line.trim_start().starts_with("//") {
            continue;
        }
        for name in names_from_root(line, depth).filter(|name| !LAYERS[..=own].contains(name)) {
            let name = if name.is_empty() { "several names from the crate's root" } else { name };
            found.push(format!("{file}:{} imports {name}; move the code, and do not hide the cycle", index + 1));
        }
    }
    found
}

/// The first name of each path that starts at the crate's root. It is empty for a glob or a list in braces.
fn names_from_root(line: &str, depth: usize) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c));
    words.filter_map(move |path| {
        let rest = path.strip_prefix("crate::").or_else(|| path.strip_prefix(&"super::".repeat(depth)))?;
        rest.split("::").next()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_keeps_to_its_layers() -> anyhow::Result<()> {
        check()
    }

    #[test]
    fn every_way_to_a_higher_layer_is_a_fault() {
        let upward = [
            "use crate::front::mqtt;",
            "    let broker = crate::front::broker::Broker::new(deps);",
            "use super::super::admin;",
            "use crate::Connections;",
            "use crate::{base, front};",
            "use crate::*;",
        ];
        for line in upward {
            assert_eq!(faults(&["sessions", "table"], line).len(), 1, "{line}");
        }
        assert_eq!(faults(&["helpers"], ""), ["helpers.rs belongs to no layer"]);
    }

    #[test]
    fn lower_layers_links_in_comments_and_a_tests_parent_are_allowed() {
        let source = "/// See [`crate::Connections`].\nuse crate::base::env::Env;\npub(crate) use crate::sessions::table;\n\
                      mod tests {\n    use super::*;\n}";
        assert_eq!(faults(&["sessions"], source), Vec::<String>::new());
    }
}
