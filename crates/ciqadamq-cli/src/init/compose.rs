//! `ciqadamq init --compose`: writes a site for one server, whose services run under Docker Compose.
//!
//! The files are those of `deploy/site`, with the site's host name. The command runs in the broker's image, so it knows
//! neither the directory's path on the server nor a certificate, which the site gets at its first start.

mod directory;
mod templates;

use anyhow::{bail, ensure};
use ciqadamq_config::preset::BACKEND;
use ciqadamq_config::{Config, capacity, show_large_size};
use ciqadamq_core::SecretName;
use ciqadamq_secrets::SecretId;
use toml_edit::DocumentMut;

use self::directory::{Entry, Owner};
use super::configuration::{self, Section};
use super::files::absolute;
use super::host::Host;
use super::secrets::{random_token, random_webhook_secret};
use super::size::{Shares, Size};
use super::{InitArgs, check, parse};

/// The other services get the second half of the memory. The backups and the backend get two thirds of the disk.
const BROKER_SHARES: Shares = Shares { memory: 2, disk: 3 };

/// Docker would create a missing directory for root, so that its service could not write there.
const EMPTY_DIRECTORIES: [&str; 6] = [
    "backups/backend",
    "data/alertmanager",
    "data/backend",
    "data/broker",
    "data/caddy/certificates",
    "data/prometheus",
];

/// The services that have an API token. The broker's configuration declares each under the same name.
const TOKEN_HOLDERS: [&str; 3] = [BACKEND, "backup", "prometheus"];

pub(super) fn create(args: &InitArgs) -> anyhow::Result<String> {
    let host = public_name(&args.node)?;
    let dir = absolute(&args.dir)?;
    let size = Size::with_preset(args, &dir, BROKER_SHARES)?;
    let owner = Owner::of_services();

    let mut document: DocumentMut = templates::broker(host).parse()?;
    configuration::add_options(&mut Section(document.as_table_mut()), args);
    let config = parse(&with_sizes(document.clone(), &size))?;
    check(&config, args)?;

    let mut entries = templates::others(host);
    entries.push(Entry::file(templates::BROKER_PATH, document.to_string()));
    entries.push(Entry::file(".env", variables(&size, owner)));
    entries.extend(secrets());
    entries.extend(EMPTY_DIRECTORIES.map(Entry::directory));
    directory::create(&dir, &entries, owner)?;
    Ok(describe(host, &size, &config))
}

/// A public authority issues no certificate for a local name, and the site's files have no place for an IP address.
fn public_name(nodes: &[Host]) -> anyhow::Result<&str> {
    let [host] = nodes else { bail!("--compose writes a site with one node; name only its host with --node") };
    match host {
        Host::Name(name) if !host.is_loopback() && name.contains('.') => {
            ensure!(!name.contains('_'), "--node: no authority issues a certificate for a name with an underscore");
            Ok(name)
        }
        _ => bail!("--node: the site's certificate needs a name in the public DNS, such as chat.example.com"),
    }
}

/// Adds the sizes that the broker gets from `.env`.
fn with_sizes(mut document: DocumentMut, size: &Size) -> String {
    let mut root = Section(document.as_table_mut());
    root.section("preset").set("memory", show_large_size(size.memory));
    root.section("preset").set("disk", show_large_size(size.disk));
    document.to_string()
}

fn variables(size: &Size, owner: Owner) -> String {
    let (memory, disk) = (size.memory >> 20, size.disk >> 20);
    format!(
        "# After an edit, run `docker compose up -d`.\n\n\
         BROKER_IMAGE=ciqadamq\n\
         # Your backend. It listens on port 3000; compose.yaml has its variables and its directories.\n\
         BACKEND_IMAGE=chat-backend\n\n\
         # The broker's memory and disk space, from which its limits follow. Leave room for the other services, and twice\n\
         # the disk space for the backups.\n\
         PRESET_MEMORY={memory}MB\n\
         PRESET_DISK={disk}MB\n\n\
         # All services run as the owner of the site's files.\n\
         SITE_USER={owner}\n"
    )
}

/// Each service mounts only the directory with its own secrets. The broker reads them through links, so one file
/// changes a secret for both.
fn secrets() -> Vec<Entry> {
    let own =
        |name: SecretName| Entry::file(&format!("secrets/{}", SecretId::from(name).short()), line(random_token()));
    let shared = |id: SecretId, path: String, value: String| {
        [Entry::file(&format!("secrets/{path}"), line(value)), Entry::link(&format!("secrets/{}", id.short()), path)]
    };
    let mut entries = Vec::from(SecretName::ALL.map(own));
    for service in TOKEN_HOLDERS {
        entries.extend(shared(SecretId::Token(service.into()), format!("{service}/api-token"), random_token()));
    }
    entries.extend(shared(
        SecretId::Webhook(BACKEND.into()),
        format!("{BACKEND}/webhook-secret"),
        random_webhook_secret(),
    ));
    entries
}

fn line(value: String) -> String {
    value + "\n"
}

/// Only a command is indented by four spaces.
fn describe(host: &str, size: &Size, config: &Config) -> String {
    let mut summary = vec![
        format!("Wrote a site for {host}"),
        format!("backend: https://{host}"),
        format!("broker: mqtts://{host}:8883 and wss://{host}:8084"),
        "console: http://127.0.0.1:8090 on the server, with the token in secrets/api-token".into(),
        format!("the broker has {}MB of memory, and {}MB of disk", size.memory >> 20, size.disk >> 20),
    ];
    summary.extend(capacity::describe(config));
    summary.push(capacity::describe_users(config));
    [
        summary.join("\n"),
        format!("Point {host} to this server's IPv4 address, and open the ports 80, 443, 8084 and 8883."),
        "Name the two images in .env, and the destination of your alerts in config/alertmanager/alertmanager.yml."
            .into(),
        "Start the site in its directory, and list its problems:\n    docker compose up -d --wait\n    \
         docker compose exec broker ciqadamq status"
            .into(),
    ]
    .join("\n\n")
}
