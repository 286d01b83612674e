//! The parts of a RabbitMQ installation that an import leaves behind.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ciqadamq_core::{AuthBackends, mqtt_exchange};
use serde_json::Value;

use super::queues::UNLIMITED;
use super::{Entry, Status};
use crate::definitions::Document;
use crate::fields::{Fields, Input};
use crate::plugin::NodeFacts;
use crate::policies::OPERATOR_COMPONENT;
use crate::queues::SESSION_QUEUE;

pub(super) const REPLACE_EXCHANGE: &str = "Declare an exchange of that name with a supported type, and bind it.";

/// If more users than this may read every topic, they are devices with wide permissions.
const BACKENDS_MAX: usize = 10;

/// Gives the setting for the backends. Their permissions make them trusted only over AMQP.
///
/// `named` has the users that the operator has called backends.
pub(super) fn on_backends(users: &[Entry], named: &BTreeSet<String>) -> Option<String> {
    let reads_all = |user: &&Entry| user.profile.resources.is_some() && UNLIMITED.contains(&user.profile.read_regex());
    let mut names: Vec<_> = users.iter().filter(reads_all).map(|user| &user.name).collect();
    let has_devices = names.len() > BACKENDS_MAX;
    if has_devices {
        names.retain(|name| named.contains(*name));
    }
    let line = match names.as_slice() {
        [] if has_devices => r#"["BACKEND"]"#.into(),
        [] => return None,
        names => format!("{names:?}"),
    };
    Some(format!(
        "A backend that reads over MQTT must be trusted, or its queue drops messages as a device's does. Set \
         limits.trusted_users = {line} on all nodes, and reload. Name no device there."
    ))
}

/// The remedy for devices whose permissions reach a backend's queues or exchanges.
pub(super) fn narrow_devices() -> String {
    format!(
        "Narrow the configure, write and read permissions of devices to ^({}|{SESSION_QUEUE}.*)$, or keep the AMQP port out of their reach.",
        mqtt_exchange().replace('.', r"\.")
    )
}

/// The virtual hosts that the file declares or uses.
pub(super) fn vhosts<'a>(document: &Document<'a>) -> Input<BTreeSet<Cow<'a, str>>> {
    let declared = document.rows("vhosts").map(|row| row.text("name"));
    let mut names = BTreeSet::new();
    for name in declared.chain(document.rows("permissions").map(|row| row.text("vhost"))) {
        names.insert(name?);
    }
    Ok(names)
}

/// Returns a note for each part of the file that is not imported. Names are printed with `Debug`, which escapes
/// terminal codes.
pub(crate) fn on_file(document: &Document<'_>, vhost: &str) -> Input<Vec<String>> {
    let rows = |list| document.rows_of(list, vhost);
    let mut notes = Vec::new();
    for other in vhosts(document)?.into_iter().filter(|other| *other != vhost) {
        notes.push(format!("Vhost {other:?} is not imported. Import it into another broker with --vhost."));
    }

    let has_quorum_default = |row: Fields<'_>| {
        [row.get("metadata"), row.json].iter().any(|place| place.get("default_queue_type").is("quorum"))
    };
    if document.rows("vhosts").any(|row| row.get("name").is(vhost) && has_quorum_default(row)) {
        notes.push(format!(
            "The default queue type of vhost {vhost:?} is not imported. Set rabbitmq.default_queue_type = \"quorum\" on all \
             nodes, or a backend that declares a quorum queue without x-queue-type fails."
        ));
    }

    let mut session_sources = BTreeSet::new();
    for binding in rows("bindings") {
        let source = binding.text("source")?;
        let is_of_session = binding.text("destination")?.starts_with(SESSION_QUEUE);
        if is_of_session && source != mqtt_exchange() && session_sources.insert(source.clone()) {
            notes.push(format!(
                "MQTT sessions are bound to exchange {source:?}. If mqtt.exchange names it, set rabbitmq.mqtt_exchange on all nodes, \
                 and import with --mqtt-exchange."
            ));
        }
    }
    let mut sessions = BTreeSet::new();
    for queue in rows("queues") {
        let name = queue.text("name")?;
        if name.starts_with(SESSION_QUEUE) {
            sessions.insert(name.trim_end_matches(['0', '1']).to_owned());
        }
    }
    if !sessions.is_empty() {
        notes.push(format!(
            "Persistent sessions are not imported ({} in the file). Clients must subscribe again; fanout.auto_subscribe can do it for those whose read regex allows +/USERID/#.",
            sessions.len()
        ));
    }

    // Never print a parameter's whole value, because it may hold the credentials of another broker.
    for parameter in rows("parameters").filter(|row| !row.get("component").is(OPERATOR_COMPONENT)) {
        let (name, component) = (parameter.text("name")?, parameter.text("component")?);
        let mut note = format!("Parameter {name:?} of {component:?} is not imported.");
        let limits = if component == "vhost-limits" { parameter.tree("value")? } else { Value::Null };
        match connections_max(&limits) {
            Some(0) => note += " It closes the vhost to all clients, but here they can connect.",
            Some(max) => note += &format!(" It allows {max} connections; set mqtt.max_connections on each node."),
            None => {}
        }
        notes.push(note);
    }
    for parameter in document.rows("global_parameters") {
        let name = parameter.text("name")?;
        if name.starts_with("mqtt_") {
            notes.push(format!("Global parameter {name:?} is not imported. All listeners serve one vhost."));
        }
    }
    Ok(notes)
}

/// Reads `max-connections` from a map, which Erlang writes as an object or as a list of pairs. A negative value means
/// no limit, and gives `None`.
fn connections_max(limits: &Value) -> Option<u64> {
    match limits {
        Value::Array(pairs) => pairs.iter().find(|pair| pair[0] == "max-connections")?[1].as_u64(),
        _ => limits["max-connections"].as_u64(),
    }
}

pub(super) fn on_settings(node: &Status, vhost: &str) -> Option<String> {
    if !node.compatible {
        return Some("The node has rabbitmq.compatible = false: vhost:user logins fail, and a dot does not separate topic levels.".into());
    }
    (node.default_vhost != vhost).then(|| {
        format!(
            "Clients must log in as vhost:user. If RabbitMQ has mqtt.vhost set, set rabbitmq.default_vhost = {vhost:?}."
        )
    })
}

/// The settings in which a node differs from RabbitMQ 3, with their consequences.
pub(super) fn lacks_for_version_3(node: &NodeFacts) -> Vec<String> {
    let mut lacks = Vec::new();
    if node.quorum_delivery_limit > 0 {
        lacks.push(format!(
            "Set rabbitmq.quorum_delivery_limit = 0 on all nodes, or a quorum queue gives a message up after {} returns.",
            node.quorum_delivery_limit
        ));
    }
    if !node.counts_republished_deaths {
        lacks.push(
            "Set rabbitmq.count_republished_deaths = true on all nodes, or a worker that republishes x-death to count its \
             retries never stops."
                .into(),
        );
    }
    lacks
}

pub(super) fn on_version_3(node: &Status) -> Option<String> {
    let lacks = node.lacks_for_version_3.as_ref().filter(|lacks| !lacks.is_empty())?;
    Some(format!("The file is from RabbitMQ 3. {}", lacks.join(" ")))
}

pub(super) fn on_service(backends: AuthBackends) -> &'static str {
    match backends {
        AuthBackends::Service => {
            "The HTTP authentication service replaces these users' passwords and permissions, so findings about those do \
             not apply. The management API still accepts the imported password of a user with a management tag."
        }
        AuthBackends::ServicePermissions => {
            "The HTTP authentication service replaces these users' permissions, so findings about those do not apply."
        }
        AuthBackends::ServicePasswords => {
            "The HTTP authentication service replaces these users' passwords, so findings about those do not apply. The \
             management API still accepts the imported password of a user with a management tag."
        }
        _ => {
            "Imported users bypass the HTTP authentication service. Unless RabbitMQ's auth_backends.1 is plain `internal`, \
             set auth_http.backends on all nodes, or remove the service's users from the file."
        }
    }
}
