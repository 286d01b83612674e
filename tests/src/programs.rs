//! External clients and servers. A test fails if its program is missing.
//!
//! `cargo xtask test` skips such tests, using the list in `xtask/src/requirements.rs`. It gives a test only the programs
//! in that list, through `PATH` and the tools' variables, so no helper may look anywhere else.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Looks for a program on `PATH`.
pub fn locate(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .map(|dir| dir.join(format!("{program}{}", env::consts::EXE_SUFFIX)))
        .find(|path| path.is_file())
}

/// A command that runs an installed program.
///
/// # Panics
/// If the program is not installed.
#[track_caller]
pub fn find(program: &str) -> Command {
    let Some(path) = locate(program) else {
        panic!("this test needs `{program}` on PATH; declare it in xtask/src/requirements.rs");
    };
    Command::new(path)
}

/// Returns `is_available`, for a test that covers less without this requirement.
///
/// # Panics
/// If the requirement is missing although `CIQADAMQ_REQUIRE_CLIENTS=1`, because CI must cover everything.
#[track_caller]
pub fn optional(requirement: &str, is_available: bool) -> bool {
    let is_required = env::var("CIQADAMQ_REQUIRE_CLIENTS").is_ok_and(|value| value == "1");
    assert!(
        is_available || !is_required,
        "this test covers less without {requirement}; add it to OPTIONAL in xtask/src/requirements.rs"
    );
    is_available
}

/// Python with paho-mqtt: `CIQADAMQ_PYTHON`, or else `python3`.
pub fn paho() -> Command {
    env::var_os("CIQADAMQ_PYTHON").map_or_else(|| find("python3"), Command::new)
}

/// Node.js with MQTT.js from `CIQADAMQ_NODE_MODULES`, or else from its default module directories.
pub fn mqtt_js() -> Command {
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_NODE_MODULES").unwrap_or_default());
    node
}

/// The `node_modules` directory in `CIQADAMQ_CLIENT_MODULES`, which has `ciqadamq-client` and MQTT.js.
pub fn client_modules() -> PathBuf {
    env::var_os("CIQADAMQ_CLIENT_MODULES").expect("`cargo xtask test` sets CIQADAMQ_CLIENT_MODULES").into()
}

/// Node.js with the [`client_modules`].
pub fn client_js() -> Command {
    let mut node = find("node");
    node.env("NODE_PATH", client_modules());
    node
}

/// Node.js with oidc-provider from `CIQADAMQ_OIDC_MODULES`, or else from its default module directories.
pub fn oidc_provider() -> Command {
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_OIDC_MODULES").unwrap_or_default());
    node
}

/// Python with pika and aio-pika: `CIQADAMQ_AMQP_PYTHON`, or else `python3`.
pub fn amqp_python() -> Command {
    env::var_os("CIQADAMQ_AMQP_PYTHON").map_or_else(|| find("python3"), Command::new)
}

/// Node.js with amqplib from `CIQADAMQ_AMQP_MODULES`, or else from its default module directories.
pub fn amqplib() -> Command {
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_AMQP_MODULES").unwrap_or_default());
    node
}

/// Python with FastStream, Celery and Dramatiq: `CIQADAMQ_FRAMEWORK_PYTHON`, or else `python3`.
pub fn framework_python() -> Command {
    let mut python = env::var_os("CIQADAMQ_FRAMEWORK_PYTHON").map_or_else(|| find("python3"), Command::new);
    // Celery's worker imports its program, which would leave a cache in the source tree.
    python.env("PYTHONDONTWRITEBYTECODE", "1");
    python
}

/// Python with the packages of `examples/chat-http`: `CIQADAMQ_CHAT_PYTHON`, or else `python3`.
pub fn chat_python() -> Command {
    let mut python = env::var_os("CIQADAMQ_CHAT_PYTHON").map_or_else(|| find("python3"), Command::new);
    python.env("PYTHONDONTWRITEBYTECODE", "1");
    python
}

/// gunicorn, in the Python of `CIQADAMQ_GUNICORN_PYTHON`, or else in `python3`.
pub fn gunicorn() -> Command {
    let mut python = env::var_os("CIQADAMQ_GUNICORN_PYTHON").map_or_else(|| find("python3"), Command::new);
    python.env("PYTHONDONTWRITEBYTECODE", "1").args(["-m", "gunicorn"]);
    python
}

/// Node.js with Express from `CIQADAMQ_EXPRESS_MODULES`, or else from its default module directories.
pub fn express() -> Command {
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_EXPRESS_MODULES").unwrap_or_default());
    node
}

/// `CIQADAMQ_PHP_FPM`, or else `php-fpm`.
pub fn php_fpm() -> Command {
    env::var_os("CIQADAMQ_PHP_FPM").map_or_else(|| find("php-fpm"), Command::new)
}

/// Node.js with NestJS from `CIQADAMQ_NEST_MODULES`, or else from its default module directories.
pub fn nest() -> Command {
    let mut node = find("node");
    node.env("NODE_PATH", env::var_os("CIQADAMQ_NEST_MODULES").unwrap_or_default());
    node
}

/// OpenBao: `CIQADAMQ_BAO`, or else `bao`.
pub fn openbao() -> Command {
    env::var_os("CIQADAMQ_BAO").map_or_else(|| find("bao"), Command::new)
}

/// HashiCorp Vault: `CIQADAMQ_VAULT`, or else `vault`.
pub fn hashicorp_vault() -> Command {
    env::var_os("CIQADAMQ_VAULT").map_or_else(|| find("vault"), Command::new)
}

/// `CIQADAMQ_KUBERNETES`: a directory with `kubectl`, `etcd` and the servers of the control plane. `PATH` is searched too.
pub fn kubernetes_dir() -> Option<PathBuf> {
    env::var_os("CIQADAMQ_KUBERNETES").map(PathBuf::from)
}

/// `CIQADAMQ_HELM`, or else `helm`.
pub fn helm() -> Command {
    env::var_os("CIQADAMQ_HELM").map_or_else(|| find("helm"), Command::new)
}

/// `CIQADAMQ_COMPOSE`, or else `docker-compose`.
pub fn compose() -> Command {
    env::var_os("CIQADAMQ_COMPOSE").map_or_else(|| find("docker-compose"), Command::new)
}

/// `CIQADAMQ_MOSQUITTO_PASSWD`, or else `mosquitto_passwd`.
pub fn mosquitto_passwd() -> Command {
    env::var_os("CIQADAMQ_MOSQUITTO_PASSWD").map_or_else(|| find("mosquitto_passwd"), Command::new)
}

/// Python with confluent-kafka: `CIQADAMQ_KAFKA_PYTHON`, or else `python3`.
pub fn kafka_python() -> Command {
    env::var_os("CIQADAMQ_KAFKA_PYTHON").map_or_else(|| find("python3"), Command::new)
}

/// Python with openapi-python-client: `CIQADAMQ_GENERATOR_PYTHON`, or else `python3`.
pub fn generator_python() -> Command {
    env::var_os("CIQADAMQ_GENERATOR_PYTHON").map_or_else(|| find("python3"), Command::new)
}

/// Python with OpenAPI Generator: `CIQADAMQ_OPENAPI_GENERATOR_PYTHON`, or else `python3`.
pub fn openapi_generator_python() -> Command {
    env::var_os("CIQADAMQ_OPENAPI_GENERATOR_PYTHON").map_or_else(|| find("python3"), Command::new)
}

/// A script that comes with the tests.
pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name)
}

/// Runs a program that must succeed, and returns its output.
#[track_caller]
pub fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Copies the examples into a directory. The built client stands in for their `npm install`.
#[cfg(unix)]
pub fn install_examples(dir: &Path) {
    use std::fs;
    use std::os::unix::fs::symlink;

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for part in ["configs", "examples/chat", "examples/chat/web", "examples/chat-http", "examples/chat-http/web"] {
        fs::create_dir_all(dir.join(part)).unwrap();
        for file in fs::read_dir(root.join(part)).unwrap().map(Result::unwrap).filter(|file| file.path().is_file()) {
            fs::copy(file.path(), dir.join(part).join(file.file_name())).unwrap();
        }
    }
    fs::create_dir(dir.join("clients")).unwrap();
    symlink(client_modules().join("ciqadamq-client"), dir.join("clients/js")).unwrap();
}

/// Node.js with a script that drives Chromium.
pub fn with_browser(name: &str) -> Command {
    let mut node = find("node");
    node.arg(script(name))
        .env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default())
        .env("CHROMIUM", find("chromium").get_program());
    node
}

/// Runs an installed program that must succeed. `args` is split at spaces.
pub fn run(program: &str, args: &str) {
    assert!(find(program).args(args.split(' ')).status().unwrap().success(), "{program} {args}");
}

/// A program's standard output, followed by its standard error.
pub fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}
