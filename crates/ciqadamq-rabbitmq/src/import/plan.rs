//! Turns a definitions file into the users and queues to import, and reports those that cannot keep all their rights.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};

use ciqadamq_core::{Pattern, Profile, Username, mqtt_exchange};

use super::report::{Kind, Report};
use super::{Entry, notes};
use crate::definitions::{Document, Rows, Users};
use crate::exchanges::{BindingEntry, ExchangeEntry};
use crate::fields::{self, Fields, Input, InputError};
use crate::password::Password;
use crate::policies::PolicyEntry;
use crate::queues::{Layout, QueueEntry};

/// The options of `ciqadamq import rabbitmq`.
#[derive(Debug, Clone)]
pub struct Options {
    /// Report, and change nothing.
    pub dry_run: bool,
    /// The virtual host whose permissions and queues are imported.
    pub vhost: String,
    /// Users who get every topic if they have no topic row.
    pub unrestricted: BTreeSet<String>,
    /// A regex with one capture group that finds the userid in a read regex.
    pub userid_pattern: Option<String>,
}

/// A checked definitions file.
pub struct Plan {
    pub(super) options: Options,
    /// Sorted by name.
    pub(super) entries: Vec<Entry>,
    pub(super) exchanges: Vec<ExchangeEntry>,
    pub(super) queues: Vec<QueueEntry>,
    pub(super) bindings: Vec<BindingEntry>,
    pub(super) policies: Vec<PolicyEntry>,
    pub(super) report: Report,
    /// RabbitMQ 3 has exported the file.
    pub(super) is_version_3: bool,
}

impl Plan {
    /// Checks the whole file and the options. It does not contact a node.
    pub fn read(file: &[u8], options: Options) -> Result<Self, InputError> {
        let text = fields::decode(file)?;
        let document = Document::parse(&text)?;
        if document.rows("users").next().is_none() {
            return Err(InputError("users: there are none; export the whole broker, not a single vhost".into()));
        }
        let vhosts = notes::vhosts(&document)?;
        if !vhosts.is_empty() && !vhosts.contains(options.vhost.as_str()) {
            return Err(InputError(format!(
                "there is no vhost {:?}; choose one of {vhosts:?} with --vhost",
                options.vhost
            )));
        }
        let vhost = options.vhost.clone();
        let users = Users::read(&document, &vhost)?;
        if let Some(name) = options.unrestricted.iter().find(|name| !users.contains(name)) {
            return Err(InputError(format!("there is no user {name:?}; check --unrestricted")));
        }
        let mut report = Report::new(&options, notes::on_file(&document, &options.vhost)?);
        let mut layout = Layout::read(&document, &options.vhost, false)?;
        let queues = report.queues.plan(&mut layout);
        report.notes.append(&mut layout.policy_notes);
        report.exchanges.review(&layout);
        let exchanges = layout.exchanges.into_values().collect();
        let mut plan = Self {
            options,
            entries: Vec::with_capacity(document.rows("users").count()),
            exchanges,
            queues,
            bindings: layout.bindings,
            policies: layout.policies,
            report,
            is_version_3: document.is_version_3(),
        };
        let mut valid_regexes = HashSet::new();
        for user in users.iter() {
            let (name, rows) = user?;
            plan.add(name, &rows, &mut valid_regexes)?;
        }
        let warning = plan.report.queues.find_readers(&plan.entries, &plan.queues);
        plan.report.notes.extend(warning);
        let warning = plan.report.exchanges.find_writers(&plan.entries, &plan.exchanges);
        plan.report.notes.extend(warning);
        plan.report.notes.extend(notes::on_backends(&plan.entries, &plan.options.unrestricted));
        Ok(plan)
    }

    fn add<'a>(&mut self, name: &str, rows: &Rows<'a>, valid_regexes: &mut HashSet<Cow<'a, str>>) -> Input<()> {
        let Some((user, password)) = rows.user.clone() else {
            return rows
                .any_permission()
                .map_or(Ok(()), |row| Err(row.error("user", format!("{name:?} is not in `users`"))));
        };
        // RabbitMQ accepted these regexes, so one that fails here must not stop the other users.
        let mut regex = |row: Fields<'a>, key: &str| {
            let text = row.text(key)?;
            if !valid_regexes.contains(&text)
                && let Err(problem) = row.regex(key)
            {
                let reason = format!("has a regex that allows nothing here ({problem})");
                self.report.add(Kind::Narrowed, name, &reason, "Rewrite the regex and import again.");
                return Ok(String::new());
            }
            valid_regexes.insert(text.clone());
            Ok(text.into_owned())
        };
        let mut profile = Profile {
            tags: user.tags()?.unwrap_or_default(),
            limits: user.limits()?.unwrap_or_default(),
            resources: rows.resources.map(|row| row.resources(&mut regex)).transpose()?,
            unrestricted: self.options.unrestricted.contains(name),
            ..Profile::default()
        };
        for row in &rows.topics {
            profile.set_topics(row.topics(&mut regex)?);
        }
        profile.topics.shrink_to_fit();
        if Username::new(name).is_err() {
            let remedy =
                r"Give the client a name of 1 to 128 printable ASCII characters without a space or any of / \ % ? #.";
            self.report.add(Kind::Skipped, name, "has a name that ciqadamq does not allow", remedy);
        } else if name.contains(':') {
            let reason = "has a colon in its name, so RabbitMQ refuses its MQTT logins too";
            self.report.add(Kind::Skipped, name, reason, "Give it another name if it needs MQTT.");
        } else {
            let entry = Entry { name: name.into(), password, profile };
            self.review(&entry, rows);
            self.entries.push(entry);
        }
        Ok(())
    }

    fn review(&mut self, Entry { name, password, profile }: &Entry, rows: &Rows<'_>) {
        let mut add = |kind: Kind, reason: &str, remedy: &str| self.report.add(kind, name, reason, remedy);
        let set_password =
            "Set one with `ciqadamq users set USER --password`. A client certificate alone is not a login.";
        match password {
            Password::Unusable { unusable: reason } => {
                add(Kind::Narrowed, &format!("{reason}, so it cannot log in"), set_password)
            }
            Password::Keep(_) => add(Kind::Notice, "has a withheld hash, so a new user gets no password", set_password),
            Password::Plain { .. } | Password::Hash { .. } => {}
        }
        for vhost in &rows.other_vhosts {
            add(
                Kind::Narrowed,
                &format!("loses its permissions in vhost {vhost:?}"),
                "Import that vhost into another broker with --vhost.",
            );
        }
        if name == "guest" {
            let reason =
                "may log in from loopback only, and clients without credentials do not become guest by default";
            let remedy = "For other hosts, set rabbitmq.loopback_users = []. For clients without credentials, set \
                          auth.anonymous_user. Otherwise delete guest.";
            add(Kind::Narrowed, reason, remedy);
        }
        let Some(resources) = &profile.resources else {
            let reason = "has no permissions in this vhost, so it cannot connect, as in RabbitMQ";
            return add(Kind::Notice, reason, "Set its permissions if it needs MQTT.");
        };
        let opens_exchange =
            |regex: &str| !regex.is_empty() && Pattern::new(regex).is_ok_and(|regex| regex.is_match(mqtt_exchange()));
        match (profile.mqtt_topics().is_some(), self.options.unrestricted.contains(name)) {
            (true, false) => {}
            (true, true) => add(
                Kind::Notice,
                "has a topic row, so --unrestricted has no effect",
                "Change the row to give it more topics.",
            ),
            (false, _) if !opens_exchange(&resources.read) && !opens_exchange(&resources.write) => add(
                Kind::Notice,
                &format!("has no access to {}, so it is probably an AMQP client", mqtt_exchange()),
                "It can use the queues and the other exchanges that its permissions allow.",
            ),
            (false, true) => {
                add(Kind::Notice, "is unrestricted and may use every topic", "Set a topic row to restrict it.")
            }
            (false, false) => add(
                Kind::Narrowed,
                &format!("has no topic row for {}: RabbitMQ allows it every topic, ciqadamq none", mqtt_exchange()),
                "For a backend, import again with --unrestricted USER. For a device, set its topic permissions.",
            ),
        }
    }
}
