//! `cargo xtask release`: turns a tag and the packages of `dist` into a release.

mod downloads;
mod images;
mod notes;
mod tag;

use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use self::tag::Release;
use crate::cargo::{execute, root, target_directory};
use crate::dist;

/// What to release, and where.
#[derive(Debug, clap::Args)]
pub struct Args {
    step: Step,
    /// The Git tag: `v` and the version
    #[arg(long, env = "GITHUB_REF_NAME")]
    tag: String,
    /// The repository, which also names the image
    #[arg(long, env = "GITHUB_REPOSITORY", value_name = "OWNER/NAME")]
    repository: String,
    /// The container registry
    #[arg(long, env = "CIQADAMQ_REGISTRY", value_name = "HOST")]
    registry: String,
    /// The directory with the packages [default: target/dist]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Make the image's base with debootstrap, instead of pulling it
    #[arg(long)]
    local_bases: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Step {
    /// Only compare the tag with the broker's version, the client, the chart and the changelog, as every step does
    Check,
    /// Make the image from this machine's tarball, test it, and save it beside the packages; needs root and Buildah
    Image,
    /// Add the chart, the SBOM and the checksums to the packages
    Assemble,
    /// Push the saved images, and upload the downloads with `gh`
    Publish,
}

/// Checks the tag, and runs one step.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let release = tag::check(root(), &args.tag)?;
    // A workflow passes an unset variable as an empty one.
    ensure!(!args.registry.is_empty(), "the image has no registry; set the repository's variable CIQADAMQ_REGISTRY");
    // Registries refuse upper case.
    let image = format!("{}/{}", args.registry, args.repository).to_lowercase();
    let dir = path::absolute(args.dir.clone().unwrap_or_else(|| root().join("target/dist")))?;
    match args.step {
        Step::Check => {
            println!("{} matches the broker, the client, the chart and the changelog", args.tag);
            Ok(())
        }
        Step::Image => images::prepare(&dir, &release.version, args.local_bases),
        Step::Assemble => downloads::assemble(&dir, &release.version, &image),
        Step::Publish => publish(args, &release, &dir, &image),
    }
}

fn publish(args: &Args, release: &Release, dir: &Path, image: &str) -> anyhow::Result<()> {
    let Release { version, notes } = release;
    let notes = notes::with_links_into(&format!("/{}/blob/{}", args.repository, args.tag), notes);
    let files = downloads::verified(dir, version)?;
    let archives = images::archives(dir, version)?;
    let notes_file = target_directory()?.join("xtask/release-notes.md");
    dist::write(&notes_file, &format!("The container image is `{image}:{version}`.\n\n{notes}\n"))?;
    // The image goes first, because the chart needs it.
    images::push(dir, &archives, &format!("{image}:{version}"))?;
    let mut create = Command::new("gh");
    create.args(["release", "create", &args.tag, "--verify-tag", "--repo", &args.repository, "--title", version]);
    execute(create.arg("--notes-file").arg(notes_file).args(files).current_dir(dir))
}
