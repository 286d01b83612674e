//! The check on small packages, which the real cargo builds.

use super::*;

const MANIFEST: &str = "[workspace]\n[package]\nname = \"sample\"\nedition = \"2024\"\n[features]\nrare = []\n";
const TEST: &str = "#[test]\nfn works() {}\n";
const EXAMPLE: &str = "/// ```\n/// assert!(true);\n/// ```\npub fn documented() {}\n";
/// In two parts, or `targets` would take this crate for one whose tests a macro names.
const MACRO: &str = concat!("macro_rules! cases {\n($($name:ident)*) => {\n$(#[test]\nfn ", "$name() {})*\n};\n}\n");

fn write(files: &[(&str, &str)]) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    for (name, text) in files {
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    (dir, root)
}

/// The problems of a package with these settings and files, without their remedies.
fn problems(settings: &str, files: &[(&str, &str)]) -> Vec<String> {
    let manifest = format!("{MANIFEST}{settings}");
    let (_dir, root) = write(&[&[("Cargo.toml", manifest.as_str())], files].concat());
    let mut tests = cargo(&["test", "--offline", "--tests", "--target-dir=target"]).unwrap();
    let binaries = Binary::build(tests.current_dir(&root), &root).unwrap();
    let problems = left_out(&sources::read(&root).unwrap(), &binaries, &root);
    problems.iter().map(|problem| problem.split(';').next().unwrap().to_owned()).collect()
}

#[test]
fn test_false_is_found() {
    let files = [("src/lib.rs", TEST), ("tests/api.rs", TEST)];
    assert!(problems("", &files).is_empty());
    assert_eq!(problems("[lib]\ntest = false", &files), ["src/lib.rs: no test binary includes it"]);
}

#[test]
fn doctest_false_is_found_if_the_crate_has_examples() {
    let files =
        [("src/lib.rs", &*format!("mod diagram;\n{EXAMPLE}")), ("src/diagram.rs", "//! ```text\n//! a\n//! ```")];
    assert!(problems("", &files).is_empty());
    assert_eq!(
        problems("[lib]\ndoctest = false", &files),
        ["src/lib.rs: its examples are in no library with documentation tests"]
    );
}

#[test]
fn a_required_feature_and_a_missing_mod_are_found() {
    let files = [
        ("src/lib.rs", &*format!("{MACRO}mod listed;")),
        ("src/listed.rs", "cases!(one two);"),
        ("src/unlisted.rs", "cases!(one two);"),
        ("tests/forgotten/cases.rs", "#[tokio::test(flavor = \"multi_thread\")]\n#[ignore]\nasync fn works() {}"),
        ("tests/rare.rs", TEST),
    ];
    assert_eq!(
        problems("[[test]]\nname = \"rare\"\nrequired-features = [\"rare\"]", &files),
        ["src/unlisted.rs", "tests/forgotten/cases.rs", "tests/rare.rs"]
            .map(|file| format!("{file}: no test binary includes it"))
    );
}

#[test]
fn a_test_behind_a_cfg_is_found_even_if_another_has_its_name() {
    let library = format!("#[test]\nfn other() {{}}\n#[cfg(feature = \"rare\")]\nmod rare {{\n{TEST}}}\n{TEST}");
    assert_eq!(problems("", &[("src/lib.rs", &library)]), ["src/lib.rs: a test named `works` is not compiled"; 2]);
}

#[test]
fn a_macro_call_behind_a_cfg_is_found() {
    let calls = "cases!(one two);\n#[cfg(feature = \"rare\")]\ncases! {\n// A comment.\nthree\nfour\n}\n";
    assert_eq!(
        problems("", &[("src/lib.rs", &format!("{MACRO}{calls}"))]),
        ["src/lib.rs: a test named `three` is not compiled"]
    );
}

#[test]
fn script_tests_that_npm_does_not_select_are_found() {
    let script = "import { test } from 'node:test';";
    let (_dir, root) = write(&[
        ("clients/js/package.json", r#"{"scripts": {"test": "node --test test/*.test.js"}}"#),
        ("clients/js/node_modules/other/a.test.js", script),
        ("clients/js/test/a.test.js", script),
        ("clients/js/test/b.js", script),
        ("clients/js/test/helper.js", "export const helper = 1;"),
        ("clients/js/test/model/c.test.js", script),
        ("examples/test_app.py", "import pytest"),
    ]);
    assert_eq!(
        scripts_left_out(&sources::read(&root).unwrap(), &root).unwrap(),
        ["clients/js/test/b.js", "clients/js/test/model/c.test.js", "examples/test_app.py"]
            .map(|file| format!("{file}: nothing runs its tests"))
    );
}

#[test]
fn a_pattern_that_matches_no_test_is_found() {
    let stale = unmatched("requirements.rs", ["paho_", "pika_"].into_iter(), &[&"clients::paho_connects".to_owned()]);
    assert_eq!(Vec::from_iter(stale), ["xtask/src/requirements.rs: `pika_` matches no test"]);
}
