//! The manual's Compose file. Namespaces stand in for its two containers, and this thread is in that of `app`.

use std::os::unix::fs::chown;
use std::time::Duration;

use ciqadamq_tests::{Server, Zones, eventually, programs};

use super::*;

const IMAGE_CONFIG: &str = include_str!("../../../../../deploy/ciqadamq.toml");
/// Gives its arguments the image's user, a volume as their working directory, and no other place to write.
const CONTAINER: &str = "mount --bind hosts /etc/hosts && mount --bind volume volume && cd volume \
    && mount -o remount,bind,ro / && exec setpriv --reuid 10001 --regid 10001 --clear-groups \"$@\"";

/// The value of a key in the Compose file.
fn value(key: &str) -> &'static str {
    recipe("yaml").lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(": ")).unwrap()
}

#[test]
fn an_application_in_another_container_chats_through_the_broker() {
    let zones = Zones::create(1, Duration::ZERO).unwrap();
    let settings = Settings::read(&recipe("yaml").replace("//broker:", &format!("//{}:", Zones::address(1))), ": ");
    let dir = TempDir::new().unwrap();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(dir.path().join("hosts"), format!("{} app\n", Zones::CLIENTS)).unwrap();
    fs::write(dir.path().join("image.toml"), IMAGE_CONFIG).unwrap();
    fs::create_dir(dir.path().join("volume")).unwrap();
    chown(dir.path().join("volume"), Some(10001), Some(10001)).unwrap();
    let in_container = |words: &[&str]| {
        let mut unshare = programs::find("unshare");
        unshare.args(["--mount", "sh", "-c", CONTAINER, "sh"]).arg(program()).args(words).current_dir(&dir);
        unshare.env_clear().env("PATH", env::var("PATH").unwrap());
        unshare.env("CIQADAMQ_CONFIG", dir.path().join("image.toml"));
        unshare.envs(["API_TOKEN", "WEBHOOK_SECRET"].map(|name| (format!("CIQADAMQ_{name}"), &settings.0[name])));
        unshare
    };

    let broker = in_container(&value("command").split(' ').collect::<Vec<_>>());
    let log = dir.path().join("log");
    let _broker = zones.inside(1, || Ok(Server::start(broker, settings.addr("API_URLS"), log))).unwrap();
    let health_check: Vec<&str> = serde_json::from_str(value("test")).unwrap();
    eventually("the container is healthy", || {
        zones.inside(1, || in_container(&health_check[2..]).output()).unwrap().status.success().then_some(())
    });

    let mut backend = Application::down();
    backend.addr = (Zones::CLIENTS, 3000).into();
    backend.listen(None);
    settings.chat(&backend);
}
