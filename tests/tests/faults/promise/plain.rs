//! The run on plain defaults. Nobody declares a queue, and no acknowledged letter may be lost.

use serde_json::json;

use super::steps::{
    Step, chat, chat_for_a_moment, crash_workers, kill_leader, move_phones, pause_node, restart_node, wait_until,
};

use super::{Mqtt, Run};
use crate::actor::Mode;
use crate::violations::Kind;
use ciqadamq_tests::Random;

const FAULTS: [Step<Mqtt>; 9] = [
    ("workers crash at each point", crash_workers),
    ("all workers stop for a deployment", |run| interrupt_workers(run, Mode::Stopped)),
    ("all workers are killed", |run| interrupt_workers(run, Mode::Killed)),
    ("the backend gets a new password", change_password),
    ("phones change their networks", move_phones),
    ("the leader is killed", kill_leader),
    ("a node shuts down or is killed", restart_node),
    ("a node is paused", pause_node),
    ("all nodes are killed", kill_all_nodes),
];

pub fn round(order: &mut Random) -> Vec<Step<Mqtt>> {
    let mut steps = order.shuffled(FAULTS);
    // The backend's queue is protected from its first letter on.
    steps.insert(0, ("the phones begin to chat", chat));
    steps.push(("each device reads its epoch", move_phones));
    steps
}

/// The workers stay away until `status` names their absence, which takes longer than a plain group lasts.
fn interrupt_workers(run: &mut Run<Mqtt>, mode: Mode) {
    chat_for_a_moment(run);
    run.backend.workers.order(mode);
    wait_until(run, "the workers stop", || run.backend.workers.have_obeyed());
    chat(run);
    let name = run.backend.workers.reading.queue_name();
    run.violations.expect(Kind::Stuck, || {
        let problems = run.cluster[1].rest.get("/api/v1/problems").json()["problems"].take();
        let names_absence = |problem: &serde_json::Value| {
            let cause = problem["cause"].as_str().unwrap_or_default();
            problem["kind"] == "no_consumer"
                && problem["name"] == name
                && cause.contains("can start to lose messages in")
        };
        let is_named = problems.as_array().is_some_and(|all| all.iter().any(names_absence));
        is_named.then_some(()).ok_or_else(|| format!("status does not name the absence: {problems}"))
    });
    run.backend.workers.order(Mode::Running(None));
}

/// A new password keeps an input queue. It ends the workers' clean sessions, and their group must outlast that.
fn change_password(run: &mut Run<Mqtt>) {
    let password = format!("password-{}", run.random.below(1 << 40));
    chat_for_a_moment(run);
    run.cluster[1].rest.change_user(run.backend.workers.username(), &json!({"password": password}));
    run.backend.workers.set_password(&password);
    chat(run);
}

fn kill_all_nodes(run: &mut Run<Mqtt>) {
    chat_for_a_moment(run);
    run.cluster.ids().for_each(|node| run.cluster.kill(node));
    run.cluster.ids().for_each(|node| run.cluster[node].spawn());
    run.cluster.wait_ready();
    chat(run);
}
