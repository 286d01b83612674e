//! Packages the broker under test, unpacks both packages and runs their binaries. Packages the client too.

use std::process::Command;

use anyhow::{Context as _, ensure};

const CHECKS: &str = r#"
strip -o broker "$BROKER"
"$XTASK" dist --binary broker --fast --out .
mkdir -p usr/local
tar -xzf ciqadamq-*.tar.gz -C usr/local --strip-components=1
dpkg-deb --extract ciqadamq_*.deb .
for prefix in usr usr/local; do
  $prefix/bin/ciqadamq check-config --config $prefix/share/doc/ciqadamq/configs/ciqadamq.toml
  grep -q "^ExecStart=/$prefix/bin/ciqadamq " $prefix/lib/systemd/system/ciqadamq.service
  zgrep -q userid $prefix/share/man/man1/ciqadamq-users-add.1*
  grep -q check-config $prefix/share/bash-completion/completions/ciqadamq
  for part in rdkafka-sys.*librdkafka/LICENSES.txt libz-sys.*zlib/LICENSE openssl-src.*openssl/LICENSE.txt pcre2-sys.*pcre2.h; do
    grep -q "^$part" $prefix/share/doc/ciqadamq/THIRD-PARTY-NOTICES
  done
done
usr/bin/ciqadamq check-config --config etc/ciqadamq/ciqadamq.toml
test "$(stat -c %a etc/ciqadamq/environment)" = 600
dpkg-deb --field ciqadamq_*.deb Depends | grep libc6
dpkg-deb --info ciqadamq_*.deb conffiles | grep /etc/ciqadamq/ciqadamq.toml
dpkg-deb --control ciqadamq_*.deb control
for script in postinst prerm postrm; do test -x control/$script; done
cp -r usr/share/doc/ciqadamq copy
cd copy
export npm_config_prefer_offline=true
eval "$(grep '^npm install ' docs/first-chat.md)"
grep -q 'var ciqadamq=' clients/js/dist/ciqadamq-client.min.js
"#;

const CLIENT_CHECKS: &str = r#"
"$XTASK" dist --client --out .
tar -xzf ciqadamq-client-*.tgz
test "$(LC_ALL=C ls package | xargs)" = "LICENSE-APACHE LICENSE-MIT README.md dist package.json"
cmp ciqadamq-client-*.min.js package/dist/ciqadamq-client.min.js
"#;

#[test]
fn both_packages_hold_a_working_installation() -> anyhow::Result<()> {
    let broker = std::env::var_os("CIQADAMQ_BIN").context("set CIQADAMQ_BIN, or run `cargo xtask test`")?;
    let dir = tempfile::tempdir()?;
    let mut shell = Command::new("sh");
    shell.args(["-euxc", CHECKS]).env("BROKER", broker).env("XTASK", env!("CARGO_BIN_EXE_xtask"));
    ensure!(shell.current_dir(dir.path()).status()?.success(), "the last command above failed");
    Ok(())
}

#[test]
fn client_js_downloads_have_their_licences() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut shell = Command::new("sh");
    shell.args(["-euxc", CLIENT_CHECKS]).env("XTASK", env!("CARGO_BIN_EXE_xtask"));
    ensure!(shell.current_dir(dir.path()).status()?.success(), "the last command above failed");
    Ok(())
}
