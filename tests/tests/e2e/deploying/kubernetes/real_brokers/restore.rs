//! The manual's restores for the chart and the manifests, and its move from the manifests to the chart.

use std::fs;

use ciqadamq_tests::{command, in_namespace, programs, random_token};
use tempfile::TempDir;

use super::site::Site;
use crate::deploying::kubernetes::MANIFESTS;
use crate::deploying::platforms::mailbox::Mailbox;
use crate::deploying::platforms::manual::{blocks, commands};

const VALUES: &str = "image: {repository: ciqadamq}\nmemory: 1Gi\n";
const BOTH_TEXTS: [&str; 2] = ["before the backup", "after the backup"];

#[test]
#[ignore = "takes three minutes"]
fn the_chart_restores_onto_new_volumes_and_can_return_to_the_old_ones() {
    in_namespace(|| {
        let operator = Operator::new();
        let values = format!("{VALUES}preset: chat\nbackendUrl: http://backend.chat.svc:3000/events\n");
        let [install] = commands("helm.md", "Helm");
        let [restore, go_back] = commands("helm.md", "Restoring a backup");
        let [new_keys] = blocks("helm.md", "Restoring a backup", "yaml");
        operator.write("my-values.yaml", &values);
        operator.shell(&install).unwrap();
        operator.shell("kubectl -n mqtt exec ciqadamq-1 -- ciqadamq check-config --production").unwrap();
        let mailbox = operator.back_up_between_two_texts();
        let service = || operator.site.plane.get("service/ciqadamq")["metadata"]["uid"].take();
        let first_service = service();

        operator.write("my-values.yaml", &format!("{values}{new_keys}"));
        let refusal = operator.shell(&install).unwrap_err();
        assert!(refusal.contains("the pods use the volumes `data`") && !refusal.contains("orphan"), "{refusal}");
        operator.restore(&restore);
        assert_eq!(operator.take(&mailbox), BOTH_TEXTS[..1]);

        operator.write("my-values.yaml", &format!("{values}{}", new_keys.replace("data-2", "data")));
        operator.shell(&go_back).unwrap();
        assert_eq!(operator.take(&mailbox), BOTH_TEXTS);
        assert_eq!(service(), first_service);
    });
}

#[test]
#[ignore = "takes three minutes"]
fn the_chart_takes_over_the_volumes_that_a_restore_of_the_manifests_has_kept() {
    in_namespace(|| {
        let operator = Operator::new();
        let keys = ["api-token", "repl-token", "pepper"].map(|key| format!("--from-literal={key}={}", random_token()));
        operator.shell(&format!("kubectl -n mqtt create secret generic ciqadamq {}", keys.join(" "))).unwrap();
        operator.shell("kubectl -n mqtt apply -k deploy/kubernetes").unwrap();
        let mailbox = operator.back_up_between_two_texts();

        let manifest = fs::read_to_string(format!("{MANIFESTS}/statefulset.yaml")).unwrap();
        let awaiting = manifest.replace(" env:\n", " env:\n            - {name: AWAIT_RESTORE, value: \"true\"}\n");
        operator.write("deploy/kubernetes/statefulset.yaml", &awaiting.replace("name: data", "name: data-2"));
        let [restore] = commands("kubernetes.md", "Restoring a backup");
        operator.restore(&restore);
        assert_eq!(operator.take(&mailbox), BOTH_TEXTS[..1]);

        // These values name the first volumes.
        operator.write("my-values.yaml", VALUES);
        let [adopt] = commands("helm.md", "Moving from the manifests");
        operator.shell(&adopt).unwrap();
        assert_eq!(operator.take(&mailbox), BOTH_TEXTS);
    });
}

/// A Kubernetes cluster, and a directory with a copy of `deploy`.
struct Operator {
    site: Site,
    home: TempDir,
}

impl Operator {
    fn new() -> Self {
        let operator = Self { site: Site::start(), home: TempDir::new().unwrap() };
        operator.shell(&format!("mkdir deploy && cp -rL {MANIFESTS} {MANIFESTS}/../helm deploy")).unwrap();
        operator
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).unwrap();
    }

    fn shell(&self, commands: &str) -> Result<String, String> {
        let home = self.home.path();
        let [helm, broker] = [programs::helm(), command(home)].map(|tool| tool.get_program().display().to_string());
        let tools = format!("helm() {{ env {helm} \"$@\"; }}\nciqadamq() {{ {broker} \"$@\"; }}");
        // The stand-in for `kubectl exec` always passes its input on.
        self.site.shell(&format!("cd {}\n{tools}\n{}", home.display(), commands.replace("exec -i", "exec")))
    }

    fn back_up_between_two_texts(&self) -> Mailbox {
        self.site.check_members(3);
        let node = self.site.nodes(1).remove(0);
        let mailbox = Mailbox::new(&node);
        mailbox.send(&node, BOTH_TEXTS[0]);
        self.shell("kubectl -n mqtt exec ciqadamq-1 -- ciqadamq backup - > complete.backup").unwrap();
        mailbox.send(&node, BOTH_TEXTS[1]);
        mailbox
    }

    /// Runs the commands with a truncated file, which must leave the pods alone, and then with the complete one.
    fn restore(&self, commands: &str) {
        let pod = || self.site.plane.get("pod/ciqadamq-1")["metadata"]["uid"].take();
        let first_pod = pod();
        self.shell(&format!("head -c -1 complete.backup > broker.backup\n{commands}")).unwrap_err();
        assert_eq!(pod(), first_pod);
        self.shell(&format!("cp complete.backup broker.backup\n{commands}")).unwrap();
    }

    fn take(&self, mailbox: &Mailbox) -> Vec<String> {
        self.site.check_members(3);
        mailbox.take(&self.site.nodes(1)[0])
    }
}
