//! The programs and privileges that some tests need.
//!
//! These tests fail if their requirement is missing. `cargo xtask test` probes each requirement first and tells the
//! test runner to skip the tests that cannot run.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, ensure};

use crate::cargo::{is_there, locate, target_directory};
use crate::tools::{self, Tool};

/// The `cross_node` test that cannot run without HAProxy.
pub const CROSS_NODE_HAPROXY_TEST: &str = "nodes::behind_haproxy_";

/// The ordinary week on one node, on three, and from person to person.
pub const WEEK_TESTS: &str = "week::an_ordinary_week_";

/// The week in which the example backend routes the messages.
pub const EXAMPLE_WEEK_TEST: &str = "week::an_ordinary_week_from_person_to_person_";

/// The tests with a round trip between the nodes, among them one of the load generator.
const ZONE_TESTS: &str = "nodes_in_zones_";

/// The promise run with `examples/chat-http` behind nginx, and devices on `clients/js`.
const RESTORED_APPS_TEST: &str = "await_restore::apps::";
const HTTP_PROMISE_TEST: &str = "promise::the_http_example_";

/// The tests of an HTTP group with gunicorn behind nginx.
const GUNICORN_TESTS: &[&str] =
    &[BACKEND_ADDRESS_TESTS, "servers::bad_texts::", "servers::outages::", "servers::overload::", "servers::pushes::"];

/// The tests in which the name of an HTTP group's backend has other addresses.
const BACKEND_ADDRESS_TESTS: &str = "servers::addresses::";

/// The tests of an HTTP group with PHP-FPM behind nginx.
const PHP_TESTS: &str = "servers::error_pages::php_";

/// The tests on the recommended site, whose nodes have network and mount namespaces.
const SITE_TESTS: &[&str] = &[
    "clustering::dialling::",
    "overload::handshakes::",
    HTTP_PROMISE_TEST,
    BACKEND_ADDRESS_TESTS,
    RESTORED_APPS_TEST,
    CONTAINER_TEST,
];

/// The test in which namespaces stand in for the containers of a test broker and its backend.
const CONTAINER_TEST: &str = "test_broker::container::";

/// The tests that run the sites of `init`, the chart and Compose in namespaces.
const PLATFORM_TESTS: &[&str] = &["deploying::platforms::"];

/// The test that builds the manual and searches it.
const MANUAL_TEST: &str = "chromium_finds_a_key_in_the_manual";

/// The tests that follow the commands of `ciqadamq init` to a chat in a browser.
const INIT_CHAT_TESTS: &str = "init::chat::chromium_";

/// The test that runs the code of the manual's recipes.
const RECIPES_TEST: &str = "recipes::documented_recipes_";

/// The long checks that need cgroup v1.
const CGROUP_TESTS: &[&str] = &["in_a_cgroup"];

/// The variable that exempts cgroup v1 from [`REQUIRE_ALL`], because hosted runners have only v2.
const CGROUP_OPTIONAL: &str = "CIQADAMQ_CGROUP_V1_OPTIONAL";

/// The variable that makes a missing requirement an error.
const REQUIRE_ALL: &str = "CIQADAMQ_REQUIRE_CLIENTS";

/// Each requirement with the tests that need it, as substrings of their names.
const REQUIREMENTS: &[(Requirement, &[&str])] = &[
    (
        Requirement::Tool(tools::PAHO),
        &["clients::paho_", "libraries::paho_", "workers::paho_", "::documented_examples_"],
    ),
    (
        Requirement::Tool(tools::MQTT_JS),
        &[
            "clients::mqtt_js_",
            "libraries::mqtt_js_",
            "slow_links::mqtt_js_",
            "reconnects::mqtt_js_",
            "forbidden::mqtt_js_",
            "workers::mqtt_js_",
            EXAMPLE_WEEK_TEST,
            "nginx::nginx_",
        ],
    ),
    (
        Requirement::Tool(tools::CHAT_PYTHON),
        &[HTTP_PROMISE_TEST, INIT_CHAT_TESTS, "chat::python::", RECIPES_TEST, RESTORED_APPS_TEST],
    ),
    (
        Requirement::Tool(tools::CLIENT_MODULES),
        &["example::chromium_", INIT_CHAT_TESTS, RECIPES_TEST, "::documented_examples_", "real_provider::mqtt_js_"],
    ),
    (Requirement::Tool(tools::OIDC_MODULES), &["real_provider::mqtt_js_"]),
    (
        Requirement::Tool(tools::AMQP_PYTHON),
        &["pika_serves_", "haproxy::pika_", "libraries::pika_sends_", "workers::pika_"],
    ),
    (Requirement::Tool(tools::AMQP_MODULES), &["amqplib_serves_"]),
    (
        Requirement::Tool(tools::KAFKA_CLIENT),
        &[
            "official_plugins::kafka::",
            "compatibility::kafka::",
            "interface::plugins_and_metrics_of_the_kafka_",
            WEEK_TESTS,
        ],
    ),
    (Requirement::Programs(&["openssl"]), &["kafka::security::", "memory::shared::tls_"]),
    (
        Requirement::Tool(tools::OPENBAO),
        &["openbao::", "scopes::sources::openbao_", "vault_lockout::openbao_", "headers::openbao_"],
    ),
    (Requirement::Tool(tools::VAULT), &["hashicorp_vault::", "kubernetes::the_vault_"]),
    (Requirement::Tool(tools::KUBERNETES), &["deploying::kubernetes::", "deploying::helm::"]),
    (
        Requirement::Tool(tools::HELM),
        &["deploying::helm::", "real_brokers::the_chart_", "real_brokers::preset::", "the_downloads_of_a_release_"],
    ),
    (Requirement::Tool(tools::KUBERNETES), PLATFORM_TESTS),
    (Requirement::Tool(tools::HELM), PLATFORM_TESTS),
    (Requirement::Tool(tools::COMPOSE), PLATFORM_TESTS),
    (Requirement::Tool(tools::CHAT_PYTHON), PLATFORM_TESTS),
    (Requirement::Programs(&["haproxy", "ip", "nsenter", "setpriv", "unshare"]), PLATFORM_TESTS),
    (Requirement::Probe(mount), PLATFORM_TESTS),
    (Requirement::Tool(tools::SYFT), &["the_downloads_of_a_release_"]),
    (Requirement::Programs(&["ss"]), &["deployment::the_listen_backlog_", INIT_CHAT_TESTS]),
    (Requirement::Programs(&["redis-server", "redis-cli"]), &["official_plugins::redis::"]),
    (Requirement::Programs(&["curl"]), &["rabbitmq::listener::the_management_api_serves_https"]),
    (Requirement::Tool(tools::MOSQUITTO_PASSWD), &["other_brokers::mosquitto_passwd_"]),
    (Requirement::Programs(&["mosquitto_ctrl"]), &["other_brokers::mosquitto_ctrl_"]),
    (
        Requirement::Programs(&["mosquitto"]),
        &[
            "bridge::mosquitto_",
            "fleets::mosquitto_",
            "acl_file::mosquitto_",
            "devices::tls::mosquitto_",
            "replaced::a_bridged_mosquitto_",
        ],
    ),
    (Requirement::Probe(bearssl), &["devices::tls::bearssl_", "mosquitto_serves_bearssl_"]),
    (
        Requirement::Programs(&["mosquitto_sub", "mosquitto_pub"]),
        &[
            "clients::mosquitto_",
            "dollar_levels::mosquitto_",
            "replaced::mosquitto_",
            "flow_control::burst_reaches_",
            "device_cannot_block_a_mosquitto_backend",
        ],
    ),
    (Requirement::Programs(&["mosquitto_sub", "mosquitto_pub", "curl"]), &["clients::the_next_lines_of_the_readme_"]),
    (
        Requirement::Programs(&["haproxy"]),
        &[
            "haproxy::a_node_",
            "haproxy::clients_",
            "haproxy::haproxy_",
            "haproxy::pika_",
            "proxies::haproxy_",
            "deployment::haproxy_",
            "deployment::update::haproxy_",
            CROSS_NODE_HAPROXY_TEST,
        ],
    ),
    (Requirement::Programs(&["nginx", "openssl"]), &["nginx::nginx_"]),
    (Requirement::Programs(&["promtool"]), &["alerts::promtool_", "dashboard::promtool_"]),
    (
        Requirement::Programs(&["openssl"]),
        &["tls_files::", "dialling::slow_node::", "devices::tls::", "amqp::listener::tls_"],
    ),
    (Requirement::Programs(&["chromium"]), &["console::chromium_", "example::chromium_", INIT_CHAT_TESTS, MANUAL_TEST]),
    (
        Requirement::Tool(tools::BROWSER_MODULES),
        &["console::chromium_", "example::chromium_", INIT_CHAT_TESTS, MANUAL_TEST],
    ),
    (Requirement::Tool(tools::CLIENT_MODULES), &["client_js_", HTTP_PROMISE_TEST]),
    (Requirement::Programs(&["chromium"]), &["client_js_in_chromium_"]),
    (Requirement::Tool(tools::BROWSER_MODULES), &["client_js_in_chromium_"]),
    (Requirement::Tool(tools::WEB_BUILDERS), &["_from_its_tarball_"]),
    (Requirement::Tool(tools::MDBOOK), &[MANUAL_TEST]),
    (Requirement::Programs(&["git"]), &[MANUAL_TEST]),
    (Requirement::Programs(&["git", "sha256sum"]), &["the_downloads_of_a_release_"]),
    (Requirement::Tool(tools::CONSOLE_TYPES), &["console::typescript_", "openapi::generated_typescript_"]),
    (Requirement::Tool(tools::OPENAPI_GENERATOR), &["openapi::generated_"]),
    (Requirement::Programs(&["java"]), &["openapi::generated_"]),
    (Requirement::Tool(tools::GENERATOR_PYTHON), &["a_generated_client_"]),
    (Requirement::Tool(tools::SCHEMATHESIS), &["console::schemathesis_"]),
    (Requirement::Programs(&["dpkg-deb", "dpkg-shlibdeps", "git", "npm"]), &["both_packages_"]),
    (
        Requirement::Programs(&["cc"]),
        &["faulty_node::", "compatibility::queues::", "compatibility::work::", "tls_files::expiry::an_early_"],
    ),
    (
        Requirement::Programs(&["cc"]),
        &["nothing_that_was_acknowledged_is_lost_whatever_node_fails", "overload::bursts::"],
    ),
    (
        Requirement::Programs(&["cc"]),
        &["alarm::the_worker_gets_in_", "alarm::in_the_last_of_", "ingress::a_node_in_a_memory_alarm_leaves_"],
    ),
    (Requirement::Programs(&["cc"]), &["crowds::a_large_node_", "crowds::a_short_memory_", "mid_packet::a_disk_"]),
    (Requirement::Probe(procfs), &[WEEK_TESTS]),
    (Requirement::Programs(&["prlimit"]), &["disk_full::a_failed_write_changes_nothing_"]),
    (
        Requirement::Probe(mount),
        &[
            "disk::a_",
            // A network namespace needs the same right.
            "middleboxes::",
            "helm::addresses::",
            "faults::the_reserve_is_used_to_its_end_",
            "faults::a_checkpoint_that_might_fill_the_disk_is_put_off_until_there_is_less_to_write",
        ],
    ),
    (
        Requirement::Probe(packet_filter),
        &[
            "failover::a_node_that_is_cut_off_",
            "forgotten_entry::",
            // A capture needs the same right.
            "plain_ports::",
            "middleboxes::",
            "leadership::link_",
            "stale_node::partitioned_",
            "user_changes::partitioned_",
            "membership::nodes_that_were_cut_from_each_other_",
            "retained::a_partitioned_node_",
            EXAMPLE_WEEK_TEST,
            "quorum::a_partitioned_node_",
            "servers::addresses::nodes_do_not_try_a_dead_",
        ],
    ),
    (Requirement::Probe(mount), &["deployment::update::"]),
    (Requirement::Programs(&["unshare", "perl"]), &["deployment::update::"]),
    (Requirement::Probe(change_owner), &["file_permissions::"]),
    (Requirement::Programs(&["ip"]), &["middleboxes::", "helm::addresses::"]),
    (Requirement::Programs(&["unshare", "setpriv"]), &[CONTAINER_TEST]),
    (Requirement::Probe(tun_device), SITE_TESTS),
    (Requirement::Probe(mount), SITE_TESTS),
    (Requirement::Programs(&["nginx"]), &[HTTP_PROMISE_TEST, PHP_TESTS]),
    (Requirement::Programs(&["nginx"]), GUNICORN_TESTS),
    (Requirement::Tool(tools::GUNICORN_PYTHON), GUNICORN_TESTS),
    (Requirement::Tool(tools::PHP_FPM), &[PHP_TESTS]),
    (Requirement::Tool(tools::EXPRESS_MODULES), &["servers::error_pages::express_"]),
    (Requirement::Probe(tun_device), &[ZONE_TESTS, "servers::outages::allowed_nodes_"]),
    (Requirement::Programs(&["cc"]), &[ZONE_TESTS]),
    (
        Requirement::Probe(procfs),
        &[
            "shares::what_is_too_large_for_a_member_leaves_nothing",
            "wills::a_client_that_comes_and_goes_leaves_nothing_",
            "memory::alarm::",
            "memory::crowds::",
            "memory::receivers::",
            "memory::shared::",
            "memory::slow::stalled_",
            "memory::stalled::",
            "resources::alarm::",
            "resources::start::",
            "ingress::a_node_in_a_memory_alarm",
        ],
    ),
];

/// The same as [`REQUIREMENTS`], for the long checks only.
const LONG_REQUIREMENTS: &[(Requirement, &[&str])] = &[
    (Requirement::Probe(procfs), &["listings::page_cost_", "oidc::benchmark::"]),
    (Requirement::Programs(&["openssl"]), &["overload::handshakes::"]),
    (Requirement::Probe(memory_cgroup), CGROUP_TESTS),
    (Requirement::Probe(mount), &["real_brokers::"]),
    (Requirement::Programs(&["ip", "unshare", "nsenter", "chroot", "setpriv"]), &["real_brokers::"]),
];

enum Requirement {
    Tool(Tool),
    Programs(&'static [&'static str]),
    Probe(fn() -> anyhow::Result<()>),
}

/// The result of probing all requirements.
#[derive(Debug, Default)]
pub struct Setup {
    /// Environment variables that tell the tests where the tools are.
    pub env: Vec<(&'static str, PathBuf)>,
    missing: Vec<(anyhow::Error, &'static [&'static str])>,
    left_out: Vec<&'static str>,
}

impl Setup {
    /// Installs the tools and probes the rest. With `CIQADAMQ_REQUIRE_CLIENTS=1`, a missing requirement is an error.
    pub fn prepare(long: bool) -> anyhow::Result<Self> {
        Self::prepare_where(long, |_| true)
    }

    /// Like [`Self::prepare`], but only for the tests with these names.
    pub fn prepare_for(long: bool, names: &[&str]) -> anyhow::Result<Self> {
        Self::prepare_where(long, |pattern| names.iter().any(|name| name.contains(pattern)))
    }

    /// Installs and probes nothing, and skips every test that has a requirement.
    pub fn without_requirements() -> Self {
        let tests = REQUIREMENTS.iter().flat_map(|(_, tests)| tests.iter().copied());
        Self { left_out: tests.collect(), ..Self::default() }
    }

    fn prepare_where(long: bool, is_wanted: impl Fn(&str) -> bool) -> anyhow::Result<Self> {
        let mut setup = Self::default();
        for (requirement, tests) in REQUIREMENTS.iter().chain(if long { LONG_REQUIREMENTS } else { &[] }) {
            if !tests.iter().any(|pattern| is_wanted(pattern)) {
                continue;
            }
            let result = match requirement {
                Requirement::Tool(tool) => tool.provide().map(|path| setup.env.push((tool.variable, path))),
                Requirement::Programs(names) => names.iter().try_for_each(|name| program(name).map(drop)),
                Requirement::Probe(probe) => probe(),
            };
            if let Err(reason) = result {
                setup.missing.push((reason, tests));
            }
        }
        if is_set(REQUIRE_ALL) {
            setup.forbid_skips(is_set(CGROUP_OPTIONAL))?;
        }
        Ok(setup)
    }

    fn forbid_skips(&self, is_cgroup_optional: bool) -> anyhow::Result<()> {
        let forbidden = self.missing.iter().filter(|(_, tests)| !(is_cgroup_optional && *tests == CGROUP_TESTS));
        let reasons: Vec<_> = forbidden.map(|(reason, _)| format!("{reason:#}")).collect();
        ensure!(reasons.is_empty(), "{REQUIRE_ALL}=1 forbids skipping tests: {}", reasons.join("; "));
        Ok(())
    }

    /// Substrings of the names of the tests that cannot run.
    pub fn skipped(&self) -> impl Iterator<Item = &'static str> {
        self.missing.iter().flat_map(|(_, tests)| tests.iter()).chain(&self.left_out).copied()
    }

    /// Prints which tests were skipped, and why.
    pub fn report(&self) {
        for (reason, tests) in &self.missing {
            eprintln!("{reason:#}; skipped the tests that match:\n    {}", tests.join("\n    "));
        }
    }
}

/// The substrings that select the tests of all requirements.
pub fn patterns() -> impl Iterator<Item = &'static str> {
    REQUIREMENTS.iter().chain(LONG_REQUIREMENTS).flat_map(|(_, tests)| tests.iter().copied())
}

/// Provides a linter from conda-forge. `None` skips its check on a machine without micromamba, but never in CI.
pub fn linter(tool: &Tool) -> anyhow::Result<Option<PathBuf>> {
    let may_skip = locate("micromamba").is_none() && env::var_os(tool.variable).is_none() && !is_set(REQUIRE_ALL);
    match tool.provide() {
        Err(reason) if may_skip => {
            eprintln!("{reason:#}; skipped that check");
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn is_set(variable: &str) -> bool {
    env::var(variable).is_ok_and(|value| value == "1")
}

fn program(name: &str) -> anyhow::Result<Command> {
    locate(name).map(Command::new).with_context(|| format!("`{name}` is not installed"))
}

/// Tries a mount, because root in a container often lacks the right.
fn mount() -> anyhow::Result<()> {
    let dir = target_directory()?.join("xtask/mount-probe");
    fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    let mounted = is_there(program("mount")?.args(["-t", "tmpfs", "-o", "size=1m", "tmpfs"]).arg(&dir));
    ensure!(mounted, "cannot mount a tmpfs (needs root on Linux)");
    ensure!(is_there(program("umount")?.arg(&dir)), "cannot unmount {}", dir.display());
    Ok(())
}

/// Listing the rules needs the same capability as changing them.
fn packet_filter() -> anyhow::Result<()> {
    let allowed = is_there(program("iptables")?.args(["-w", "10", "-S", "OUTPUT"]));
    ensure!(allowed, "cannot use iptables (needs root on Linux)");
    Ok(())
}

/// Creates the device in a network namespace that ends with the probe.
fn tun_device() -> anyhow::Result<()> {
    let ip = program("ip")?;
    let mut probe = program("unshare")?;
    probe.arg("--net").arg(ip.get_program()).args(["tuntap", "add", "mode", "tun"]);
    ensure!(is_there(&mut probe), "cannot create a tun device in a network namespace (needs root on Linux)");
    Ok(())
}

fn change_owner() -> anyhow::Result<()> {
    let file = target_directory()?.join("owner-probe");
    fs::write(&file, "").with_context(|| file.display().to_string())?;
    let is_allowed = is_there(program("chown")?.arg("10001").arg(&file));
    fs::remove_file(&file).with_context(|| file.display().to_string())?;
    ensure!(is_allowed, "cannot give a file to another user (needs root)");
    Ok(())
}

fn bearssl() -> anyhow::Result<()> {
    let has_header = is_there(program("cc")?.args(["-E", "-include", "bearssl.h", "-x", "c", "/dev/null"]));
    ensure!(has_header, "BearSSL is not installed (Debian's libbearssl-dev)");
    Ok(())
}

/// Requires cgroup v1, because in v2 a cgroup that has processes cannot give its children a memory limit.
fn memory_cgroup() -> anyhow::Result<()> {
    const NEEDS: &str = "cannot create a memory cgroup (needs root and cgroup v1)";
    let groups = fs::read_to_string("/proc/self/cgroup").context(NEEDS)?;
    let (_, own) = groups.lines().find_map(|line| line.split_once(":memory:")).context(NEEDS)?;
    let dir = format!("/sys/fs/cgroup/memory{own}/ciqadamq-probe-{}", std::process::id());
    fs::create_dir(&dir).and_then(|()| fs::remove_dir(&dir)).context(NEEDS)
}

fn procfs() -> anyhow::Result<()> {
    ensure!(Path::new("/proc/self/status").exists(), "cannot read memory usage from /proc (needs Linux)");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hosted_runner_may_lack_cgroup_v1_and_nothing_else() {
        let mut excused = Vec::new();
        for (_, tests) in REQUIREMENTS.iter().chain(LONG_REQUIREMENTS) {
            let setup = Setup { missing: vec![(anyhow::anyhow!("missing"), tests)], ..Setup::default() };
            assert!(setup.forbid_skips(false).is_err());
            if setup.forbid_skips(true).is_ok() {
                excused.extend(setup.skipped());
            }
        }
        assert_eq!(excused, ["in_a_cgroup"]);
    }
}
