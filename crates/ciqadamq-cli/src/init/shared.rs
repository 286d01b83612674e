//! Splits the configurations of a cluster into one shared file and a short file for each node.

use std::path::Path;

use toml_edit::{DocumentMut, Item};

const NODE_HEADER: &str = "# This node's own settings. A change for all nodes belongs in the included file.\n";

/// Returns the shared text, and each node's. `nodes` must all have the same keys, each in a section.
pub fn split(nodes: &[DocumentMut], shared_path: &Path) -> (String, Vec<String>) {
    let mut shared = nodes[0].clone();
    let mut own = vec![DocumentMut::new(); nodes.len()];
    for document in &mut own {
        document["include"] = toml_edit::value(shared_path.display().to_string());
    }
    for (section, key) in differing_keys(nodes) {
        if let Some(table) = shared[section].as_table_mut() {
            table.remove(key);
        }
        for (document, node) in own.iter_mut().zip(nodes) {
            document.entry(section).or_insert_with(toml_edit::table)[key] = node[section][key].clone();
        }
    }
    (shared.to_string(), own.iter().map(|document| format!("{NODE_HEADER}{document}")).collect())
}

fn differing_keys(nodes: &[DocumentMut]) -> Vec<(&str, &str)> {
    let sections = nodes[0].iter().filter_map(|(name, item)| Some((name, item.as_table()?)));
    let keys = sections.flat_map(|(section, table)| table.iter().map(move |(key, _)| (section, key)));
    let text = |item: &Item| item.to_string();
    keys.filter(|&(section, key)| nodes.iter().any(|node| text(&node[section][key]) != text(&nodes[0][section][key])))
        .collect()
}
