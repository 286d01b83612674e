//! `cargo xtask image`: builds `deploy/Dockerfile` with Docker, or else with Buildah.

pub mod bases;
#[cfg(test)]
mod context;
mod hosts;
pub mod package;
mod trial;

use std::env;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::cargo::{execute, is_there, locate, root, target_directory};
use crate::dist::Features;
use crate::e2e;

const ROOT_CERTIFICATES: &str = "etc/ssl/certs/ca-certificates.crt";

/// What to build.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The name of the image
    #[arg(long, env = "CIQADAMQ_IMAGE", default_value = "ciqadamq")]
    tag: String,
    /// The cargo profile; `dev` builds faster
    #[arg(long, env = "PROFILE", default_value = "production")]
    profile: String,
    #[command(flatten)]
    features: Features,
    /// Make the base images with debootstrap and this machine's Rust toolchain, instead of pulling them; needs root
    #[arg(long)]
    local_bases: bool,
    /// Then start containers from the image, and send messages through them
    #[arg(long)]
    test: bool,
    /// Test the image that is there
    #[arg(long, requires = "test")]
    no_build: bool,
}

/// The program that builds and stores images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Engine {
    Docker,
    Buildah,
}

/// Builds the image, and tests it if asked to.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let engine = Engine::find()?;
    if !args.no_build {
        let mut options = vec![
            format!("--build-arg=PROFILE={}", args.profile),
            format!("--build-arg=FEATURES={}", args.features.further),
        ];
        options.extend(bases::BUILD.option(engine, args.local_bases)?);
        options.extend(bases::RUNTIME.option(engine, args.local_bases)?);
        build(engine, &args.tag, &options)?;
    }
    match engine {
        _ if !args.test => Ok(()),
        Engine::Docker => e2e::run_in_containers(&args.tag),
        Engine::Buildah => trial::run(&args.tag),
    }
}

/// Builds the image with Buildah, from the binary in a tarball of `cargo xtask dist`, and tests it.
pub fn build_and_test_package(tarball: &Path, name: &str, local_bases: bool) -> anyhow::Result<()> {
    ensure!(locate("buildah").is_some(), "a release's image needs the package buildah");
    let stage = package::unpack(tarball, target_directory()?.join("xtask/image-stage"))?;
    let mut options = vec![format!("--build-context=build={}", stage.display())];
    options.extend(bases::RUNTIME.option(Engine::Buildah, local_bases)?);
    build(Engine::Buildah, name, &options)?;
    trial::run(name)
}

fn build(engine: Engine, name: &str, options: &[String]) -> anyhow::Result<()> {
    let mut build = engine.command();
    match engine {
        Engine::Docker => build.arg("build"),
        // The OCI format has no health check.
        Engine::Buildah => build.args(["bud", "--format", "docker"]),
    };
    build.args(["--file", "deploy/Dockerfile", "--tag", name]);
    execute(build.args(options).arg("."))?;
    println!("{} has built the image {name}", engine.program());
    Ok(())
}

impl Engine {
    fn find() -> anyhow::Result<Self> {
        // `docker info` also needs a running engine; the client alone is not enough.
        if is_there(Command::new("docker").arg("info")) {
            return Ok(Self::Docker);
        }
        ensure!(locate("buildah").is_some(), "no Docker engine responds; start one, or install the package buildah");
        Ok(Self::Buildah)
    }

    fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Buildah => "buildah",
        }
    }

    /// A variable that the engine needs, unless the user has set it.
    fn environment(self) -> Option<(&'static str, &'static str)> {
        let (name, value) = match self {
            // Before Docker 23, the default builder has no cache mounts.
            Self::Docker => ("DOCKER_BUILDKIT", "1"),
            // Isolation by chroot needs no container runtime.
            Self::Buildah => ("BUILDAH_ISOLATION", "chroot"),
        };
        env::var_os(name).is_none().then_some((name, value))
    }

    fn command(self) -> Command {
        let mut command = Command::new(self.program());
        command.current_dir(root()).envs(self.environment());
        command
    }
}
