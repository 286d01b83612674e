//! Changes to exchanges, and the exchanges as administrators and publishers see them.

use async_trait::async_trait;
use ciqadamq_core::{
    Address, Binding, Destination, ExchangeName, ExchangeRequest, ExchangeSettings, ExchangeStatus, Exchanges, Page,
    QueueError,
};
use ciqadamq_session_state::{Author, ExchangeCommand, Identities, Management, Node, Submitter, TopologyChange};

use crate::admin::connections::Connections;
use crate::front::topology::authors::author;
use crate::front::topology::exchange_changes::change;
use crate::front::topology::queue_changes::unavailable;
use crate::replica::Replica;

#[async_trait]
impl Exchanges for Connections {
    fn list_exchanges(&self, after: Option<&str>, limit: usize) -> Page<ExchangeStatus> {
        // The configured name of the MQTT exchange hides any other exchange with that name.
        let is_visible = |name: &ExchangeName| ExchangeName::new(name.as_str()) == *name;
        self.sessions().replica().read(|state| {
            let built_in = ExchangeName::all_built_in().filter(|name| after.is_none_or(|after| name.as_str() > after));
            let declared = state.declared_exchanges(after).filter(is_visible).take(limit.saturating_add(1));
            let mut names: Vec<_> = built_in.filter(is_visible).chain(declared).collect();
            names.sort_by(|one, other| one.as_str().cmp(other.as_str()));
            let has_more = names.len() > limit;
            names.truncate(limit);
            let next = names.last().filter(|_| has_more).map(|last| last.as_str().into());
            Page::new(names.into_iter().filter_map(|name| state.exchange_status(name)).collect(), next)
        })
    }

    fn exchange(&self, name: &ExchangeName) -> Option<ExchangeSettings> {
        name.built_in().or_else(|| self.sessions().replica().read(|state| state.exchange(name)))
    }

    fn bindings_from(&self, source: &ExchangeName) -> Vec<(Destination, Binding)> {
        self.sessions().replica().read(|state| state.bindings_from(source))
    }

    fn bindings_to(&self, destination: &Destination) -> Vec<Binding> {
        self.sessions().replica().read(|state| state.bindings_to(destination))
    }

    fn retain_routing_headers(&self, names: &mut Vec<&str>) {
        self.sessions().replica().read(|state| names.retain(|name| state.is_routing_header(name)));
    }

    fn leads_to_mqtt(&self, address: &Address) -> bool {
        match address.exchange {
            ExchangeName::Default => false,
            ExchangeName::Mqtt => true,
            ExchangeName::Named(_) => self.sessions().replica().read(|state| state.leads_to_mqtt(address)),
        }
    }

    async fn change_exchange(
        &self,
        on_behalf_of: Option<&str>,
        name: &ExchangeName,
        request: ExchangeRequest,
    ) -> Result<(), QueueError> {
        let broker = self.started().map_err(unavailable)?;
        let author = on_behalf_of.map(|username| author(broker, username, false)).transpose().map_err(unavailable)?;
        change_by(broker.replica(), author, name, request).await
    }
}

async fn change_by(
    replica: &Replica,
    author: Option<Author>,
    name: &ExchangeName,
    request: ExchangeRequest,
) -> Result<(), QueueError> {
    let propose = |node: &mut Node, name, request| {
        let mut management =
            Management::new(TopologyChange::Exchange(ExchangeCommand { session: None, name, request }));
        management.author = author;
        node.propose_operation(Submitter::Operator, management.encode(replica.version()), Identities::default())
    };
    change(replica, name, request, propose).await
}
