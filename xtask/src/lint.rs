//! `cargo xtask lint`: formatting, layers, the tests' areas, plugins, clippy, the console, the JavaScript client, the
//! test clients, the HTTP example, documentation, features, dependencies, workflows.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::cargo::{KAFKA, cargo, execute, locate, require_kafka, root, target_directory};
use crate::phases::Phases;
use crate::tools::Tool;
use crate::{
    areas, chat, client, deny, features, fmt, layers, perf, plugins, requirements, rustdoc, simulate, tools, versions,
    wire_forms,
};

const CLIENTS: &str = "tests/clients";
const HTTP_EXAMPLE: &str = "examples/chat-http";

type Check = fn() -> anyhow::Result<()>;

/// Each check with its name.
pub const CHECKS: [(&str, Check); 18] = [
    ("formatting", fmt::check_rust),
    ("Markdown", fmt::check_markdown),
    ("layers", layers::check),
    ("areas of the tests", areas::check),
    ("plugins", plugins::check),
    ("versions", versions::check),
    ("wire forms", wire_forms::check),
    ("clippy", clippy),
    ("clippy without Kafka", features::lint_broker),
    ("clippy on the simulation", simulate::lint),
    ("console", console),
    ("JavaScript client", javascript_client),
    ("test clients", test_clients),
    ("HTTP example", http_example),
    ("documentation", rustdoc::check),
    ("features", features::check),
    ("cargo-deny", deny::offline_checks),
    ("workflows", workflows),
];

/// Installs the programs of the checks, for a caller that then runs those at the lowest priority beside the tests.
///
/// A download at that priority can get so little CPU time that the server gives up on it. An installation would also
/// change the Python packages that running tests use.
pub fn install_tools() {
    let linters = [
        &tools::MDFORMAT,
        &tools::CONSOLE_LINTERS,
        &tools::PYTHON_LINTERS,
        &tools::CARGO_DENY,
        &tools::WORKFLOW_LINTERS,
    ];
    // A failure is left to the check that needs the program. That check tries again, and then fails or is skipped.
    linters.into_iter().for_each(|tool| drop(tool.provide()));
    drop(chat::install());
}

/// Runs every check, even after one has failed, and reports at the end.
pub fn run() -> anyhow::Result<()> {
    require_kafka()?;
    let phases = Phases::start("lint")?;
    for (name, check) in CHECKS {
        phases.run(name, check);
    }
    phases.finish()?;
    eprintln!("lint: all passed");
    Ok(())
}

fn clippy() -> anyhow::Result<()> {
    let mut workspace = cargo(&["clippy", "--workspace", "--all-targets", "--locked"])?;
    execute(workspace.arg(KAFKA).args(["--", "-D", "warnings"]))?;
    let mut own = cargo(&["clippy", "--all-targets", "--locked"])?;
    execute(own.args(perf::package()?).args(["--", "-D", "warnings"]))
}

/// The lints and formatting of the manual's test, the console, the API reference page and the chat examples' pages,
/// and the types of all but the first two.
///
/// A test checks the console's types, because they come from the OpenAPI document of a running broker.
fn console() -> anyhow::Result<()> {
    if locate("npm").is_none() {
        eprintln!("console: skipped: npm is not installed");
        return Ok(());
    }
    let bin = tools::CONSOLE_LINTERS.provide()?;
    let style = |source: &Path| {
        execute(Command::new(bin.join("biome")).args(["ci", "--error-on-warnings"]).current_dir(source))
    };
    let check = |source: &Path| execute(Command::new(bin.join("tsc")).current_dir(source)).and(style(source));
    let rest = root().join("crates/ciqadamq-rest");
    style(&root().join("tests/clients/manual"))?;
    style(&rest.join("console")).and(check(&rest.join("src/docs"))).and(check(&chat::install()?))?;
    check(&root().join(HTTP_EXAMPLE))
}

/// The lints, formatting and types of `clients/js`, and the lints and formatting of its end-to-end tests.
fn javascript_client() -> anyhow::Result<()> {
    if locate("npm").is_none() {
        eprintln!("JavaScript client: skipped: npm is not installed");
        return Ok(());
    }
    let mut biome = linter(&format!("{CLIENTS}/device"), &tools::CONSOLE_LINTERS.provide()?, "biome");
    client::lint().and(execute(biome.args(["ci", "--error-on-warnings"])))
}

/// The lints and formatting of the programs in `tests/clients`, and the types of those for AMQP and for web servers.
fn test_clients() -> anyhow::Result<()> {
    if locate("npm").is_none() || locate("python3").is_none() {
        eprintln!("test clients: skipped: npm or python3 is not installed");
        return Ok(());
    }
    client_style("amqp")?;
    client_style("frameworks")?;
    client_style("work")?;
    client_style("servers")?;
    script_style(&format!("{CLIENTS}/ledger"))?;
    script_style(&format!("{CLIENTS}/accounts"))?;
    script_style(&format!("{CLIENTS}/site"))?;
    client_types("amqp", &tools::AMQP_PYTHON, &tools::AMQP_MODULES)?;
    client_types("servers", &tools::GUNICORN_PYTHON, &tools::EXPRESS_MODULES)
}

/// The types of the programs in `tests/clients/frameworks`. It installs the frameworks, so [`run`] leaves it out.
pub fn framework_types() -> anyhow::Result<()> {
    client_types("frameworks", &tools::FRAMEWORK_PYTHON, &tools::NEST_MODULES)
}

/// The lints, formatting and types of `examples/chat-http`.
fn http_example() -> anyhow::Result<()> {
    if locate("python3").is_none() {
        eprintln!("HTTP example: skipped: python3 is not installed");
        return Ok(());
    }
    python_style(HTTP_EXAMPLE).and(python_types(HTTP_EXAMPLE, &tools::CHAT_PYTHON))
}

fn client_style(name: &str) -> anyhow::Result<()> {
    let dir = format!("{CLIENTS}/{name}");
    python_style(&dir)?;
    script_style(&dir)
}

fn script_style(dir: &str) -> anyhow::Result<()> {
    execute(linter(dir, &tools::CONSOLE_LINTERS.provide()?, "biome").args(["ci", "--error-on-warnings"]))
}

fn client_types(name: &str, python: &Tool, modules: &Tool) -> anyhow::Result<()> {
    let dir = format!("{CLIENTS}/{name}");
    python_types(&dir, python)?;
    let modules = modules.provide()?;
    let mut tsc = linter(&dir, &tools::CONSOLE_LINTERS.provide()?, "tsc");
    execute(tsc.arg("--baseUrl").arg(&modules).arg("--typeRoots").arg(modules.join("@types")))
}

fn python_style(dir: &str) -> anyhow::Result<()> {
    let bin = tools::PYTHON_LINTERS.provide()?;
    execute(linter(dir, &bin, "ruff").args(["check", "--no-cache"]))?;
    execute(linter(dir, &bin, "ruff").args(["format", "--check", "--no-cache", "--line-length=120"]))
}

fn python_types(dir: &str, python: &Tool) -> anyhow::Result<()> {
    let mut mypy = linter(dir, &tools::PYTHON_LINTERS.provide()?, "mypy");
    mypy.arg("--python-executable").arg(python.provide()?);
    execute(mypy.arg("--cache-dir").arg(target_directory()?.join("tmp/mypy").join(dir)).args(["--strict", "."]))
}

/// A program of `bin` that runs in this directory of the repository.
fn linter(dir: &str, bin: &Path, program: &str) -> Command {
    let mut command = Command::new(bin.join(program));
    command.current_dir(root().join(dir));
    command
}

/// The hosted workflows with their shell commands, and the scripts of CI, of the Debian package and of the Compose sites.
fn workflows() -> anyhow::Result<()> {
    let Some(bin) = requirements::linter(&tools::WORKFLOW_LINTERS)? else { return Ok(()) };
    let shellcheck = bin.join("shellcheck");
    let mut actionlint = Command::new(bin.join("actionlint"));
    actionlint.arg("-shellcheck").arg(&shellcheck).current_dir(root());
    // actionlint finds the files by itself only in a Git checkout.
    for workflow in fs::read_dir(root().join(".github/workflows"))? {
        actionlint.arg(workflow?.path());
    }
    let scripts = [".ci/run", ".ci/install", "deploy/debian/postinst", "deploy/debian/prerm", "deploy/debian/postrm"];
    let of_site = ["volumes.sh", "haproxy/renew", "site/move.sh", "site/restore.sh", "site/config/backup/daily.sh"];
    let of_site = of_site.map(|path| format!("deploy/{path}"));
    execute(&mut actionlint).and(execute(Command::new(shellcheck).args(scripts).args(of_site).current_dir(root())))
}
