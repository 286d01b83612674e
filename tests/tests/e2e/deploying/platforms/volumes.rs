//! The manual's restore and move of the three nodes of Compose.

use std::fs;

use ciqadamq_tests::{Random, Traffic, eventually, in_namespace};

use super::compose::Project;
use super::engine::Engine;
use super::machine::Machine;
use super::mailbox::Mailbox;
use super::manual::commands;

const APPLICATION: &str = "
services:
  database: {image: postgres, volumes: ['database:/var/lib/postgresql/data']}
volumes:
  database:
";

#[test]
fn a_restore_touches_only_the_nodes_and_keeps_their_old_data_until_it_is_deleted() {
    in_namespace(|| {
        let machine = Machine::new();
        let project = Project::with_preset("PRESET_BACKEND_URL=");
        project.edit(".env", "docker-compose.chat.yml\n", "docker-compose.chat.yml:application.yml\n");
        project.write("application.yml", APPLICATION);
        let mut site = Engine::started(&machine, project);
        let rows = site.volume("database").join("rows");
        fs::write(&rows, "the application's data").unwrap();
        let [backup] = commands("backup.md", "Containers and pipes");
        let [restore, delete_old, undo] = commands("containers.md", "Restoring a backup");

        let [node, ..] = site.ready_nodes();
        let mailbox = Mailbox::new(&node);
        mailbox.send(&node, "before the backup");
        site.shell(&backup).unwrap();
        mailbox.send(&node, "after the backup");

        let complete = fs::read(site.project.path("broker.backup")).unwrap();
        fs::write(site.project.path("broker.backup"), &complete[..complete.len() - 1]).unwrap();
        site.shell(&restore).unwrap_err();
        assert!(site.shell(&undo).unwrap_err().contains("no node has data from before a restore"));
        assert_eq!(site.changed, [""; 0]);
        fs::write(site.project.path("broker.backup"), complete).unwrap();

        site.shell(&restore).unwrap();
        site.ready_nodes();
        assert_eq!(mailbox.take(&node), ["before the backup"]);
        assert!(site.shell(&restore).unwrap_err().contains("run undo-restore or delete-old first"));
        site.shell(&undo).unwrap();
        site.ready_nodes();
        assert_eq!(mailbox.take(&node), ["before the backup", "after the backup"]);

        // One node has lost its disk.
        site.shell("docker compose stop node2").unwrap();
        for store in ["users", "sessions"] {
            fs::remove_dir_all(site.volume("node2").join(store)).unwrap();
        }
        assert!(site.shell(&delete_old).unwrap_err().contains("node2 is not ready"));
        site.shell(&restore).unwrap();
        site.ready_nodes();
        site.shell(&delete_old).unwrap();
        assert!(!site.volume("node1").join("old").exists());
        assert_eq!(mailbox.take(&node), ["before the backup"]);

        assert!(site.changed.iter().all(|service| service.starts_with("node")), "{:?}", site.changed);
        assert_eq!(fs::read_to_string(rows).unwrap(), "the application's data");
    });
}

#[test]
fn a_move_under_traffic_loses_nothing_and_the_old_nodes_cannot_start() {
    in_namespace(|| {
        let machine = Machine::new();
        let project = || Project::with_preset("PRESET_BACKEND_URL=");
        let mut old = Engine::started(&machine, project());
        let mut new = Engine::new(&machine, project());
        let [move_out, move_in, give_up] = commands("move.md", "Three nodes with Compose");
        let nodes = old.ready_nodes();
        let mailbox = Mailbox::new(&nodes[0]);
        let traffic = Traffic::start(&nodes, &mut Random::from_env());
        mailbox.send(&nodes[0], "before the first try");

        old.shell(&move_out).unwrap();
        assert!(old.shell(&move_out).unwrap_err().contains("it has moved already"));
        old.shell(&format!("rm -r broker-volumes && {give_up}")).unwrap();
        traffic.wait_progress();
        mailbox.send(&nodes[0], "before the move");
        assert!(old.shell(&format!("mkdir broker-volumes; {move_out}")).unwrap_err().contains("File exists"));

        old.shell(&format!("rmdir broker-volumes && {move_out}")).unwrap();
        old.shell("docker compose up -d").unwrap();
        for name in ["node1", "node2", "node3"] {
            eventually("the old node exits", || old.node(name).has_failed().then_some(()));
        }
        let transfer = format!("cp -r {} .", old.project.path("broker-volumes").display());
        // The new host takes over the addresses, as it would by DNS.
        old.shell("docker compose stop node1 node2 node3 haproxy").unwrap();

        let refusal = new.shell(&format!("{transfer}; : > broker-volumes/node3.tar; {move_in}")).unwrap_err();
        assert!(refusal.contains("node3.tar: FAILED") && new.changed.is_empty(), "{refusal}");
        new.shell(&format!("{transfer}; {move_in}")).unwrap();
        new.ready_nodes();
        assert!(new.shell(&move_in).unwrap_err().contains("its volume has data already"));
        traffic.finish();
        assert_eq!(mailbox.take(&nodes[2]), ["before the first try", "before the move"]);
    });
}
