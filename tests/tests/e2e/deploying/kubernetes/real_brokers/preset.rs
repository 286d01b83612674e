//! The chart's preset and its restore, by the manual's steps.

use ciqadamq_tests::{Random, Traffic, in_namespace};
use serde_json::json;
use tempfile::TempDir;

use super::site::Site;
use super::{CONFIG, with};

#[test]
#[ignore = "takes three minutes"]
fn the_chart_adopts_the_preset_under_traffic() {
    in_namespace(|| {
        let site = Site::start();
        let mut values = json!({"image": {"repository": "ciqadamq"}, "memory": "1Gi", "config": CONFIG});
        site.upgrade(&values).unwrap();
        let traffic = Traffic::start(&site.nodes(3), &mut Random::from_env());
        site.check_step("install", 0, &traffic);

        values["preset"] = "chat".into();
        values["backendUrl"] = "http://backend.chat.svc:3000/events".into();
        let refusal = site.upgrade(&values).unwrap_err();
        for command in refusal.lines().filter(|line| line.starts_with("  echo ")) {
            site.shell(command).unwrap();
        }
        let large_store = format!("{CONFIG}msg_max_memory_bytes = '1GB'\n");
        let refusal = site.upgrade(&with(&values, "config", large_store.into())).unwrap_err();
        assert!(refusal.contains("limits.memory_bytes: the node has 1.1 GB"), "{refusal}");

        site.upgrade(&with(&values, "memory", "3Gi".into())).unwrap();
        site.check_members(3);
        site.check_step("adopt the preset", 2, &traffic);
        site.shell("kubectl -n mqtt exec ciqadamq-1 -- ciqadamq check-config --production").unwrap();
        traffic.finish();
    });
}

#[test]
#[ignore = "takes three minutes"]
fn the_chart_awaits_a_restore() {
    in_namespace(|| {
        let site = Site::start();
        let values = json!({"image": {"repository": "ciqadamq"}, "memory": "1Gi", "preset": "chat",
            "backendUrl": "http://backend.chat.svc:3000/events"});
        site.upgrade(&values).unwrap();
        site.shell("kubectl -n mqtt exec ciqadamq-1 -- ciqadamq check-config --production").unwrap();
        site.nodes(1)[0].user("u1");
        let dir = TempDir::new().unwrap();
        let backup = dir.path().join("broker.backup").display().to_string();
        site.shell(&format!("kubectl -n mqtt exec ciqadamq-1 -- ciqadamq backup - > {backup}")).unwrap();

        site.shell("kubectl -n mqtt delete statefulset ciqadamq --cascade=foreground").unwrap();
        let values = with(&values, "volume", json!({"name": "data-2"}));
        let awaiting = with(&values, "awaitRestore", true.into());
        let said = site.upgrade_with(&[], &awaiting).unwrap();
        assert!(said.contains("all pods await a restore"), "{said}");
        let notes = site.upgrade_with(&[], &awaiting).unwrap();

        // The stand-in for `kubectl exec` always passes its input on.
        site.follow(&notes.replace("exec -i", "exec").replace("broker.backup", &backup), "ciqadamq restore");
        site.check_members(3);
        site.kubelet.take_fewest_ready();
        site.upgrade(&values).unwrap();
        assert!(site.kubelet.take_fewest_ready() >= 2);
        assert_eq!(site.nodes(3)[2].rest.get("/api/v1/users/u1-token").status, 200);
    });
}
