// The parts of the API's responses that the console uses. /api/v1/openapi.json describes the fields.

interface User {
  username: string;
  userid: string;
  superuser: boolean;
  admin: boolean;
  disabled: boolean;
  permissions?: ImportedPermissions;
}

interface ImportedPermissions {
  vhost: string;
  configure: string | null;
  write: string | null;
  read: string | null;
  topic_write: string | null;
  topic_read: string | null;
  unrestricted: boolean;
}

interface Permitted {
  syntax: "mqtt" | "regex";
  publish: string[];
  subscribe: string[];
}

interface Presence {
  online: boolean;
  devices: number;
  last_seen: number | null;
}

interface FailedLogin {
  at: number;
  clientid: string;
  address: string | null;
  reason: string;
  count: number;
}

interface Session {
  clientid: string;
  username: string;
  userid: string | null;
  node: number;
  online: boolean;
  address: string | null;
  protocol: number;
  connected_at: number;
  subscriptions: number;
  queued: number;
  inflight: number;
  keep_alive_secs: number | null;
  session_expiry_secs: number | null;
  expires_at: number | null;
}

interface QueuedMessage {
  topic: string;
  qos: number;
  bytes: number;
  published_at: number | null;
  expires_at: number | null;
  in_flight: boolean;
  payload?: string;
  encoding?: string;
}

interface Queue {
  messages: QueuedMessage[];
  total: number;
  next?: string;
}

interface QueueOwner {
  route: "sessions/{}/messages" | "groups/{}/messages" | "queues/{}/messages";
  page: string;
  parameter: string;
  afterPurge: string;
}

interface QueueUse {
  backend: boolean;
  creator: string | null;
  lacks_trusted_creator: boolean;
  consumers: { clientid: string; username: string; node: number | null }[];
  losses: string[];
}

interface Problem {
  kind: string;
  holder: string;
  name: string;
  cause: string;
  remedy: string;
}

interface Problems {
  problems: Problem[];
  omitted: number;
  unreachable_nodes: number[];
}

interface StoredQueue {
  kind: string;
  name: string;
  username: string | null;
  messages: number;
  bytes: number;
  oldest_at: number | null;
  online: boolean;
  backend: boolean;
}

interface StoreAccount {
  userid: string;
  memory_bytes: number;
  input_messages: number;
  input_bytes: number;
  queued_messages: number;
  queued_bytes: number;
}

interface Store {
  messages: number;
  messages_max: number;
  bytes: number;
  bytes_max: number;
  overflow: string;
  evicted: number;
  delayed: number;
  largest: StoredQueue[];
  oldest: StoredQueue[];
  accounts: StoreAccount[];
  account_bytes_max: number;
  input_messages_max: number;
  input_bytes_max: number;
}

interface DelayedMessage {
  id: string;
  topic: string;
  due_at: number;
  bytes: number;
  owner: string | null;
}

interface Group {
  name: string;
  filter: string;
  members: number;
  online: number;
  backlog: number;
}

interface AmqpQueue {
  name: string;
  ready: number;
  ready_bytes: number;
  unacknowledged: number;
  consumers: number;
  bindings: number;
  kind: string;
  durable: boolean;
  exclusive: boolean;
  auto_delete: boolean;
  message_ttl_millis: number | null;
  messages_max: number | null;
  bytes_max: number | null;
  rejects_publish: boolean;
  expires_millis: number | null;
  delivery_limit: number | null;
  dead_letter_exchange: string | null;
  dead_letter_key: string | null;
  policy: string | null;
  operator_policy: string | null;
}

interface AmqpExchange {
  name: string;
  kind: string;
  mqtt: boolean;
  built_in: boolean;
  durable: boolean;
  auto_delete: boolean;
  internal: boolean;
  alternate_exchange: string | null;
  bindings: number;
}

interface AmqpBinding {
  source: string;
  destination: string;
  destination_kind: string;
  key: string;
  arguments: Record<string, unknown>;
}

interface Diagnosis {
  clientid: string;
  session: Session | null;
  filters: { filter: string; qos: number }[];
  dropped: Record<string, number>;
  denials: { at: number; action: string; subject: string; reason: string; count: number }[];
  permitted: Permitted | null;
  last_disconnect: { at: number; code: string; reason: string } | null;
  unreachable_nodes: number[];
}

interface TraceLine {
  at: number;
  node: number;
  clientid: string | null;
  kind: string;
  detail: string;
}

interface Retained {
  topic: string;
  qos: number;
  owner: string | null;
  expires_at: number | null;
}

interface Stats {
  sessions: number;
  retained: number;
  nodes: { id: number; connections: number; received: number; sent: number; dropped: number }[];
  unreachable_nodes: number[];
}

interface Sample {
  at: number;
  connections: number;
  sessions: number;
  received: number;
  sent: number;
  dropped: number;
  queued: number;
  store_messages: number;
  store_bytes: number;
  memory_bytes: number | null;
  disk_bytes: number;
  disk_free_bytes: number | null;
}

interface StatsHistory {
  interval_secs: number;
  store_bytes_max: number;
  store_messages_max: number;
  nodes: { id: number; samples: Sample[] }[];
}

interface ClusterNode {
  id: number;
  reachable: boolean;
  error: string | null;
  url: string | null;
  api_addr?: string | null;
  ready?: boolean;
  version?: string;
  uptime_secs?: number;
  conditions?: Record<string, string>;
  plugins?: { name: string; version: string | null; active: boolean }[] | null;
  users?: { count: number };
  rafts?: Record<string, { role: string; applied_index?: number; problem: string | null }>;
}

/** The response to each request under /api/v1/. */
interface Responses {
  "GET token": { access: "management" | "read_only" };
  "GET stats": Stats;
  "GET stats/history": StatsHistory;
  "GET cluster": { node: number; nodes: ClusterNode[] };
  "GET users": { users: User[]; next?: string };
  "POST users": User;
  "GET users/{}": User;
  "PATCH users/{}": User;
  "DELETE users/{}": undefined;
  "GET users/{}/failed-logins": { failed_logins: FailedLogin[]; unreachable_nodes: number[] };
  "POST presence": { presence: Record<string, Presence> };
  "GET sessions": { sessions: Session[]; next?: string };
  "GET sessions/{}": Diagnosis;
  "DELETE sessions/{}": undefined;
  "GET sessions/{}/messages": Queue;
  "DELETE sessions/{}/messages": { purged: number };
  "GET groups": { groups: Group[]; next?: string };
  "GET groups/{}": QueueUse;
  "GET groups/{}/messages": Queue;
  "DELETE groups/{}/messages": { purged: number };
  "GET problems": Problems;
  "GET store": Store;
  "GET delayed": { delayed: DelayedMessage[]; next?: string };
  "DELETE delayed/{}": undefined;
  "GET queues": { queues: AmqpQueue[]; next?: string };
  "GET queues/{}": {
    queue: AmqpQueue;
    details: QueueUse | null;
    binding_keys: string[];
    other_bindings: AmqpBinding[];
  };
  "GET queues/{}/messages": Queue;
  "GET exchanges": { exchanges: AmqpExchange[]; next?: string };
  "GET exchanges/{}": { exchange: AmqpExchange; outgoing: AmqpBinding[]; incoming: AmqpBinding[] };
  "DELETE exchanges/{}": undefined;
  "DELETE queues/{}": { purged: number };
  "DELETE queues/{}/messages": { purged: number };
  "POST acl/check": { allowed: boolean; rule: string; reason: string; permitted?: Permitted };
  "POST publish": { published: number; unmatched: number[] };
  "GET retained": { retained: Retained[]; next?: string };
  "GET retained/{}": { payload: string; encoding: string; qos: number };
  "DELETE retained/{}": undefined;
}

/** A time and a value in a chart. */
type Point = [at: number, value: number];

/** Query parameters or form values. */
type Values = Record<string, string | undefined>;

/** Content of an element. A string is always text. */
type Child = Node | string | false | null | undefined;

/** Builds a page. The signal fires when the user leaves it. */
type Page = (params: Values, signal: AbortSignal) => Child[];
