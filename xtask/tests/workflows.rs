//! Checks what actionlint does not know about the hosted workflows.

use std::collections::BTreeSet;
use std::fs;

#[test]
fn every_job_runs_in_the_same_pinned_rust_image() -> anyhow::Result<()> {
    let mut versions = BTreeSet::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.github/workflows"))? {
        let path = entry?.path();
        let text = fs::read_to_string(&path)?;
        let images = text.lines().filter_map(|line| line.split_once(": rust:")?.1.strip_suffix("-bookworm"));
        let images: Vec<_> = images.map(String::from).collect();
        assert_eq!(images.len(), text.matches("runs-on:").count(), "{}", path.display());
        versions.extend(images);
    }
    let [version] = &Vec::from_iter(versions)[..] else { panic!("the jobs use different versions of Rust") };
    let numbers = |version: &str| version.split('.').map(str::parse).collect::<Result<Vec<u32>, _>>();
    assert_eq!(numbers(version)?.len(), 3, "{version} floats");
    assert!(numbers(version)? >= numbers(env!("CARGO_PKG_RUST_VERSION"))?);
    Ok(())
}
