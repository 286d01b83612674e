//! The dependency graph in a `Cargo.lock`. It has every feature's dependencies, and those of the workspace's tests.

use std::collections::{BTreeSet, HashMap};

use anyhow::Context as _;
use toml_edit::{DocumentMut, Item, Table};

/// All packages of a lock file, by name.
pub struct Lock(HashMap<String, Vec<Entry>>);

/// One version of a package.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Locked {
    pub name: String,
    pub version: String,
    source: Option<String>,
}

struct Entry {
    package: Locked,
    /// Each is a name, followed by the version if the file has several.
    dependencies: Vec<String>,
}

impl Locked {}

impl Lock {
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let file: DocumentMut = text.parse().context("a lock file is not valid TOML")?;
        let packages = file.get("package").and_then(Item::as_array_of_tables).context("a lock file has no packages")?;
        let mut lock = Self(HashMap::new());
        for package in packages {
            let entry = Entry::parse(package).context("a package in a lock file has no name or version")?;
            lock.0.entry(entry.package.name.clone()).or_default().push(entry);
        }
        Ok(lock)
    }

    /// The packages that `is_root` selects, and all that they depend on.
    pub fn with_dependencies(&self, is_root: impl Fn(&Locked) -> bool) -> BTreeSet<&Locked> {
        let mut pending: Vec<_> = self.0.values().flatten().filter(|entry| is_root(&entry.package)).collect();
        let mut found = BTreeSet::new();
        while let Some(entry) = pending.pop() {
            if found.insert(&entry.package) {
                pending.extend(entry.dependencies.iter().filter_map(|dependency| self.find(dependency)));
            }
        }
        found
    }

    fn find(&self, dependency: &str) -> Option<&Entry> {
        let mut words = dependency.split(' ');
        let (versions, version) = (self.0.get(words.next()?)?, words.next());
        versions.iter().find(|entry| version.is_none_or(|version| version == entry.package.version))
    }
}

impl Entry {
    fn parse(table: &Table) -> Option<Self> {
        let text = |key: &str| table.get(key)?.as_str().map(String::from);
        let dependencies = table.get("dependencies").and_then(Item::as_array).into_iter().flatten();
        Some(Self {
            package: Locked { name: text("name")?, version: text("version")?, source: text("source") },
            dependencies: dependencies.filter_map(|name| name.as_str().map(String::from)).collect(),
        })
    }
}
