//! Makes the Debian package from the tarball's files and `deploy/debian`, with dpkg's own tools.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use super::{Args, copy, write};
use crate::cargo::{execute, output, root};

/// The files that the tarball lacks: the source in `deploy`, the path in the package, and the mode.
const FILES: [(&str, &str, &str); 7] = [
    ("ciqadamq.toml", "etc/ciqadamq/ciqadamq.toml", "644"),
    ("systemd/environment", "etc/ciqadamq/environment", "600"),
    ("debian/copyright", "usr/share/doc/ciqadamq/copyright", "644"),
    ("debian/conffiles", "DEBIAN/conffiles", "644"),
    ("debian/postinst", "DEBIAN/postinst", "755"),
    ("debian/prerm", "DEBIAN/prerm", "755"),
    ("debian/postrm", "DEBIAN/postrm", "755"),
];

/// Moves `tree` in `stage` into a package, and prints the package's path.
pub fn build(stage: &Path, version: &str, out: &Path, args: &Args) -> anyhow::Result<()> {
    let package = stage.join("package");
    arrange(&stage.join("tree"), &package)?;
    // In Debian's ordering, `~` marks a pre-release.
    let version = format!("{}-1", version.replace('-', "~"));
    let architecture = match args.target {
        Some(_) => "arm64".into(),
        None => output(Command::new("dpkg").arg("--print-architecture"))?,
    };
    let control = fs::read_to_string(root().join("deploy/debian/control"))?
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@SIZE_KIB@", &size_kib(&package)?)
        .replace("@LIBRARIES@", &libraries(stage, &architecture, args)?);
    write(&package.join("DEBIAN/control"), &control)?;
    set_modes(&package)?;

    let path = out.join(format!("ciqadamq_{version}_{architecture}.deb"));
    let compression = if args.fast { "-Znone" } else { "-Zxz" };
    output(Command::new("dpkg-deb").args(["--root-owner-group", compression, "--build"]).args([&package, &path]))?;
    println!("{}", path.display());
    Ok(())
}

/// Adapts the files to Debian's paths.
fn arrange(tree: &Path, package: &Path) -> anyhow::Result<()> {
    let unit = tree.join("lib/systemd/system/ciqadamq.service");
    write(&unit, &fs::read_to_string(&unit)?.replace("/usr/local/bin/", "/usr/bin/"))?;
    fs::rename(tree.join("share/zsh/site-functions"), tree.join("share/zsh/vendor-completions"))?;
    execute(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(tree.join("share/man")))?;
    fs::create_dir_all(package)?;
    fs::rename(tree, package.join("usr"))?;
    FILES.iter().try_for_each(|(source, path, _)| copy(&root().join("deploy").join(source), &package.join(path)))
}

/// Makes the modes independent of the umask.
fn set_modes(package: &Path) -> anyhow::Result<()> {
    output(Command::new("chmod").args(["-R", "u+rw,go=rX,a-s"]).arg(package))?;
    for (_, path, mode) in FILES {
        output(Command::new("chmod").arg(mode).arg(package.join(path)))?;
    }
    Ok(())
}

fn size_kib(package: &Path) -> anyhow::Result<String> {
    let line = output(Command::new("du").args(["-sk", "--apparent-size"]).arg(package))?;
    line.split_whitespace().next().map(Into::into).context("du printed no size")
}

/// The packages of the shared libraries that the binary needs.
fn libraries(stage: &Path, architecture: &str, args: &Args) -> anyhow::Result<String> {
    // dpkg-shlibdeps runs only beside this file.
    write(&stage.join("debian/control"), "")?;
    let mut command = Command::new("dpkg-shlibdeps");
    command.env("DEB_HOST_ARCH", architecture).current_dir(stage);
    if args.target.is_some() {
        command.args(["-l/usr/aarch64-linux-gnu/lib", "--ignore-missing-info"]);
    }
    // libc6 depends on libgcc.
    let line = output(command.args(["-O", "-xlibgcc-s1", "package/usr/bin/ciqadamq"]))?;
    line.strip_prefix("shlibs:Depends=").map(Into::into).context("dpkg-shlibdeps found no library")
}
