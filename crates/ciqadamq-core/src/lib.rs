//! The domain of ciqadamq: who a user is, what that user may do, and which session belongs to whom.
//!
//! This crate holds decisions and data, and does no I/O. It knows neither rmqtt nor HTTP nor the disk, so every rule in
//! it can be tested as a function. The plugin crates translate between it and the outside, and use each other only
//! through the traits defined here, which the launcher connects:
//!
//! | here | implemented by | used by |
//! | --- | --- | --- |
//! | [`UserDirectory`] | `ciqadamq-user-store` | auth, REST |
//! | [`UserObserver`] | auth | the user store, on every change |
//! | [`PasswordHashing`] | auth | REST |
//! | [`PasswordLogins`] | auth | `ciqadamq-rabbitmq` |
//! | [`LoginService`], [`ServiceRights`] | `ciqadamq-auth-http` | auth, topic-acl, `ciqadamq-amqp`, `ciqadamq-connection` |
//! | [`TokenVerifier`] | `ciqadamq-oidc` | auth |
//! | [`SessionControl`] | `ciqadamq-connection` | REST |
//! | [`Queues`], [`Exchanges`] | `ciqadamq-connection` | REST, `ciqadamq-rabbitmq`, `ciqadamq-amqp` |
//! | [`Userids`] | `ciqadamq-connection` | REST, `ciqadamq-rabbitmq` |
//! | [`QueueConnector`] | `ciqadamq-connection` | `ciqadamq-amqp` |
//! | [`Admission`] | auth | `ciqadamq-connection` |
//! | [`SessionOwners`] | `ciqadamq-connection` | auth |
//! | [`RetainedQuota`] | `ciqadamq-retain` | topic-acl |
//! | [`Principals`] | a plain map, filled by auth | topic-acl, REST |
//! | [`InternalService`] | each part that serves other nodes | REST, which mounts it |
//! | [`Peers`] | `ciqadamq-peers` | each part that calls other nodes |
//! | [`Forwarding`] | `ciqadamq-cluster` | `ciqadamq-connection` |
//! | [`ClusterPart`] | each replicated part | REST |
//! | [`AccessRules`] | pure functions | auth (wills), topic-acl, REST |
//! | [`SecretSource`], [`SecretRefresh`] | `ciqadamq-secrets` | REST, and each part that calls other nodes |
//!
//! **The model in one paragraph.** Every change of a user gets a [`Revision`], counting up. A record carries the
//! revision from which its rights are valid ([`User::valid_from`]); a session carries the revision at which its client
//! logged in. A session may act if and only if its user exists, is enabled, and `valid_from` is not later than that
//! login. This one comparison ends every older session after a deletion, a new password or the loss of a flag. A
//! re-created user inherits no sessions, and a node that was down needs no list of the changes that it missed.

mod access;
mod account;
mod admission;
mod api_scope;
mod budget;
mod causes;
mod cluster;
mod command;
mod credentials;
mod directives;
mod directory;
mod event_keys;
mod event_kind;
mod excerpt;
mod exchanges;
mod filter_cache;
mod forwarding;
mod groups;
mod health;
mod host;
mod idempotency;
mod identity;
mod inspection;
mod internal;
pub mod jwt;
mod kept;
mod line_budget;
mod login_service;
mod loopback_users;
mod meter;
mod new_values;
mod operations;
mod owners;
mod pattern;
mod payload_reader;
mod permissions;
mod principal;
mod problems;
mod profile;
mod publishing;
mod purpose;
mod queues;
mod retained;
mod scale;
mod secret;
mod secrets;
mod sessions;
mod shell;
mod sparkplug;
mod store;
mod stuck;
mod tasks;
mod text;
mod token_verifier;
mod topic;
mod user;
mod user_list;
mod userids;
mod work;

/// The log target of audit events, which record who did what, or was refused. The values of their field `event` are
/// stable; see `docs/reference/audit.md`.
pub const AUDIT: &str = "audit";

/// The [`InternalService`] to which the REST API passes the requests of `ciqadamq import rabbitmq`.
pub const RABBITMQ_IMPORT_SERVICE: &str = "rabbitmq-import";

pub use access::{AccessRules, AccessRulesError, Grant, LEVELS_MAX, PublishRefusal, Subject, SubscribeRefusal};
pub use account::Account;
pub use admission::{AMQP_LISTENER, Admission, Claim, Identity, LoginVerdict, SessionOwners, login_tag};
pub use api_scope::{ApiScope, NAMED_TOKEN_PREFIX};
pub use budget::LogBudget;
pub use causes::with_causes;
pub use cluster::{ClusterPart, ClusterParts, ClusterVersion, MembersError, RaftPeer, RaftRole, RaftView};
pub use command::{Applied, Command, Decision, Rejection, UserPatch, decide};
pub use directives::directive_names;
pub use directory::{DirectoryError, DirectoryStatus, ExecuteError, UserDirectory, UserObserver, UserPage, UserQuery};
pub use event_keys::{is_reserved_topic, names_event};
pub use event_kind::EventKind;
pub use excerpt::excerpt;
pub use exchanges::{
    ALTERNATE_EXCHANGE, Address, Binding, Destination, ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings,
    ExchangeStatus, Exchanges, HeaderValue, Headers, check_mqtt_exchange, mqtt_exchange, set_mqtt_exchange,
    swap_mqtt_exchange,
};
pub use filter_cache::FilterCache;
pub use forwarding::{Confirmation, Forwarding, FrameHandler, Lag};
pub use groups::{DeclareOutcome, GroupDeclaration};
pub use health::{Condition, Health};
pub use host::host_key;
pub use idempotency::{IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_PROPERTY, KeyFault};
pub use identity::{ClusterIdentity, Misdirected};
pub use inspection::{
    FailedLogin, FailedLogins, Inspection, Page, QueuePage, QueueQuery, QueuedMessage, RecentClient, RecentLogins,
    RefusedLogin, Sample, SessionDetails, SharedGroup, Timeline, UserPresence,
};
pub use internal::{
    CallStream, INTERNAL_BODY_BYTES_MAX, InternalService, InternalServices, Lane, NodeId, PeerError, Peers,
    Reachability, ServiceError,
};
pub use line_budget::LineBudgets;
pub use login_service::{AuthBackends, LoginService, ServiceAction, ServiceRefusal, ServiceRights};
pub use loopback_users::LoopbackUsers;
pub use meter::{Meter, Rate};
pub use new_values::NewValues;
pub use operations::{
    ApplicationMessage, ClientHistory, Denial, NodeStatistics, OperationError, Operations, RetainedInfo, Statistics,
    Trace, TraceBatch, TraceEvent,
};
pub use owners::RemoteOwners;
pub use pattern::Pattern;
pub use payload_reader::PayloadReader;
pub use permissions::{Permissions, ResourceAccess, Ruling};
pub use principal::{Principal, Principals, TooManySessions};
pub use problems::{Problem, ProblemSeverity, Problems};
pub use profile::{MQTT_EXCHANGE, PROFILE_BYTES_MAX, Profile, ResourcePermissions, TopicPermissions};
pub use publishing::{MessageProperties, PublishRequest, PublishResult, RESERVED_TOPIC};
pub use purpose::{AllowedEvents, EVENTS_PROPERTY, ONLINE_ONLY_PROPERTY, PURPOSE_PROPERTIES, Purpose, PurposeFault};
pub use queues::{
    AMQP_PROTOCOL, AnnexReader, AppliedPolicies, Assignment, ConsumerRank, DeadLettering, Death, DeathReason,
    HttpTarget, POLICIES_MAX, PolicyDefinition, PolicyName, PolicyScope, PolicyValue, Provenance, Publication,
    PublishOutcome, QUEUE_NAME_BYTES_MAX, QueueArgument, QueueConnection, QueueConnector, QueueConsumer,
    QueueDeclaration, QueueDetails, QueueError, QueueLogin, QueueLoginRefusal, QueueOptions, QueuePolicies,
    QueuePolicy, QueueProgress, QueueReply, QueueRequest, QueueSettings, QueueStatus, QueueTraffic, Queues,
    RABBITMQ_VERSION, Routing, Settlement, StoredMessage,
};
pub use retained::RetainedQuota;
pub use scale::scaled_limit;
pub use secret::Secret;
pub use secrets::{LookedAgain, SecretName, SecretRefresh, SecretSource};
pub use sessions::{HashError, PasswordHashing, PasswordLogins, SessionControl, SessionInfo, SessionQuery};
pub use shell::{shell_path, shell_word};
pub use sparkplug::{escape_sparkplug, unescape_sparkplug};
pub use store::{DelayedId, DelayedMessage, DelayedQuery, StoreAccount, StoreStatus, StoredQueue};
pub use stuck::{StuckDevice, StuckDevices};
pub use tasks::{TASKS_CONDITION, watched, watched_thread};
pub use text::{decode_text, file_text};
pub use token_verifier::{TokenRefusal, TokenVerifier, VerifiedToken};
pub use topic::{
    FilterFault, FilterPrefix, TopicNameFault, USER_PROPERTIES_MAX, covering_filter, expand_queue_prefix,
    filter_contains, filter_matches, filters_overlap, has_malformed_properties, is_valid_filter, split_prefix,
    topic_name_fault,
};
pub use user::{
    InvalidName, LOGIN_PASSWORD_BYTES_MAX, PASSWORD_BYTES_MAX, PasswordHash, Revision, User, UserChange, UserId,
    Username,
};
pub use user_list::{
    LISTED_USERS_MAX, ListFault, USERID_LEVEL, USERIDS_PROPERTY, UserList, key_of_user, topic_of_user,
};
pub use userids::{ExternalLogin, UseridStatus, Userids};
pub use work::{
    FailedAction, FailedMessage, FailedPage, FailedState, FailureReason, LaneChoice, WorkFailure, WorkLane,
    WorkSettings, WorkStatus,
};
