//! Assembles a release around small files that stand for the packages.

use serde_json::Value;

use super::*;

#[test]
fn the_downloads_of_a_release_are_complete_and_verifiable() -> anyhow::Result<()> {
    let chart = fs::read_to_string(root().join("deploy/helm/Chart.yaml"))?;
    let version = chart.lines().find_map(|line| line.strip_prefix("version: ")).unwrap();
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    let names = ["-@-x86_64-linux.tar.gz", "-@.cdx.json", "-@.tgz", "_@-1_amd64.deb"];
    let [tarball, sbom, chart, deb] = names.map(|name| format!("ciqadamq{}", name.replace('@', version)));
    let [bundle, npm] = ["min.js", "tgz"].map(|end| format!("ciqadamq-client-{version}.{end}"));
    for name in [&tarball, &deb, &bundle, &npm, "ciqadamq_1.0.0-1_amd64.deb"] {
        fs::write(dir.join(name), name)?;
    }

    assemble(dir, version, "registry.example/broker")?;
    assert_eq!(verified(dir, version)?, [&tarball, &sbom, &chart, &bundle, &npm, &deb, CHECKSUMS]);
    let checked = output(Command::new("sha256sum").args(["--check", CHECKSUMS]).current_dir(dir))?;
    assert_eq!(checked.lines().count(), 6);

    let mut helm = Command::new(tools::HELM.provide()?);
    let manifests = output(helm.args(["template", "--set=existingSecret=tokens"]).arg(dir.join(chart)))?;
    assert!(manifests.contains(&format!(r#"image: "registry.example/broker:{version}""#)));

    let sbom: Value = serde_json::from_slice(&fs::read(dir.join(sbom))?)?;
    let components = sbom["components"].as_array().unwrap();
    let lists = |name: &str| components.iter().any(|component| component["name"] == name);
    assert_eq!(["rmqtt", "rdkafka-sys", "openssl-src"].map(lists), [true; 3]);
    assert_eq!(["xtask", "reduct-rs", "windows-sys"].map(lists), [false; 3]);

    fs::write(dir.join(deb), "changed")?;
    assert!(verified(dir, version).is_err());
    Ok(())
}

#[test]
fn a_release_without_its_debian_package_is_refused() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    for name in ["ciqadamq-1.2.3-x86_64-linux.tar.gz", "ciqadamq_1.2.30-1_amd64.deb"] {
        fs::write(dir.path().join(name), "")?;
    }
    let error = assemble(dir.path(), "1.2.3", "registry.example/broker").unwrap_err();
    assert!(error.to_string().contains("has no .deb of 1.2.3"), "{error}");
    Ok(())
}

#[test]
fn a_release_without_its_npm_package_is_refused() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    for name in ["ciqadamq-1.2.3-x86_64-linux.tar.gz", "ciqadamq_1.2.3-1_amd64.deb", "ciqadamq-client-1.2.30.tgz"] {
        fs::write(dir.path().join(name), "")?;
    }
    let error = assemble(dir.path(), "1.2.3", "registry.example/broker").unwrap_err();
    assert!(error.to_string().contains("has no ciqadamq-client-1.2.3.tgz"), "{error}");
    Ok(())
}
