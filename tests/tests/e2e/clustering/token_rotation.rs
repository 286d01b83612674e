//! A new replication token reaches the nodes' files at different times, as a mounted Secret does.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Cluster, Random, Traffic, eventually, eventually_within, random_token, request};
use tempfile::TempDir;

const OVERLAP: Duration = Duration::from_secs(1);
/// Covers the pause between two probes.
const PROBED: Duration = Duration::from_secs(60);

/// Three nodes, each with a directory of its own for its secrets.
struct Site {
    cluster: Cluster,
    dirs: [TempDir; 3],
}

impl Site {
    /// Starts the nodes with `token` in the file `name`.
    fn start(name: &str, token: &str) -> Self {
        let dirs = [(); 3].map(|()| TempDir::new().unwrap());
        let cluster = Cluster::prepare(3, |n| {
            Traffic::options()
                .set("secrets.provider", "files")
                .set("secrets.dir", dirs[usize::from(n) - 1].path().display().to_string())
                .set("api.token_overlap_secs", OVERLAP.as_secs() as i64)
        });
        let mut site = Self { cluster, dirs };
        for n in 1..=3 {
            site.write(n, name, token);
            site.cluster[n].spawn();
        }
        site.cluster.wait_ready();
        site
    }

    fn write(&self, n: u8, name: &str, token: &str) {
        let dir = self.dirs[usize::from(n) - 1].path();
        fs::write(dir.join("draft"), token).unwrap();
        fs::rename(dir.join("draft"), dir.join(name)).unwrap();
    }

    fn status(&self, n: u8, path: &str, token: &str) -> u16 {
        let bearer = format!("Bearer {token}");
        request(self.cluster[n].rest.addr, "GET", path, &[("Authorization", &bearer)], None).unwrap().status
    }

    fn accepts(&self, n: u8, token: &str) -> bool {
        !matches!(self.status(n, "/internal/users-full?as_stored=true", token), 401 | 429)
    }

    /// Changes a node's file, and lets the node read it.
    #[track_caller]
    fn give(&self, n: u8, name: &str, token: &str) {
        self.write(n, name, token);
        assert!(self.accepts(n, token), "node {n} refuses its new token");
    }

    /// Checks that every node can call the others until the overlap is long over.
    #[track_caller]
    fn outlast_overlap(&self) {
        let since = Instant::now();
        while since.elapsed() < 3 * OVERLAP {
            for n in self.cluster.ids() {
                let view = self.cluster[n].rest.get("/api/v1/cluster").text();
                assert!(!view.contains("credential"), "node {n} is refused: {view}");
            }
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until all nodes refuse these tokens, and report no rotation.
    #[track_caller]
    fn wait_retired(&self, tokens: &[&str]) {
        eventually_within(PROBED, "the rotation is over", || {
            (!self.problems().contains("token-rotation")).then_some(())
        });
        for n in self.cluster.ids() {
            for token in tokens {
                self.wait_refused(n, token);
            }
        }
    }

    #[track_caller]
    fn wait_refused(&self, n: u8, token: &str) {
        eventually_within(PROBED, "the old token is refused", || (!self.accepts(n, token)).then_some(()));
    }

    /// Gives nodes 1 and 2 a new token, and waits until both refuse the old one.
    #[track_caller]
    fn rotate_without_node_3(&self, old: &str, new: &str) {
        for n in [1, 2] {
            self.give(n, "repl-token", new);
        }
        for n in [1, 2] {
            self.wait_refused(n, old);
        }
    }

    /// Waits until the problems that node `n` lists contain `text`, and returns them. The node may be starting.
    #[track_caller]
    fn wait_problem(&self, n: u8, text: &str) -> String {
        let rest = &self.cluster[n].rest;
        let bearer = format!("Bearer {}", rest.token);
        eventually_within(PROBED, text, || {
            let response = request(rest.addr, "GET", "/api/v1/problems", &[("Authorization", &bearer)], None).ok()?;
            Some(response.text()).filter(|problems| problems.contains(text))
        })
    }

    fn problems(&self) -> String {
        self.cluster[2].rest.get("/api/v1/problems").text()
    }
}

#[test]
fn nodes_that_get_new_tokens_later_than_the_overlap_stay_in_the_cluster() {
    let [first, second, third] = [(); 3].map(|()| random_token());
    let site = Site::start("repl-token", &first);
    let traffic = Traffic::start(site.cluster.nodes(), &mut Random::from_env());
    site.give(1, "repl-token", &second);
    site.outlast_overlap();
    let config = site.cluster[3].config().display().to_string();
    let status = eventually("the status names the nodes", || {
        let status = text(&site.cluster[3].run(&["--config", &config, "status"]));
        status.contains("has not reached node 2, node 3").then_some(status)
    });
    assert!(status.contains("same replication token"), "{status}");

    // Node 2 skips the second token, and node 3 is two behind.
    site.give(2, "repl-token", &third);
    site.give(1, "repl-token", &third);
    site.outlast_overlap();
    traffic.wait_progress();

    // The operator goes back, and that change reaches node 2 last.
    site.write(1, "repl-token", &first);
    eventually("node 1 has read its file", || {
        (site.cluster[1].log().matches("secret changed").count() == 3).then_some(())
    });
    site.outlast_overlap();
    site.write(2, "repl-token", &first);
    site.wait_retired(&[&second, &third]);
    traffic.finish();
    site.cluster[1].assert_hides(&[&first, &second, &third]);
}

#[test]
fn a_node_that_restarts_with_the_new_token_joins_the_nodes_that_lack_it() {
    let [old, new] = [(); 2].map(|()| random_token());
    let mut site = Site::start("repl-token", &old);
    let hashes = site.cluster[3].dir().join("data/token-hashes");
    let restart = |site: &mut Site, n| {
        assert_eq!(site.cluster[n].sigterm().code, Some(0));
        site.write(n, "repl-token", &new);
        site.cluster[n].spawn();
        site.cluster.wait_ready();
    };
    restart(&mut site, 3);
    site.outlast_overlap();
    assert!(!fs::read_to_string(hashes).unwrap().contains(&old));

    site.give(1, "repl-token", &new);
    site.give(2, "repl-token", &new);
    site.wait_retired(&[&old]);
    let before = site.cluster[1].log().len();
    restart(&mut site, 1);
    let log = site.cluster[1].log().split_off(before);
    assert!(!log.contains("token_refused") && !log.contains("cluster credential"), "{log}");
    assert!(!site.accepts(1, &old), "a restart revives no token");
}

#[test]
fn a_member_that_lacks_the_new_token_rejoins_after_a_short_absence() {
    let [old, new] = [(); 2].map(|()| random_token());
    let mut site = Site::start("repl-token", &old);
    for n in [1, 2] {
        site.give(n, "repl-token", &new);
    }
    site.outlast_overlap();
    site.cluster.kill(3);
    // The others probe a failing member every second.
    thread::sleep(Duration::from_secs(4));
    site.cluster[3].spawn();
    site.cluster.wait_ready();
    site.give(3, "repl-token", &new);
    site.wait_retired(&[&old]);
}

#[test]
fn a_removed_node_that_still_runs_keeps_no_token_valid() {
    let [old, new] = [(); 2].map(|()| random_token());
    let mut site = Site::start("repl-token", &old);
    site.cluster.order(1, &["cluster", "remove", "3"]);
    // A removed node restarts itself once, which must not happen during the rotation.
    site.cluster.kill(3);
    site.cluster[3].spawn();
    site.wait_problem(3, "Node 3 reports");
    site.rotate_without_node_3(&old, &new);
    assert!(site.accepts(3, &old));
    assert!(!site.problems().contains("node 3"), "{}", site.problems());
}

#[test]
fn a_node_that_starts_with_an_outdated_file_revives_no_token() {
    let [first, second, third] = [(); 3].map(|()| random_token());
    let mut site = Site::start("repl-token", &first);
    assert_eq!(site.cluster[3].sigterm().code, Some(0));
    site.rotate_without_node_3(&first, &second);
    site.cluster[3].spawn();
    let problems = site.wait_problem(1, "runs with another replication token");
    assert!(!problems.contains("Start the node"), "{problems}");
    assert!(!site.accepts(1, &first) && !site.accepts(2, &first));

    // Node 3 is now one rotation behind, and has the hash of the first token.
    site.cluster.kill(3);
    site.rotate_without_node_3(&second, &third);
    site.write(3, "repl-token", &second);
    site.cluster[3].spawn();
    let problems = site.wait_problem(3, "differs from that of node 1, node 2, and either may be outdated");
    assert!(!problems.contains("has not reached"), "{problems}");
    assert!(!site.accepts(3, &first));

    site.give(3, "repl-token", &third);
    site.cluster.wait_ready();
    site.wait_retired(&[&first, &second]);
}

#[test]
fn an_old_management_token_that_other_nodes_need_opens_only_the_internal_routes() {
    let [old, new] = [(); 2].map(|()| random_token());
    let mut site = Site::start("api-token", &old);
    site.give(1, "api-token", &new);
    for (n, token) in [(1, &new), (2, &old), (3, &old)] {
        site.cluster[n].rest.token.clone_from(token);
    }
    site.outlast_overlap();
    assert!(site.accepts(1, &old));
    assert_eq!(site.status(1, "/api/v1/users", &old), 401);
    let throttled = thread::scope(|scope| {
        let guesses = [(); 25].map(|()| scope.spawn(|| site.status(1, "/internal/users-full", &random_token())));
        guesses.map(|guess| guess.join().unwrap()).contains(&429)
    });
    assert!(throttled && site.accepts(1, &old));
}
