//! The cluster as text: what `ciqadamq cluster status` prints.

use std::fmt::Display;

use ciqadamq_api::{ClusterNode, ClusterView, NodeState, RaftState};

use super::table::align;
use super::text::optional;

/// The state of the responding node in the cluster view that it has returned.
pub(super) fn this_state(view: &ClusterView) -> Option<&NodeState> {
    view.nodes.iter().find(|node| node.id == view.node)?.state.as_ref()
}

/// Formats a table of the nodes, followed by the state of each raft.
pub(super) fn shown(view: &ClusterView) -> String {
    let mut lines = table(view);
    for (name, raft) in this_state(view).into_iter().flat_map(|this| &this.rafts) {
        lines.push(String::new());
        lines.extend(raft_lines(name, raft, &view.nodes));
    }
    lines.join("\n")
}

/// One line per node, followed by the nodes' problems.
fn table(view: &ClusterView) -> Vec<String> {
    let rows = view.nodes.iter().map(|node| {
        let mark = if node.id == view.node { " (asked)" } else { "" };
        let state = node.state.as_ref();
        [
            format!("{}{mark}", node.id),
            optional(&state.map(|state| &state.role)),
            if is_member(view, node) { verdict(node) } else { "not a member" }.to_owned(),
            optional(&state.map(|state| state.users.count)),
            optional(&state.map(|state| state.users.revision)),
            optional(&state.map(|state| uptime(state.uptime_secs))),
            optional(&state.map(|state| &state.version)),
        ]
    });
    let head = ["NODE", "ROLE", "STATE", "USERS", "CHANGE", "UP", "VERSION"].map(str::to_owned);
    let mut lines = align(std::iter::once(head).chain(rows));
    for (line, node) in lines.split_off(1).into_iter().zip(&view.nodes) {
        lines.push(line);
        lines.extend(troubles(node).into_iter().map(|trouble| format!("  {trouble}")));
    }
    lines
}

/// Whether a listed node is a member. A node stays in the configuration for a while after its removal, and is there
/// before it is added.
fn is_member(view: &ClusterView, node: &ClusterNode) -> bool {
    let Some(users) = this_state(view).and_then(|this| this.rafts.get("users")) else { return true };
    let members: Vec<_> = users.voters.iter().chain(&users.learners).collect();
    members.is_empty() || members.contains(&&node.id)
}

fn verdict(node: &ClusterNode) -> &'static str {
    match (node.reachable, node.state.as_ref().map(|state| state.ready)) {
        (false, _) => "NOT REACHABLE",
        (_, Some(true)) => "ready",
        (_, Some(false)) => "NOT READY",
        (_, None) => "UNKNOWN",
    }
}

/// The problems of a node that may need an operator's attention.
pub(super) fn troubles(node: &ClusterNode) -> Vec<String> {
    let mut found: Vec<_> = node.error.iter().cloned().collect();
    let Some(state) = &node.state else { return found };
    let unmet = state.conditions.iter().filter(|(_, condition)| *condition != "met");
    found.extend(unmet.map(|(name, condition)| format!("{name}: {condition}")));
    if let Some(reason) = &state.users.read_only {
        found.push(format!("refuses user changes: {reason}"));
    }
    let stopped = state.plugins.iter().flatten().filter(|plugin| !plugin.active && plugin.version.is_some());
    let stopped: Vec<_> = stopped.map(|plugin| plugin.name.as_str()).collect();
    if !stopped.is_empty() {
        found.push(format!("stopped: {}", stopped.join(", ")));
    }
    found
}

/// Describes one Raft group. The leader and the voters come from the node that was asked, and each node reports its own
/// progress.
fn raft_lines(name: &str, raft: &RaftState, nodes: &[ClusterNode]) -> Vec<String> {
    let leader = match raft.leader {
        None => "no leader".to_owned(),
        Some(id) if nodes.iter().any(|node| node.id == id && !node.reachable) => {
            format!("last leader {id} is unreachable")
        }
        Some(id) => format!("node {id} leads"),
    };
    let mut lines = vec![format!(
        "{name}: {leader}{}, voters {}, learners {}",
        said(", term ", raft.term),
        list(&raft.voters),
        list(&raft.learners)
    )];
    lines.extend(raft.problem.as_ref().map(|problem| format!("  {problem}")));
    lines.extend(version_line(raft));
    let reports = nodes.iter().filter_map(|node| Some((node.id, node.state.as_ref()?.rafts.get(name)?)));
    let newest = reports.clone().filter_map(|(_, own)| own.applied_index).max().unwrap_or(0);
    for (id, own) in reports {
        let mut text = format!("  node {id}: {}", own.role);
        text += &said(", log ", own.last_log_index);
        text += &said(", applied ", own.applied_index);
        if let Some(bytes) = own.bytes {
            let lag = newest.saturating_sub(own.applied_index.unwrap_or(0));
            text += &format!(", lag {lag}, size {:.1} MiB", bytes as f64 / f64::from(1 << 20));
        }
        if own.leader != raft.leader {
            text += &format!(", follows {}", own.leader.map_or("nobody".into(), |id| format!("node {id}")));
            text += &said(" in term ", own.term);
        }
        lines.push(text);
    }
    for peer in &raft.peers {
        // A new leader does not know the position of a node that has not responded yet.
        let lag = peer.lag.filter(|lag| *lag > 0 && peer.matched_index.is_some());
        let lag = lag.map(|lag| format!("{lag} {} behind", if lag == 1 { "entry" } else { "entries" }));
        let silent = (peer.reachable == Some(false)).then(|| "did not respond to the last call".to_owned());
        let parts: Vec<String> = lag.into_iter().chain(silent).collect();
        if !parts.is_empty() {
            lines.push(format!("  node {}: {}", peer.id, parts.join(", ")));
        }
    }
    lines
}

fn version_line(raft: &RaftState) -> Option<String> {
    let mut line = format!("  cluster version {}", raft.cluster_version?);
    if let Some(waiting) = raft.upgrade_waits_for.as_ref().filter(|waiting| !waiting.is_empty()) {
        line += &format!(", waiting for nodes {waiting:?} to accept the next one");
    }
    Some(line)
}

fn uptime(secs: u64) -> String {
    match secs {
        0..=119 => format!("{secs}s"),
        120..=7199 => format!("{}m", secs / 60),
        7200..=172_799 => format!("{}h", secs / 3600),
        _ => format!("{}d", secs / 86_400),
    }
}

/// A part of a line, left out if the value is not known.
fn said(before: &str, value: Option<impl Display>) -> String {
    value.map(|value| format!("{before}{value}")).unwrap_or_default()
}

fn list(ids: &[u64]) -> String {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    if ids.is_empty() { "none".into() } else { ids.join(", ") }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn text_of(view: Value) -> String {
        shown(&serde_json::from_value(view).unwrap())
    }

    fn node(id: u64, role: &str, ready: bool, index: u64) -> Value {
        json!({
            "id": id, "url": format!("http://n{id}:8090"), "reachable": true, "error": null, "role": role,
            "version": "2.0.0", "uptime_secs": 300, "ready": ready,
            "conditions": {"listeners": "met", "users": if ready { "met" } else { "catching up" }},
            "plugins": [{"name": "on", "version": "1", "active": true}, {"name": "never started", "version": null, "active": false}],
            "users": {"count": 3, "revision": index, "bytes": 0, "read_only": null},
            "rafts": {"users": {
                "role": role, "leader": 1, "term": 2, "last_log_index": index, "applied_index": index, "problem": null,
                "voters": [1, 2, 3], "learners": [], "peers": [],
            }},
        })
    }

    #[test]
    fn the_session_log_shows_its_lag_and_size() {
        let nodes = [(1, 12), (2, 9)].map(|(id, applied)| {
            let mut node = node(id, "follower", true, 1);
            node["rafts"] = json!({"sessions": {
                "role": "follower", "applied_index": applied, "bytes": 3 << 19, "voters": [], "learners": [], "peers": [],
            }});
            node
        });
        let text = text_of(json!({"node": 1, "nodes": nodes}));
        assert_eq!(text.lines().last(), Some("  node 2: follower, applied 9, lag 3, size 1.5 MiB"));
    }

    #[test]
    fn removed_nodes_and_dead_leaders_are_named_as_such() {
        let mut asked = node(2, "follower", true, 9);
        asked["rafts"]["users"]["peers"] = json!([{"id": 1, "lag": 9, "matched_index": null}]);
        let dead = |id: u64| json!({"id": id, "reachable": false});
        let text = text_of(json!({"node": 2, "nodes": [dead(1), asked, dead(4)]}));
        let row = |id: char| text.lines().find(|line| line.starts_with(id)).unwrap_or_default();
        assert!(row('1').contains("NOT REACHABLE") && row('4').contains("not a member"), "{text}");
        assert!(text.contains("users: last leader 1 is unreachable") && !text.contains("behind"), "{text}");
    }

    #[test]
    fn the_status_shows_what_an_operator_has_to_act_on() {
        let mut asked = node(1, "leader", true, 12);
        asked["rafts"]["users"]["peers"] = json!([{"id": 2, "reachable": true, "lag": 0}, {"id": 3, "reachable": false, "lag": 4, "matched_index": 8}]);
        asked["rafts"]["routes"] = json!({"role": "follower", "leader": null, "term": null, "voters": [1], "learners": [],
            "problem": "no leader: a quorum of the nodes does not answer", "peers": []});
        let mut behind = node(2, "follower", false, 9);
        behind["users"]["read_only"] = json!("no member of the cluster leads now");
        behind["rafts"]["users"]["leader"] = json!(3);
        behind["plugins"][0]["active"] = json!(false);
        let dead = json!({"id": 3, "url": "http://n3:8090", "reachable": false, "error": "not reachable: refused"});
        let view = json!({"node": 1, "nodes": [asked, behind, dead]});
        let text = text_of(view);
        let wanted = "\
NODE       ROLE      STATE          USERS  CHANGE  UP  VERSION
1 (asked)  leader    ready          3      12      5m  2.0.0
2          follower  NOT READY      3      9       5m  2.0.0
  users: catching up
  refuses user changes: no member of the cluster leads now
  stopped: on
3          -         NOT REACHABLE  -      -       -   -
  not reachable: refused

routes: no leader, voters 1, learners none
  no leader: a quorum of the nodes does not answer
  node 1: follower

users: node 1 leads, term 2, voters 1, 2, 3, learners none
  node 1: leader, log 12, applied 12
  node 2: follower, log 9, applied 9, follows node 3 in term 2
  node 3: 4 entries behind, did not respond to the last call";
        assert_eq!(text, wanted, "\n{text}");
    }
}
