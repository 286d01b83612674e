//! Declares the programs and privileges that tests need besides those of a build.
//!
//! `cargo xtask test` skips a test if the machine lacks one of its requirements. It also gives each test only what this
//! file declares for it, so that a missing declaration fails on a machine that has everything, too.

mod kinds;
mod probes;
mod runner;
mod setup;

use self::kinds::Requirement::{self, NodeTool, Probe, Programs, Tool};
use self::kinds::{BEARSSL, MEMORY_CGROUP, MOUNT, NETWORK_NAMESPACE, NGINX_STREAM, OTHER_USERS, PACKET_FILTER, ZONES};
pub use self::runner::Needs;
pub use self::setup::{Setup, linter};
use crate::tools;

/// Some requirements, and the tests that need all of them, as substrings of their names. A test may be in several rows.
type Row = (&'static [Requirement], &'static [&'static str]);

/// The `cross_node` test that cannot run without HAProxy.
pub const CROSS_NODE_HAPROXY_TEST: &str = "nodes::behind_haproxy_";

/// The ordinary week on one node, on three, and from person to person.
pub const WEEK_TESTS: &str = "week::an_ordinary_week_";

/// The week in which the example backend routes the messages.
pub const EXAMPLE_WEEK_TEST: &str = "week::an_ordinary_week_from_person_to_person_";

/// The tests with a round trip between the nodes, among them one of the load generator.
const ZONE_TESTS: &str = "nodes_in_zones_";

/// The test in which devices on `clients/js` return to a restored cluster.
const RESTORED_APPS_TEST: &str = "await_restore::apps::";

/// The promise run with `examples/chat-http` behind nginx, and devices on `clients/js`.
const HTTP_PROMISE_TEST: &str = "promise::the_http_example_";

/// The promise run with that example and those devices on two cells.
const CELLS_PROMISE_TEST: &str = "promise::cells::";

/// The tests of an HTTP group with gunicorn behind nginx.
const GUNICORN_TESTS: &[&str] =
    &[BACKEND_ADDRESS_TESTS, "servers::bad_texts::", "servers::outages::", "servers::overload::", "servers::pushes::"];

/// The tests in which the name of an HTTP group's backend has other addresses.
const BACKEND_ADDRESS_TESTS: &str = "servers::addresses::";

/// The tests of an HTTP group with PHP-FPM behind nginx.
const PHP_TESTS: &[&str] = &["servers::error_pages::php_", "servers::pushes::php_"];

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

/// The tests that follow the commands of `ciqadamq init` to a chat in a browser.
const INIT_CHAT_TESTS: &str = "init::chat::chromium_";

/// The tests of `examples/chat-http` as its Dockerfile lays it out.
const DEPLOYED_CHAT_TESTS: &str = "init::chat::deployed_example::";

/// The test that runs the code of the manual's recipes.
const RECIPES_TEST: &str = "recipes::documented_recipes_";

/// The long checks that need cgroup v1.
const CGROUP_TESTS: &[&str] = &["in_a_cgroup"];

/// The programs that every test gets. A bare Debian has them once it can build the broker.
const BASIC_PROGRAMS: &str = "
    awk basename bash cat chgrp chmod chown chroot cmp cp cut date dd df diff dirname du echo env expr false find getconf
    getent grep gzip head id install ldd ln ls mkdir mkfifo mktemp mv nice od printf readlink realpath rm rmdir sed seq sh
    sleep sort stat tail tar tee test touch tr true uname uniq wc xargs zgrep
    ar as c++ cargo cc cmake gcc ld make objdump perl rustc rustdoc strip";

/// The tests that cannot run without their requirements. A row is checked in order, so programs come before the tools
/// that would be installed in vain without them.
const REQUIRED: &[Row] = &[
    // Client libraries
    (&[Tool(tools::PAHO)], &["clients::paho_", "libraries::paho_", "workers::paho_", "::documented_examples_"]),
    (
        &[NodeTool(tools::MQTT_JS)],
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
        &[NodeTool(tools::CLIENT_MODULES)],
        &[
            "client_js_",
            "example::chromium_",
            "::documented_examples_",
            "real_provider::mqtt_js_",
            HTTP_PROMISE_TEST,
            CELLS_PROMISE_TEST,
            INIT_CHAT_TESTS,
            DEPLOYED_CHAT_TESTS,
            RECIPES_TEST,
        ],
    ),
    (&[Programs(&["npm"])], &["client_js_passes_its_unit_"]),
    (&[Programs(&["npm"]), NodeTool(tools::WEB_BUILDERS)], &["_from_its_tarball_"]),
    (&[NodeTool(tools::APP_MODULES)], &["_from_its_tarball_runs_an_app_"]),
    (&[Programs(&["mosquitto", "nginx"])], &["client_js_link_passes_its_stories_with_mosquitto_"]),
    (&[Tool(tools::AMQP_PYTHON)], &["pika_serves_", "haproxy::pika_", "libraries::pika_sends_", "workers::pika_"]),
    (&[NodeTool(tools::AMQP_MODULES)], &["amqplib_serves_"]),
    (&[BEARSSL], &["devices::tls::bearssl_", "mosquitto_serves_bearssl_"]),
    // Mosquitto
    (
        &[Programs(&["mosquitto"])],
        &[
            "bridge::mosquitto_",
            "fleets::mosquitto_",
            "acl_file::mosquitto_",
            "devices::tls::mosquitto_",
            "replaced::a_bridged_mosquitto_",
        ],
    ),
    (
        &[Programs(&["mosquitto_sub", "mosquitto_pub"])],
        &[
            "clients::mosquitto_",
            "clients::the_next_lines_of_the_readme_",
            "dollar_levels::mosquitto_",
            "replaced::mosquitto_",
            "fair_groups::a_worker_that_hangs_",
            "flow_control::burst_reaches_",
            "device_cannot_block_a_mosquitto_backend",
        ],
    ),
    (&[Tool(tools::MOSQUITTO_PASSWD)], &["other_brokers::mosquitto_passwd_"]),
    (&[Programs(&["mosquitto_ctrl"])], &["other_brokers::mosquitto_ctrl_"]),
    // Backends and proxies
    (
        &[Tool(tools::CHAT_PYTHON)],
        &[
            HTTP_PROMISE_TEST,
            CELLS_PROMISE_TEST,
            INIT_CHAT_TESTS,
            DEPLOYED_CHAT_TESTS,
            "chat::python::",
            "platforms::chat::",
            RECIPES_TEST,
            RESTORED_APPS_TEST,
        ],
    ),
    (&[Programs(&["nginx"]), Tool(tools::GUNICORN_PYTHON)], GUNICORN_TESTS),
    (&[Programs(&["nginx"]), Tool(tools::PHP_FPM)], PHP_TESTS),
    (&[NodeTool(tools::EXPRESS_MODULES)], &["servers::error_pages::express_"]),
    (&[Programs(&["nginx"])], &[HTTP_PROMISE_TEST]),
    (&[Programs(&["nginx"]), NGINX_STREAM], &["nginx::nginx_"]),
    (
        &[Programs(&["haproxy"])],
        &[
            "haproxy::a_node_",
            "haproxy::clients_",
            "haproxy::haproxy_",
            "haproxy::pika_",
            "proxies::haproxy_",
            "deployment::haproxy_",
            "deployment::update::haproxy_",
            "platforms::chat::compose_",
            CROSS_NODE_HAPROXY_TEST,
        ],
    ),
    // Other servers
    (
        &[Tool(tools::KAFKA_CLIENT)],
        &[
            "official_plugins::kafka::",
            "compatibility::kafka::",
            "upgrade::required_keys::",
            "interface::plugins_and_metrics_of_the_kafka_",
            WEEK_TESTS,
        ],
    ),
    (&[Programs(&["redis-server", "redis-cli"])], &["official_plugins::redis::"]),
    (&[NodeTool(tools::OIDC_MODULES)], &["real_provider::mqtt_js_"]),
    (
        &[Tool(tools::OPENBAO)],
        &["openbao::", "scopes::sources::openbao_", "vault_lockout::openbao_", "headers::openbao_"],
    ),
    (&[Tool(tools::VAULT)], &["hashicorp_vault::", "kubernetes::the_vault_"]),
    // The console and the API's document
    (
        &[Programs(&["chromium"]), NodeTool(tools::BROWSER_MODULES)],
        &["console::chromium_", "example::chromium_", "client_js_in_chromium_", INIT_CHAT_TESTS],
    ),
    (&[NodeTool(tools::CONSOLE_TYPES)], &["console::typescript_", "openapi::generated_typescript_"]),
    (&[Programs(&["java"]), Tool(tools::OPENAPI_GENERATOR)], &["openapi::generated_"]),
    (&[Tool(tools::GENERATOR_PYTHON)], &["a_generated_client_"]),
    (&[Tool(tools::SCHEMATHESIS)], &["console::schemathesis_"]),
    // Deployment and releases
    (&[Tool(tools::KUBERNETES)], &["deploying::kubernetes::", "deploying::helm::", "deploying::platforms::"]),
    (
        &[Tool(tools::HELM)],
        &[
            "deploying::helm::",
            "deploying::platforms::",
            "real_brokers::the_chart_",
            "real_brokers::no_change_of_the_chart_",
            "real_brokers::preset::",
            "real_brokers::restore::",
        ],
    ),
    (
        &[Programs(&["nsenter", "setpriv"]), MOUNT, NETWORK_NAMESPACE, OTHER_USERS, Tool(tools::COMPOSE)],
        &["deploying::platforms::"],
    ),
    (
        &[Programs(&["git", "haproxy", "openssl", "sha256sum"])],
        &["platforms::proxy::", "platforms::secrets::", "platforms::volumes::"],
    ),
    (&[Tool(tools::COMPOSE)], &["init::compose::compose_"]),
    (
        &[
            Programs(&["buildah", "chromium", "curl", "debootstrap", "nsenter", "openssl", "sync"]),
            MOUNT,
            NETWORK_NAMESPACE,
            OTHER_USERS,
            PACKET_FILTER,
            NodeTool(tools::BROWSER_MODULES),
            Tool(tools::COMPOSE),
            Tool(tools::SITE_PROGRAMS),
        ],
        &["deploying::one_server::"],
    ),
    (&[Programs(&["promtool"])], &["alerts::promtool_", "dashboard::promtool_"]),
    (
        &[
            Programs(&["chromium", "git"]),
            Probe(probes::git_clone),
            NodeTool(tools::BROWSER_MODULES),
            Tool(tools::MDBOOK),
        ],
        &["chromium_finds_a_key_in_the_manual"],
    ),
    (
        &[
            Programs(&["dpkg", "dpkg-deb", "dpkg-query", "dpkg-shlibdeps", "git", "node", "npm"]),
            Probe(probes::git_clone),
        ],
        &["both_packages_"],
    ),
    (
        &[Programs(&["git", "sha256sum"]), Probe(probes::git_clone), Tool(tools::HELM), Tool(tools::SYFT)],
        &["the_downloads_of_a_release_"],
    ),
    // Utilities
    (
        &[Programs(&["openssl"])],
        &[
            "amqp::listener::tls_",
            "devices::tls::",
            "dialling::slow_node::",
            "kafka::security::",
            "memory::shared::tls_",
            "nginx::nginx_",
            "tls_files::",
        ],
    ),
    (
        &[Programs(&["curl"])],
        &["clients::the_next_lines_of_the_readme_", "rabbitmq::listener::the_management_api_serves_https"],
    ),
    (&[Programs(&["ss"])], &["deployment::the_listen_backlog_", INIT_CHAT_TESTS]),
    (&[Programs(&["prlimit"])], &["disk_full::a_failed_write_changes_nothing_"]),
    (
        &[Probe(probes::procfs)],
        &[
            "shares::what_is_too_large_for_a_member_leaves_nothing",
            "wills::a_client_that_comes_and_goes_leaves_nothing_",
            "memory::alarm::",
            "memory::crowds::",
            "memory::receivers::",
            "memory::shared::",
            "memory::slow::stalled_",
            "memory::stalled::",
            "overload::pool::",
            "resources::alarm::",
            "resources::start::",
            "ingress::a_node_in_a_memory_alarm",
            WEEK_TESTS,
        ],
    ),
    // Privileges
    (&[OTHER_USERS], &["file_permissions::", "init::compose::"]),
    (&[Programs(&["setpriv"]), OTHER_USERS, MOUNT], &[CONTAINER_TEST, "runner::tests::root_"]),
    (&[MOUNT], &["disk::a_", "both_backends::a_full_disk_", "deployment::update::"]),
    (&[NETWORK_NAMESPACE], &["middleboxes::", "helm::addresses::"]),
    (&[ZONES], &[ZONE_TESTS, "servers::outages::allowed_nodes_"]),
    (&[ZONES, MOUNT], SITE_TESTS),
    (
        &[PACKET_FILTER],
        &[
            "failover::a_node_that_is_cut_off_",
            "clean_sessions::while_a_link_is_down_",
            "forgotten_entry::",
            "middleboxes::",
            "leadership::link_",
            "stale_node::partitioned_",
            "user_changes::partitioned_",
            "membership::nodes_that_were_cut_from_each_other_",
            "resubscribing::a_repeated_subscription_waits_for_the_nodes_",
            "retained::a_partitioned_node_",
            EXAMPLE_WEEK_TEST,
            "quorum::a_partitioned_node_",
            "servers::addresses::nodes_do_not_try_a_dead_",
        ],
    ),
    // A capture needs the same right as a packet filter.
    (&[Programs(&["python3"]), PACKET_FILTER], &["plain_ports::"]),
];

/// The same as [`REQUIRED`], for the long checks only.
const REQUIRED_BY_LONG_CHECKS: &[Row] = &[
    (&[Probe(probes::procfs)], &["listings::page_cost_", "oidc::benchmark::"]),
    (&[Programs(&["openssl"])], &["overload::handshakes::"]),
    (&[Programs(&["python3"])], &["alarm::in_a_cgroup_another_process_", "in_a_cgroup::another_process_"]),
    (&[MEMORY_CGROUP], CGROUP_TESTS),
    (&[Programs(&["nsenter", "setpriv"]), MOUNT, NETWORK_NAMESPACE, OTHER_USERS], &["real_brokers::"]),
];

/// The tests that run without their requirements too, but then cover less.
const OPTIONAL: &[Row] = &[
    (&[PACKET_FILTER], &["nothing_that_was_acknowledged_is_lost_whatever_node_fails"]),
    (
        &[Programs(&["haproxy"])],
        &[
            "nodes::a_session_moves_with_its_queue_",
            "nodes::a_user_made_on_one_node_",
            "nodes::messages_flow_between_a_backend_",
            "take_away::",
        ],
    ),
];

/// The substrings that select the tests of all requirements.
pub fn patterns() -> impl Iterator<Item = &'static str> {
    rows().flat_map(|(_, tests)| tests.iter().copied())
}

fn rows() -> impl Iterator<Item = &'static Row> {
    REQUIRED.iter().chain(REQUIRED_BY_LONG_CHECKS).chain(OPTIONAL)
}
