//! Finds the packages that a change can break, for `cargo xtask test --changed`.

use std::collections::BTreeSet;
use std::process::Command;

use crate::cargo::{output, root};
use crate::workspace::Package;

/// The files that every build reads.
const BUILD_FILES: [&str; 3] = ["Cargo.toml", "Cargo.lock", ".cargo/config.toml"];

/// The files that differ from the last commit shared with `base`, including those that are not committed.
pub fn files(base: &str) -> anyhow::Result<Vec<String>> {
    let git = |args: &[&str]| output(Command::new("git").args(args).current_dir(root()));
    let tracked = git(&["diff", "--name-only", "-z", "--no-renames", "--merge-base", base, "--"])?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    let files = tracked.split_terminator('\0').chain(untracked.split_terminator('\0'));
    Ok(files.map(Into::into).collect())
}

/// The names of the packages that contain one of `files`, or whose sources name one, such as a sample configuration.
pub fn owners<'a>(packages: &'a [Package], files: &[String]) -> anyhow::Result<BTreeSet<&'a str>> {
    let contains = |package: &Package, file: &str| root().join(file).starts_with(&package.dir);
    let affects_all = files.iter().any(|file| BUILD_FILES.contains(&file.as_str()));
    let is_outside = |file: &&String| !packages.iter().any(|package| contains(package, file));
    let outside: Vec<&String> = files.iter().filter(is_outside).collect();
    let mut owners = BTreeSet::new();
    for package in packages {
        let source = package.source()?;
        let names_one = outside.iter().any(|file| source.contains(&format!("{file}\"")));
        if affects_all || names_one || files.iter().any(|file| contains(package, file)) {
            owners.insert(package.name.as_str());
        }
    }
    Ok(owners)
}

/// `changed`, the packages that are built from them, and the packages whose tests use any of those.
pub fn with_dependants<'a>(packages: &'a [Package], changed: &BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let users = |used: &BTreeSet<&str>, edges: fn(&Package) -> &[String]| -> Vec<&'a str> {
        let is_user = |package: &&Package| edges(package).iter().any(|name| used.contains(name.as_str()));
        packages.iter().filter(is_user).map(|package| package.name.as_str()).collect()
    };
    let mut affected = changed.clone();
    // No chain of dependencies is longer than the list of packages.
    for _ in packages {
        affected.extend(users(&affected, |package| &package.dependencies));
    }
    affected.extend(users(&affected, |package| &package.dev_dependencies));
    affected
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    #[test]
    fn a_file_belongs_to_its_package_or_to_those_that_name_it() -> anyhow::Result<()> {
        let packages = workspace::packages()?;
        let owners = |file: &str| owners(&packages, &[file.into()]);
        assert_eq!(owners("crates/ciqadamq-auth/src/lib.rs")?, ["ciqadamq-auth"].into());
        assert!(owners("docs/writing-a-plugin.md")?.contains("ciqadamq-config"));
        assert!(owners(&format!("docs/{}.md", "unread"))?.is_empty());
        assert_eq!(owners("Cargo.lock")?.len(), packages.len());
        Ok(())
    }

    #[test]
    fn a_change_reaches_dependants_but_not_dependencies() -> anyhow::Result<()> {
        let packages = workspace::packages()?;
        let affected = with_dependants(&packages, &["ciqadamq-consensus"].into());
        for name in ["ciqadamq-consensus", "ciqadamq-session-log", "ciqadamq-broker", "ciqadamq"] {
            assert!(affected.contains(name), "{name}");
        }
        assert!(!affected.contains("ciqadamq-core") && !affected.contains("ciqadamq-gate"));
        Ok(())
    }

    #[test]
    fn a_change_to_test_support_stops_at_the_tests_that_use_it() -> anyhow::Result<()> {
        let packages = workspace::packages()?;
        let affected = with_dependants(&packages, &["ciqadamq-tests"].into());
        assert!(affected.contains("ciqadamq-broker"));
        assert!(!affected.contains("ciqadamq-http-groups"));
        Ok(())
    }
}
