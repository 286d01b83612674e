//! The traits through which other plugins use the connections. Each has the methods of version 2.5.

use std::io;

use async_trait::async_trait;
use ciqadamq_core::{
    Address, ApplicationMessage, Binding, DelayedId, DelayedMessage, DelayedQuery, Destination, Diagnosis,
    ExchangeName, ExchangeRequest, ExchangeSettings, ExchangeStatus, Exchanges, FailedLogins, Identity, Inspection,
    OperationError, Operations, Page, PolicyName, Problems, PublishRequest, PublishResult, QueueDetails, QueueError,
    QueuePage, QueuePolicies, QueuePolicy, QueueQuery, QueueReply, QueueRequest, QueueStatus, Queues, RetainedInfo,
    SessionControl, SessionDetails, SessionInfo, SessionOwners, SessionQuery, SharedGroup, Statistics, StoreAccount,
    StoreStatus, Timeline, Trace, TraceBatch, UserPresence,
};
use ciqadamq_session_log::Commits;
use ciqadamq_session_state::{Command, Operation};

use crate::Connections;

/// Implements a trait for [`Connections`] by calling the same methods of the broker.
macro_rules! forward {
    (
        $name:ident
        fn { $($method:ident($($argument:ident: $type:ty),*) -> $result:ty;)* }
        async fn { $($async_method:ident($($async_argument:ident: $async_type:ty),*) -> $async_result:ty;)* }
    ) => {
        #[async_trait]
        impl $name for Connections {
            $(fn $method(&self, $($argument: $type),*) -> $result {
                $name::$method(&*self.broker, $($argument),*)
            })*
            $(async fn $async_method(&self, $($async_argument: $async_type),*) -> $async_result {
                $name::$async_method(&*self.broker, $($async_argument),*).await
            })*
        }
    };
}

forward! {
    SessionControl
    fn {
        operations() -> Option<&dyn Operations>;
    }
    async fn {
        list(query: &SessionQuery) -> Vec<SessionInfo>;
        end(client_id: &str) -> bool;
        disconnect(client_id: &str) -> bool;
        kick(client_id: &str, keep_session: bool) -> Result<bool, OperationError>;
    }
}

forward! {
    SessionOwners
    fn {
        owner(client_id: &str) -> Option<Identity>;
        online_clients(username: &str) -> Vec<String>;
    }
    async fn {
        wait_if_ending(client_id: &str) -> ();
        end_if_revoked(client_id: &str) -> bool;
    }
}

forward! {
    Operations
    fn {
        queues() -> Option<&dyn Queues>;
    }
    async fn {
        diagnose(client_id: &str) -> Diagnosis;
        poll_trace(trace: &Trace) -> Result<TraceBatch, OperationError>;
        statistics() -> Statistics;
        publish(messages: Vec<ApplicationMessage>) -> Result<Vec<bool>, OperationError>;
        publish_requests(requests: Vec<PublishRequest>) -> Result<Vec<PublishResult>, OperationError>;
        list_retained(filter: &str, after: &str, limit: usize) -> Result<Vec<RetainedInfo>, OperationError>;
        read_retained(topic: &str) -> Result<Option<ApplicationMessage>, OperationError>;
        delete_retained(topic: &str) -> Result<bool, OperationError>;
        inspect(client_id: &str) -> Inspection;
        search_sessions(query: &SessionQuery, online: Option<bool>) -> Option<Page<SessionDetails>>;
        search_retained(filter: &str, after: &str, limit: usize) -> Result<Page<RetainedInfo>, OperationError>;
        presence(userids: &[String]) -> Result<Vec<UserPresence>, OperationError>;
        failed_logins(username: &str) -> Result<FailedLogins, OperationError>;
        read_queue(client_id: &str, query: QueueQuery) -> Result<Option<QueuePage>, OperationError>;
        purge_queue(client_id: &str) -> Result<Option<usize>, OperationError>;
        shared_groups(after: Option<&str>, limit: usize) -> Result<Page<SharedGroup>, OperationError>;
        read_group(name: &str, filter: &str, query: QueueQuery) -> Result<Option<QueuePage>, OperationError>;
        purge_group(name: &str, filter: &str) -> Result<Option<usize>, OperationError>;
        group_details(name: &str, filter: &str) -> Result<Option<QueueDetails>, OperationError>;
        named_queue_details(name: &str) -> Result<Option<QueueDetails>, OperationError>;
        read_named_queue(name: &str, query: QueueQuery) -> Result<Option<QueuePage>, OperationError>;
        problems() -> Result<Problems, OperationError>;
        store_status(limit: usize) -> Result<StoreStatus, OperationError>;
        store_account(userid: &str) -> Result<StoreAccount, OperationError>;
        list_delayed(query: &DelayedQuery) -> Result<Page<DelayedMessage>, OperationError>;
        cancel_delayed(id: DelayedId) -> Result<bool, OperationError>;
        timeline(since: i64) -> Result<Timeline, OperationError>;
    }
}

forward! {
    Queues
    fn {
        list_queues(after: &str, limit: usize) -> Page<QueueStatus>;
        queue(name: &str) -> Option<QueueStatus>;
        bindings(name: &str) -> Vec<String>;
        exchanges() -> Option<&dyn Exchanges>;
        policies() -> Option<&dyn QueuePolicies>;
    }
    async fn {
        change_queue(name: &str, request: QueueRequest) -> Result<QueueReply, QueueError>;
        change_queue_for(username: &str, name: &str, request: QueueRequest) -> Result<QueueReply, QueueError>;
    }
}

forward! {
    Exchanges
    fn {
        list_exchanges(after: Option<&str>, limit: usize) -> Page<ExchangeStatus>;
        exchange(name: &ExchangeName) -> Option<ExchangeSettings>;
        bindings_from(source: &ExchangeName) -> Vec<(Destination, Binding)>;
        bindings_to(destination: &Destination) -> Vec<Binding>;
        retain_routing_headers(names: &mut Vec<&str>) -> ();
        leads_to_mqtt(address: &Address) -> bool;
    }
    async fn {
        change_exchange(name: &ExchangeName, request: ExchangeRequest) -> Result<(), QueueError>;
        change_exchange_for(username: &str, name: &ExchangeName, request: ExchangeRequest) -> Result<(), QueueError>;
    }
}

forward! {
    QueuePolicies
    fn {
        list_policies() -> Vec<(PolicyName, QueuePolicy)>;
        policy_of_exchange(name: &ExchangeName) -> Option<Box<str>>;
    }
    async fn {
        change_policy(name: PolicyName, policy: Option<QueuePolicy>) -> Result<bool, QueueError>;
    }
}

forward! {
    Commits
    fn {}
    async fn {
        catch_up() -> io::Result<()>;
        commit(commands: Vec<Command>) -> io::Result<()>;
        commit_operations(operations: Vec<Operation>) -> io::Result<()>;
        end_idle_bridges() -> io::Result<()>;
    }
}
