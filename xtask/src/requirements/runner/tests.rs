//! Runs shell commands in place of a test binary.

use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;

use super::*;
use crate::cargo::root;
use crate::requirements::kinds::{MOUNT, OTHER_USERS};
use crate::tools;

fn create(dir: &TempDir, requirements: &[Requirement], grants: Vec<Grant>) -> Runner {
    Runner::create(dir.path().join("xtask/runner"), requirements.iter(), grants).unwrap()
}

/// Whether a test with this name passes if it runs this command.
fn passes(runner: &Runner, test: &str, command: &str) -> bool {
    let mut shell = runner.command(runner.isolation);
    shell.args(["sh", "-c", command, "--exact", test]).status().unwrap().success()
}

#[test]
fn only_a_test_that_declares_a_program_finds_it() {
    let dir = TempDir::new().unwrap();
    // `cat` is on this test's `PATH`, and the link gives it a name that is not basic.
    let special = dir.path().join("special");
    symlink(program("cat").unwrap(), &special).unwrap();
    let runner = create(&dir, &[], vec![Grant { tests: &["declares::"], programs: vec![special], ..Grant::default() }]);

    assert!(passes(&runner, "declares::it", "command -v special"));
    assert!(!passes(&runner, "forgets::it", "command -v special"));
    assert!(passes(&runner, "forgets::it", "cat /dev/null"));
    assert_eq!(["declares::it", "forgets::it"].map(|name| runner.needs(name)), [Needs::Programs, Needs::Nothing]);
}

#[test]
fn only_a_test_that_declares_a_tool_gets_its_path() {
    let dir = TempDir::new().unwrap();
    let helm = dir.path().join("the tool's path");
    fs::write(&helm, "").unwrap();
    let grant = Grant { tests: &["declares::"], variables: vec![(tools::HELM.variable, helm)], ..Grant::default() };
    let runner = create(&dir, &[Requirement::Tool(tools::HELM)], vec![grant]);

    assert!(passes(&runner, "declares::it", r#"test -e "$CIQADAMQ_HELM""#));
    assert!(passes(&runner, "forgets::it", r#"test -n "$CIQADAMQ_HELM" && ! test -e "$CIQADAMQ_HELM""#));
}

#[test]
#[cfg(target_os = "linux")]
fn a_test_may_open_more_files_than_the_soft_limit_of_the_login() {
    let dir = TempDir::new().unwrap();
    let runner = create(&dir, &[], Vec::new());
    let mut login = Command::new("sh");
    login.args(["-c", r#"ulimit -S -n 100 && exec "$@""#, "login"]).args(runner.words(runner.isolation));
    login.args(["sh", "-c", r#"test "$(ulimit -S -n)" = "$(ulimit -H -n)""#]);
    assert!(login.status().unwrap().success());
}

#[test]
fn root_has_only_the_privileges_that_a_test_declares() {
    const SETPRIV: Requirement = Requirement::Programs(&["setpriv"]);
    let dir = TempDir::new().unwrap();
    let grants = [
        Grant::provide(&[SETPRIV, Requirement::Programs(&["mount", "unshare"])], &["::"]),
        Grant::provide(&[MOUNT], &["mounts::"]),
        Grant::provide(&[OTHER_USERS], &["changes_user::"]),
    ];
    let runner = create(&dir, &[], grants.map(Result::unwrap).into());
    let secret = dir.path().join("secret");
    fs::write(&secret, "").unwrap();
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o000)).unwrap();

    for (command, expected) in [
        (format!("unshare --mount mount -t tmpfs tmpfs {:?}", dir.path()), [false, true, false]),
        ("setpriv --reuid=10001 true".into(), [false, false, true]),
        (format!("cat {secret:?}"), [false, true, true]),
        ("test -w /etc".into(), [false, true, true]),
    ] {
        let results = ["forgets::it", "mounts::it", "changes_user::it"].map(|test| passes(&runner, test, &command));
        assert_eq!(results, expected, "{command}");
    }
    assert_eq!(runner.needs("mounts::it"), Needs::Root);
}

#[test]
fn root_hides_a_feature_from_a_test_that_does_not_declare_it() {
    let dir = TempDir::new().unwrap();
    let file: &str = dir.path().join("module").display().to_string().leak();
    fs::write(file, "code").unwrap();
    let feature = [Requirement::Feature { file, probe: || Ok(()) }];
    let runner = create(&dir, &feature, vec![Grant::provide(&feature, &["declares::"]).unwrap()]);

    assert!(passes(&runner, "declares::it", &format!("test -s {file}")));
    assert!(!passes(&runner, "forgets::it", &format!("test -s {file}")));
}

#[test]
fn the_suite_has_started_this_test_through_the_runner() {
    // Every Debian has `dpkg`, and this test has not declared it.
    assert!(!is_there(Command::new("dpkg").arg("--version")), "run this test with `cargo xtask test`");
    assert_eq!(env::var(tools::HELM.variable).as_deref(), Ok(UNDECLARED_TOOL));
}

/// The runner restricts only `PATH`, so such a path would reach a program that the test has not declared.
#[test]
fn no_test_names_a_system_directory_of_programs() {
    let crates = fs::read_dir(root().join("crates")).unwrap().map(|entry| entry.unwrap().path().join("tests"));
    let others = ["bin/tests", "perf/tests", "tests/clients", "tests/src", "tests/tests", "xtask/tests"];
    let mut pending: Vec<PathBuf> = crates.chain(others.map(|dir| root().join(dir))).collect();
    let mut found = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if let Ok(text) = fs::read_to_string(&path) {
            found.extend(system_paths(&text).map(|word| format!("{}: {word}", path.display())));
        }
    }
    assert!(found.is_empty(), "find these programs on PATH instead: {found:#?}");
    let sample = r##"run("/usr/bin/git"); search("/sbin"); "#!/bin/sh"; "venv/bin/python""##;
    assert_eq!(Vec::from_iter(system_paths(sample)), ["/usr/bin/git", "/sbin"]);
}

/// The paths in `text` that name a system directory of programs, or a program there that is not basic.
fn system_paths(text: &str) -> impl Iterator<Item = &str> {
    // A path after a closing brace continues a variable.
    let words = text.split(|c: char| !c.is_alphanumeric() && !"/_-.}".contains(c));
    words.filter(|word| {
        let below_prefix = word.trim_start_matches("/usr").trim_start_matches("/local");
        let is_basic = |name: &str| BASIC_PROGRAMS.split_whitespace().any(|basic| basic == name);
        match Vec::from_iter(below_prefix.split('/'))[..] {
            // A container's root needs `/bin` itself.
            ["", "bin"] => *word != "/bin",
            ["", "sbin"] => true,
            ["", "bin" | "sbin", name] => !is_basic(name),
            _ => false,
        }
    })
}
