//! `GET /api/definitions`: exports the one virtual host. Each row is produced when the client is ready for it.

use std::iter::once;

use ciqadamq_core::{Destination, ExchangeName, QueueStatus};
use serde_json::{Value, json};

use super::node::{API_VERSION, PRODUCT};
use super::permissions::Table;
use super::reply::{Pieces, Reply, Response};
use super::{Call, users};
use crate::exchanges::{binding_row, exchange_row};
use crate::policies::{OPERATOR_COMPONENT, policy_body};
use crate::queues::{arguments, reserved_name};

/// The name of a list, and its JSON.
type List = (&'static str, Pieces);

/// Completes a row.
type Place = fn(&Call, Value) -> Value;

impl Call {
    pub(super) async fn export(&self) -> Response {
        let all = self.rabbitmq_users().await?;
        let with_vhost: Place = |call, mut row| {
            row["vhost"] = call.profile.vhost.as_str().into();
            row
        };
        let mut lists = self.layout(with_vhost).await;
        lists.push(("users", self.render(all.clone(), |_, user| Some(users::describe(&user)))));
        lists.push(("permissions", self.render(all.clone(), |_, user| Table::Resources.rows(&user))));
        lists.push(("topic_permissions", self.render(all, |_, user| Table::Topics.rows(&user))));
        self.send_document(lists).await
    }

    /// RabbitMQ's export of a single virtual host has no users, and its rows name no `vhost`.
    pub(super) async fn export_vhost(&self) -> Response {
        self.send_document(self.layout(|_, row| row).await).await
    }

    async fn send_document(&self, lists: Vec<List>) -> Response {
        let head = json!({
            "rabbit_version": API_VERSION, "rabbitmq_version": API_VERSION,
            "product_name": PRODUCT, "product_version": self.app.config.version,
            "vhosts": [self.vhost()], "global_parameters": [],
        });
        let mut head = head.to_string();
        // Remove the closing brace, so that the lists can be appended.
        head.pop();
        let mut document: Pieces = Box::new(once(head));
        for (name, rows) in lists {
            document = Box::new(document.chain(once(format!(r#","{name}":"#))).chain(rows));
        }
        Reply::streamed(Box::new(document.chain(once("}".into())))).await
    }

    /// The policies, exchanges, queues and bindings.
    async fn layout(&self, place: Place) -> Vec<List> {
        let policies = self.render(self.app.policies(false), move |call, (name, policy)| {
            let mut row = policy_body(&policy);
            row["name"] = Value::from(&*name);
            Some(place(call, row))
        });
        let parameters = self.render(self.app.policies(true), move |call, (name, policy)| {
            Some(place(call, json!({"component": OPERATOR_COMPONENT, "name": name, "value": policy_body(&policy)})))
        });

        let is_exported = |queue: &QueueStatus| !queue.settings.is_exclusive && reserved_name(&queue.name).is_none();
        let names = self.app.select_queues(|queue| is_exported(&queue).then_some(queue.name)).await;
        let mut destinations = Vec::from_iter(names.iter().map(|name| Destination::Queue(name.as_str().into())));
        let queues = self.render(names, move |call, name| Some(place(call, queue_row(&call.app.queue(&name)?))));

        let exchanges = self.app.exchanges();
        destinations.extend(exchanges.iter().map(|exchange| Destination::Exchange(exchange.name.clone())));
        let exchanges = self.render(exchanges, move |call, exchange| {
            (!exchange.name.is_reserved()).then(|| place(call, exchange_row(&exchange.name, &exchange.settings)))
        });
        let bindings = self.render_bindings(destinations, move |call, destination, binding| {
            (binding.source != ExchangeName::Default).then(|| place(call, binding_row(destination, binding)))
        });
        vec![
            ("parameters", parameters),
            ("policies", policies),
            ("exchanges", exchanges),
            ("queues", queues),
            ("bindings", bindings),
        ]
    }
}

fn queue_row(queue: &QueueStatus) -> Value {
    json!({
        "name": queue.name,
        "durable": queue.settings.is_durable,
        "auto_delete": queue.settings.is_auto_delete,
        "arguments": arguments(&queue.declaration()),
    })
}
