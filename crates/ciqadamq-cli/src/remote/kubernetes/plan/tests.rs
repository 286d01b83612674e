use super::*;

/// One letter for each pod: `o` is outdated, `n` is up to date, and `-` is missing. A capital letter is a ready pod.
/// Without a machine, `p` is up to date and `q` is outdated.
fn set(pods: &str) -> StatefulSet {
    let pod = |(id, letter): (u64, char)| {
        let (is_outdated, has_machine) = ("oOq".contains(letter), !"pq".contains(letter));
        let unready = letter.is_lowercase().then(|| if has_machine { "Running" } else { "no room" }.to_owned());
        (id, Pod { name: format!("pod-{id}"), uid: String::new(), is_outdated, has_machine, unready })
    };
    StatefulSet {
        replicas: pods.len() as u64,
        available: pods.chars().filter(char::is_ascii_uppercase).count() as u64,
        pods: (1..).zip(pods.chars()).filter(|(_, letter)| *letter != '-').map(pod).collect(),
    }
}

fn members(count: u64) -> Members {
    let urls = (1..=5).map(|id| (id, format!("http://pod-{id}"))).collect();
    Members { voters: (1..=count).collect(), all: (1..=count).collect(), urls, ..Members::default() }
}

fn step(set: &StatefulSet, members: anyhow::Result<Members>) -> String {
    match next_step(set, members) {
        Ok(Step::Evict(pod)) => format!("evict {}", pod.name),
        Ok(Step::Delete(pod)) => format!("delete {}", pod.name),
        Ok(Step::Add { id, url }) => format!("add {id} {url}"),
        Ok(Step::Finish) => "finish".into(),
        Err(obstacle) => format!("wait: {obstacle}"),
    }
}

#[track_caller]
fn assert_steps(cases: &[(&str, u64, &str)]) {
    for (pods, count, expected) in cases {
        let step = step(&set(pods), Ok(members(*count)));
        assert!(step.starts_with(expected), "{pods} with {count} members: {step}");
    }
}

#[test]
fn a_ready_pod_stops_only_while_all_members_are_ready() {
    assert_steps(&[
        ("OOO", 3, "evict pod-3"),
        ("OO-", 3, "wait: pod 3 is stopping"),
        ("OOn", 3, "wait: pod pod-3 is not ready"),
        ("oOO", 3, "evict pod-1"),
        ("nOO", 3, "wait: pod pod-1 is not ready"),
        ("NNN", 3, "finish"),
        ("O", 1, "evict pod-1"),
    ]);
    let settling = StatefulSet { available: 2, ..set("OON") };
    assert_eq!(step(&settling, Ok(members(3))), "wait: a pod has only just become ready");
    let ahead_of_the_probe = Members { unready: [(1, "no space".into())].into(), ..members(3) };
    assert_eq!(step(&set("OOO"), Ok(ahead_of_the_probe)), "wait: node 1 is not ready: no space");
}

#[test]
fn new_pods_are_added_after_all_members_have_their_addresses() {
    assert_steps(&[
        ("OOOnn", 3, "delete pod-3"),
        ("OOnnn", 3, "wait: pod pod-3 is not ready"),
        ("ONNnn", 3, "delete pod-1"),
        ("NNNnn", 3, "add 4 http://pod-4"),
        ("NNNnn", 4, "wait: pod pod-4 is not ready"),
        ("NNNNn", 4, "add 5 http://pod-5"),
        ("NNNNN", 5, "finish"),
        ("Onn", 1, "delete pod-1"),
        ("NNn", 2, "add 3"),
        ("OOn", 2, "wait: two members cannot restart"),
    ]);
}

#[test]
fn no_member_gives_up_its_machine_while_a_new_pod_has_none() {
    assert_steps(&[
        ("OOOnp", 3, "wait: the new node 5 has no machine; pod pod-5 is not ready: no room"),
        ("OOO--", 3, "wait: the new node 4 has no machine"),
        ("Opp", 1, "wait: the new node 2 has no machine"),
        ("OoOpp", 3, "wait: the new node 4 has no machine"),
        ("Nnp", 1, "wait: the new node 3 has no machine"),
        ("OqOpp", 3, "evict pod-2"),
        ("OOOop", 3, "evict pod-4"),
        ("OOOqq", 3, "evict pod-4"),
        ("oOOOp", 5, "evict pod-1"),
    ]);
}

#[test]
fn a_member_without_a_pod_stops_the_rollout() {
    let said = step(&set("OOO"), Ok(members(5)));
    assert!(said.ends_with("run `ciqadamq cluster remove 5` and `ciqadamq cluster remove 4` in pod 1"), "{said}");
    let leaving = Members { all: (1..=4).collect(), ..members(3) };
    assert!(step(&set("OOO"), Ok(leaving)).starts_with("wait: the cluster has the members [1, 2, 3, 4]"));
}

#[test]
fn without_a_response_from_the_cluster_only_unready_pods_are_replaced() {
    assert_eq!(step(&set("noo"), Err(anyhow::anyhow!("no response"))), "evict pod-2");
    assert_eq!(step(&set("OOO"), Err(anyhow::anyhow!("no response"))), "wait: no response");
    assert_eq!(step(&set("nnn"), Err(anyhow::anyhow!("no response"))), "wait: pod pod-1 is not ready: Running");
}

#[test]
fn a_removed_node_is_not_added_and_no_member_restarts_for_it() {
    for pods in ["NNNNn", "OOOOn"] {
        let unready = [(5, "users: this node was removed from the cluster; to add it again".into())].into();
        let said = step(&set(pods), Ok(Members { unready, ..members(4) }));
        assert!(said.starts_with("wait: node 5 was removed from the cluster; lower replicas"), "{said}");
    }
}
