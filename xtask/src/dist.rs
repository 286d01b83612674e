//! `cargo xtask dist`: a tarball that unpacks into `/usr/local`, and a Debian package with the same files.

mod debian;

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::cargo::{binary_in, cmake, execute, locate, portable_cargo, root, target_directory};
use crate::cross::arm;
use crate::{client, notices};

/// Git pathspecs of the documentation. It keeps its layout, so that relative links work, and the chat example can build
/// the client.
const DOCUMENTATION: &[&str] =
    &["*.md", "LICENSE-*", "docs", "configs", "deploy", "examples", "clients/js", ":!deploy/debian", ":!*.gitignore"];

const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/ciqadamq"),
    ("fish", "share/fish/vendor_completions.d/ciqadamq.fish"),
    ("zsh", "share/zsh/site-functions/_ciqadamq"),
];

/// What to package.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Package this binary instead of building one with the profile `production`
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Package for this system instead of this machine's
    #[arg(long, value_parser = [arm::TARGET])]
    target: Option<String>,
    #[command(flatten)]
    features: Features,
    /// Build only the tarball
    #[arg(long)]
    no_deb: bool,
    /// Compress the tarball less, and the Debian package not at all
    #[arg(long)]
    fast: bool,
    /// Build the JavaScript client's tarball and bundle instead of the broker's packages
    #[arg(long, conflicts_with_all = ["binary", "target", "further", "no_deb", "fast"])]
    client: bool,
    /// Write the packages here [default: target/dist]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// The Cargo features of a package or an image.
#[derive(Debug, Default, clap::Args)]
pub struct Features {
    /// Cargo features besides the default ones and bridge-kafka, separated by commas
    #[arg(long = "features", value_name = "LIST", default_value = "", hide_default_value = true)]
    pub further: String,
}

impl Features {
    /// The argument for cargo. `deploy/Dockerfile` names the same features.
    pub fn argument(&self) -> String {
        format!("--features=bridge-kafka,{}", self.further)
    }
}

/// Builds the packages and prints their paths.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let out = path::absolute(args.out.clone().unwrap_or_else(|| root().join("target/dist")))?;
    if args.client {
        return client::write_downloads(&out);
    }
    ensure!(args.no_deb || locate("dpkg-shlibdeps").is_some(), "the .deb needs dpkg-dev; install it or use --no-deb");
    let documents = documents()?;
    let binary = match &args.binary {
        Some(binary) => path::absolute(binary)?,
        None if args.target.is_some() => arm::build("production", &args.features)?.binary,
        None => {
            cmake()?;
            let mut build = portable_cargo(&["build", "--profile", "production", "--locked", "--package", "ciqadamq"])?;
            execute(build.arg(args.features.argument()))?;
            binary_in("production")?
        }
    };
    let runnable = if args.target.is_some() { arm::emulated(&binary)? } else { binary.clone() };
    let version = output(Command::new(&runnable).arg("--version"))?;
    let version = version.strip_prefix("ciqadamq ").and_then(|rest| rest.split_whitespace().next());
    let version = version.with_context(|| format!("`{}` is not a ciqadamq binary", binary.display()))?;

    let stage = target_directory()?.join("dist/stage");
    if stage.exists() {
        fs::remove_dir_all(&stage).with_context(|| stage.display().to_string())?;
    }
    copy(&binary, &stage.join("tree/bin/ciqadamq"))?;
    fill(&stage.join("tree"), &runnable, &documents)?;
    write(&stage.join("tree/share/doc/ciqadamq/THIRD-PARTY-NOTICES"), &notices::text(&args.features)?)?;
    fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
    tarball(&stage, version, &out, args)?;
    if !args.no_deb {
        debian::build(&stage, version, &out, args)?;
    }
    fs::remove_dir_all(&stage).with_context(|| stage.display().to_string())
}

fn fill(tree: &Path, binary: &Path, documents: &[String]) -> anyhow::Result<()> {
    copy(&root().join("deploy/systemd/ciqadamq.service"), &tree.join("lib/systemd/system/ciqadamq.service"))?;
    for document in documents {
        copy(&root().join(document), &tree.join("share/doc/ciqadamq").join(document))?;
    }
    for (shell, path) in COMPLETIONS {
        write(&tree.join(path), &output(Command::new(binary).args(["completions", shell]))?)?;
    }
    execute(Command::new(binary).arg("man").arg(tree.join("share/man/man1")))
}

fn tarball(stage: &Path, version: &str, out: &Path, args: &Args) -> anyhow::Result<()> {
    let architecture = args.target.as_deref().and_then(|target| target.split('-').next()).unwrap_or(ARCH);
    let name = format!("ciqadamq-{version}-{architecture}-{OS}");
    let path = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--mode=u+rw,go=rX", &format!("--transform=s/^tree/{name}/")]);
    tar.arg(if args.fast { "--use-compress-program=gzip -1" } else { "--gzip" });
    execute(tar.arg("-cf").arg(&path).arg("tree").current_dir(stage))?;
    println!("{}", path.display());
    Ok(())
}

fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The paths of the documentation. They are only tracked files, because `deploy/` may also hold the operator's `.env`
/// and keys.
pub fn documents() -> anyhow::Result<Vec<String>> {
    let paths = output(Command::new("git").args(["ls-files", "-z"]).args(DOCUMENTATION).current_dir(root()))?;
    Ok(paths.split_terminator('\0').map(Into::into).collect())
}

/// Copies a file, and creates its directory.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    create_parent(to)?;
    fs::copy(from, to).map(drop).with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

/// Writes a file, and creates its directory.
pub fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    create_parent(path)?;
    fs::write(path, text).with_context(|| path.display().to_string())
}

fn create_parent(path: &Path) -> anyhow::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all).with_context(|| path.display().to_string())
}
