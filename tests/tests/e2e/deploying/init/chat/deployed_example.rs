//! `examples/chat-http` as its Dockerfile lays it out and starts it, with settings only from the environment.

mod accounts;
mod cells;
mod rotation;

use std::fs;
use std::path::Path;
use std::process::Command;

use ciqadamq_tests::programs::{client_modules, output, with_browser};
use ciqadamq_tests::{eventually, request};

use super::trial::Trial;
use super::{Operator, link_python};

const DOCKERFILE: &str = include_str!("../../../../../../examples/chat-http/Dockerfile");
const TOKEN_FILE: &str = "site/secrets/api-token-backend";
const SECRET_FILE: &str = "site/secrets/webhook-secret-backend";

#[test]
fn chromium_signs_up_chats_and_erases_an_account() {
    let operator = Operator::new();
    let trial = deploy(&operator);
    let mut node = with_browser("accounts/story.js");
    node.args([trial.backend_addr, trial.broker.rest.addr].map(|addr| format!("http://{addr}")))
        .env("API_TOKEN", &trial.broker.rest.token)
        .env("SCREENSHOTS", concat!(env!("CARGO_TARGET_TMPDIR"), "/accounts"));
    assert!(node.status().unwrap().success());
}

#[test]
fn chromium_follows_a_move_to_another_cell() {
    let operator = Operator::new();
    let mut trial = Trial::start(&operator, "--preset chat");
    let (second, _second_node) = trial.start_second_cell();
    install(&operator);
    cells::start_with_cells(&operator, &mut trial, "first");
    let mut node = with_browser("accounts/move.js");
    node.arg(format!("http://{}", trial.backend_addr)).arg(cells::MOVE).current_dir(operator.path(""));
    assert!(node.status().unwrap().success());
    assert_eq!(second.rest.get("/api/v1/users").json()["users"].as_array().unwrap().len(), 1);
}

#[test]
fn the_example_serves_its_page_without_a_checkout_and_creates_no_user() {
    let operator = Operator::new();
    let trial = deploy(&operator);
    assert!(trial.get("/", None).text().contains("Sign up"));
    for file in ["app.js", "list.js", "style.css", "ciqadamq-client.min.js"] {
        assert_eq!(trial.get(&format!("/{file}"), None).status, 200, "{file}");
    }
    for hidden in ["/devices", "/presence?userid=u1", "/app.py", "/..%2Fapp.py", "/%00"] {
        assert_eq!(trial.get(hidden, None).status, 404, "{hidden}");
    }
    assert_eq!(trial.broker.rest.get("/api/v1/users").json()["users"], serde_json::json!([]));
}

#[test]
fn the_health_check_needs_the_database_but_not_the_broker() {
    let operator = Operator::new();
    let mut trial = Trial::start(&operator, "--preset chat");
    install(&operator);
    let mut command = start_command(&operator, &trial);
    // The backend's own address has no API.
    command.env("CIQADAMQ_API_URLS", format!("http://{}", trial.backend_addr));
    trial.start_backend(command);

    let check = DOCKERFILE.lines().find_map(|line| line.strip_prefix("    CMD ")).unwrap();
    let check = check.replace("3000", &trial.backend_addr.port().to_string());
    let is_healthy = || in_image(&operator, &check).output().unwrap().status.success();
    assert!(is_healthy());
    fs::remove_file(operator.path("data/chat.db")).unwrap();
    assert!(!is_healthy());
    assert_eq!(request(trial.backend_addr, "GET", "/health", &[], None).unwrap().status, 503);
}

#[test]
fn the_daily_copy_of_the_database_has_the_accounts_and_replaces_only_older_copies() {
    let operator = Operator::new();
    let mut trial = deploy(&operator);
    let account = accounts::sign_up(&trial, "writer");
    for name in ["daily-2020-01-01.db", "daily-2020-01-02.db", "daily-2020-01-03.db", "mine.db"] {
        operator.write(&format!("backups/{name}"), "");
    }
    let mut command = start_command(&operator, &trial);
    command.env("CHAT_BACKUPS", "backups");
    trial.start_backend(command);
    eventually("the oldest copy is gone", || (!operator.path("backups/daily-2020-01-01.db").exists()).then_some(()));
    let listed = output(&mut operator.shell("ls -A backups"));
    let ["daily-2020-01-02.db", "daily-2020-01-03.db", newest, "mine.db"] = Vec::from_iter(listed.lines())[..] else {
        panic!("{listed}");
    };

    assert_eq!(trial.get("/health/backup", None).status, 200);

    let mut command = start_command(&operator, &trial);
    command.env("CHAT_DATABASE", format!("backups/{newest}")).env("CHAT_BACKUPS", "missing");
    trial.start_backend(command);
    eventually("the failure is reported", || (trial.get("/health/backup", None).status == 503).then_some(()));
    assert_eq!(trial.get("/account", Some(&accounts::basic(&account))).json()["name"], "writer");
}

fn deploy(operator: &Operator) -> Trial<'_> {
    deploy_with_limits(operator, &[])
}

/// Lowers constants of `accounts.py`, because each attempt takes the time of a password's hash.
fn deploy_with_limits<'a>(operator: &'a Operator, limits: &[(&str, usize)]) -> Trial<'a> {
    let short_overlap = |file: String| file.replace("[api]\n", "[api]\ntoken_overlap_secs = 2\n");
    let mut trial = Trial::start_edited(operator, "--preset chat", short_overlap);
    install(operator);
    for (name, value) in limits {
        operator.write("app/accounts.py", &format!("{}{name} = {value}\n", operator.read("app/accounts.py")));
    }
    trial.start_backend(start_command(operator, &trial));
    trial
}

/// The arguments of each such instruction in the Dockerfile's last stage.
fn instructions(name: &str) -> impl Iterator<Item = &str> {
    let (_, stage) = DOCKERFILE.rsplit_once("\nFROM ").unwrap();
    stage.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix(' '))
}

/// The operator's directory stands in for the image's root, and the built client for the first stage.
fn install(operator: &Operator) {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for copy in instructions("COPY") {
        let (source, target) = copy.rsplit_once(' ').unwrap();
        let source = source.replace("--from=client /client", "\"$CLIENT\"");
        let script = format!(
            "mkdir -p \"$TO\"; if [ -d {source} ]; then cp -R {source}/. \"$TO\"; else cp {source} \"$TO\"; fi"
        );
        let mut shell = Command::new("bash");
        shell.args(["-ec", &script]).current_dir(&checkout);
        output(
            shell.env("TO", operator.path("app").join(target)).env("CLIENT", client_modules().join("ciqadamq-client")),
        );
    }
    fs::create_dir(operator.path("data")).unwrap();
    link_python(operator);
}

fn start_command(operator: &Operator, trial: &Trial<'_>) -> Command {
    let words = instructions("CMD").next().unwrap().replace("0.0.0.0:3000", &trial.backend_addr.to_string());
    let mut command = in_image(operator, &words);
    for name in ["API_URLS", "WS_URLS", "BACKEND_URL"] {
        command.env(format!("CIQADAMQ_{name}"), operator.variable(name));
    }
    command.env("CIQADAMQ_API_TOKEN_FILE", TOKEN_FILE).env("CIQADAMQ_WEBHOOK_SECRET_FILE", SECRET_FILE);
    command
}

/// Runs a command of the Dockerfile, which is a list in JSON, with the image's variables alone.
fn in_image(operator: &Operator, words: &str) -> Command {
    let words: Vec<String> = serde_json::from_str(words).unwrap();
    let mut command = Command::new(operator.path("venv/bin").join(&words[0]));
    command.args(words[1..].iter().map(|word| word.trim_start_matches('/'))).current_dir(operator.path("")).env_clear();
    for (name, value) in instructions("ENV").map(|variable| variable.split_once('=').unwrap()) {
        command.env(name, value.trim_start_matches('/'));
    }
    command
}
