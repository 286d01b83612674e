//! `ciqadamq init` and `check-config --production`. Only `chat` starts nodes, and those listen on loopback.

mod certificates;
mod chat;
mod compose;
mod preset;
mod production;
mod sites;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use ciqadamq_tests::command;
use ciqadamq_tests::programs::output;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;

/// The files of [`Operator::with_certificate`].
const TLS: &str = "--tls-cert cert.pem --tls-key key.pem --tls-ca ca.pem";

/// A working directory whose name needs quotes, both in a shell and in TOML.
struct Operator(TempDir);

impl Operator {
    fn new() -> Self {
        Self(TempDir::with_prefix("it's a \"$site\" ü").unwrap())
    }

    /// A private root signs the certificate directly, as with mkcert.
    fn with_certificate(hosts: &str) -> Self {
        let operator = Self::new();
        let root = root("private root");
        let key = KeyPair::generate().unwrap();
        operator.write("ca.pem", &root.pem());
        operator.write("cert.pem", &server(hosts).signed_by(&key, &root).unwrap().pem());
        operator.write("key.pem", &key.serialize_pem());
        operator
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    #[track_caller]
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
        self.chmod(name, 0o600);
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    fn command(&self, words: &str) -> Command {
        let mut command = command(self.0.path());
        command.args(words.split_whitespace());
        command
    }

    #[track_caller]
    fn run(&self, words: &str) -> String {
        output(&mut self.command(words))
    }

    /// A shell with the environment of [`command`].
    fn shell(&self, line: &str) -> Command {
        let model = self.command("");
        let variables = model.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(self.0.path()).env_clear().envs(variables);
        shell
    }

    /// Runs the checks that `init` has printed, in another directory, and returns the effective configurations.
    #[track_caller]
    fn check(&self, printed: &str) -> Vec<String> {
        let checks = commands(printed).filter(|line| line.contains("check-config --production"));
        let run = |line| output(self.shell(&format!("{line} --print")).current_dir("/"));
        let configurations: Vec<_> = checks.map(run).collect();
        assert!(!configurations.is_empty(), "{printed}");
        configurations
    }

    /// The value of a variable in `site/backend.env`, as a shell reads it.
    fn variable(&self, name: &str) -> String {
        output(&mut self.shell(&format!(". site/backend.env; printf %s \"$CIQADAMQ_{name}\"")))
    }

    #[track_caller]
    fn assert_refused(&self, options: &str, reason: &str) {
        let result = self.command(&format!("init site {options}")).output().unwrap();
        let error = String::from_utf8_lossy(&result.stderr);
        assert!(matches!(result.status.code(), Some(1 | 2)) && error.contains(reason), "{options}: {error}");
        assert!(!self.path("site").exists(), "{options} has left files");
    }
}

fn commands(printed: &str) -> impl Iterator<Item = &str> {
    printed.lines().filter_map(|line| line.strip_prefix("    "))
}

#[track_caller]
fn assert_has_lines(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(text.lines().any(|found| found == *line), "no `{line}` in:\n{text}");
    }
}

fn server(hosts: &str) -> CertificateParams {
    let mut params = CertificateParams::new(hosts.split_terminator(',').map(String::from).collect::<Vec<_>>()).unwrap();
    // Python requires it since 3.13.
    params.use_authority_key_identifier_extension = true;
    params
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn root(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    CertifiedIssuer::self_signed(authority(name), KeyPair::generate().unwrap()).unwrap()
}
