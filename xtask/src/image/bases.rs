//! Base images for a machine that reaches Debian's packages and crates.io, but no image registry.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, ensure};

use super::{Engine, ROOT_CERTIFICATES};
use crate::cargo::{execute, is_there, locate, output, root, target_directory};

/// The release of the Dockerfile's default images.
const SUITE: &str = "bookworm";
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// One of the Dockerfile's base images.
pub(super) struct Base {
    /// The build argument that names it.
    argument: &'static str,
    name: &'static str,
    packages: &'static str,
    has_toolchain: bool,
}

pub(super) const BUILD: Base = Base {
    argument: "BUILD_IMAGE",
    name: "localhost/ciqadamq-base-build",
    packages: "ca-certificates,cmake,g++,make,perl,pkg-config",
    has_toolchain: true,
};

pub(super) const RUNTIME: Base = Base {
    argument: "RUNTIME_IMAGE",
    name: "localhost/ciqadamq-base-runtime",
    packages: "libgcc-s1",
    has_toolchain: false,
};

impl Base {
    /// The option that replaces the Dockerfile's default: with a local image, or with the one that the variable of the
    /// argument's name gives, as it does for Compose.
    pub(super) fn option(&self, engine: Engine, is_local: bool) -> anyhow::Result<Option<String>> {
        let name = if is_local { Some(self.provide(engine)?) } else { env::var(self.argument).ok() };
        Ok(name.map(|name| format!("--build-arg={}={name}", self.argument)))
    }

    /// Makes the image unless the engine has it, and returns its name.
    fn provide(&self, engine: Engine) -> anyhow::Result<String> {
        if !is_there(engine.command().args(["inspect", "--type", "image", self.name])) {
            let tree = target_directory()?.join("xtask/base-image");
            self.fill(&tree)?;
            self.import(engine, &tree)?;
            fs::remove_dir_all(&tree).with_context(|| tree.display().to_string())?;
        }
        Ok(self.name.into())
    }

    fn fill(&self, tree: &Path) -> anyhow::Result<()> {
        bootstrap(tree, self.packages)?;
        if self.has_toolchain {
            let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]).current_dir(root()))?;
            ensure!(Path::new(&sysroot) != Path::new("/usr"), "--local-bases needs a toolchain from rustup");
            execute(Command::new("cp").args(["-a", "bin", "lib"]).arg(tree.join("usr/local")).current_dir(sysroot))?;
            copy_root_certificates(tree)?;
        }
        Ok(())
    }

    fn import(&self, engine: Engine, tree: &Path) -> anyhow::Result<()> {
        match engine {
            Engine::Docker => {
                let script = r#"set -o pipefail; tar -c . | docker import --change "ENV $1" - "$2""#;
                execute(Command::new("bash").args(["-c", script, "bash", PATH, self.name]).current_dir(tree))
            }
            Engine::Buildah => {
                let container = output(engine.command().args(["from", "scratch"]))?;
                execute(engine.command().args(["add", "--quiet", &container]).arg(tree).arg("/"))?;
                execute(engine.command().args(["config", "--env", PATH, &container]))?;
                execute(engine.command().args(["commit", "--quiet", "--rm", &container, self.name]))
            }
        }
    }
}

/// Installs a minimal Debian into a new directory, with further packages that commas separate.
pub fn bootstrap(tree: &Path, packages: &str) -> anyhow::Result<()> {
    let debootstrap = locate("debootstrap").context("a local base image needs the package debootstrap")?;
    ensure!(!tree.exists(), "{} is left from an interrupted run; unmount what is in it, and delete it", tree.display());
    fs::create_dir_all(tree).with_context(|| tree.display().to_string())?;
    output(Command::new(debootstrap).args(["--variant=minbase", "--include", packages, SUITE]).arg(tree))?;
    let downloads = tree.join("var/cache/apt/archives");
    fs::remove_dir_all(&downloads).with_context(|| downloads.display().to_string())
}

/// A build may reach its registries through a proxy whose authority only this machine trusts.
pub fn copy_root_certificates(tree: &Path) -> anyhow::Result<()> {
    let copied = fs::copy(Path::new("/").join(ROOT_CERTIFICATES), tree.join(ROOT_CERTIFICATES));
    copied.map(drop).context("cannot copy this machine's root certificates")
}
