//! Lists the stuck devices. Each node judges its own connections, so only its verdicts cross the network.

mod words;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use ciqadamq_core::{StuckDevice, StuckDevices, excerpt};

use crate::admin::connections::Connections;
use crate::base::env::Env;
use crate::base::recorder::{Awaited, Streak, Trouble};
use crate::delivery::cluster::surveys::{Call, DeviceChoice};
use crate::replica::{Replica, SKEW_TOLERATED};

/// The most devices in a node's response, and in the list.
pub(crate) const LISTED_MAX: usize = 1000;

/// Asks all nodes.
pub(crate) async fn list(connections: &Connections, choice: DeviceChoice) -> StuckDevices {
    let own = on_this_node(connections.env(), connections.sessions().replica(), &choice);
    let (others, unreachable) = connections.surveys().ask_others::<Vec<StuckDevice>>(&Call::Stuck(choice)).await;
    let mut items = choose(others.into_iter().flatten().chain(own).collect());
    let mut found = StuckDevices { has_more: items.len() > LISTED_MAX, ..StuckDevices::default() };
    items.truncate(LISTED_MAX);
    items.sort_by(|a, b| (&a.userid, &a.client_id).cmp(&(&b.userid, &b.client_id)));
    found.items = items;
    found.unreachable = unreachable;
    found
}

pub(super) fn on_this_node(env: &Env, replica: &Replica, choice: &DeviceChoice) -> Vec<StuckDevice> {
    let is_chosen = |Streak { device, .. }: &Streak| match choice {
        DeviceChoice::All => true,
        DeviceChoice::Userid(userid) => device.userid.as_deref() == Some(userid.as_str()),
        DeviceChoice::ClientId(client_id) => *device.client_id == *excerpt(client_id),
    };
    let streaks = env.recorder().proven_streaks(replica.log.now(), is_chosen);
    let current = streaks.into_iter().filter(|streak| !has_recovered(replica, streak) && !is_erased(replica, streak));
    choose(current.map(words::describe).collect())
}

/// The message may have been acknowledged on any node, or may have expired or been deleted.
fn has_recovered(replica: &Replica, streak: &Streak) -> bool {
    match streak.trouble {
        Trouble::Unacknowledged(Awaited::Logged { session, payload, .. }) => !replica.read(|state| {
            let own = state.session_by_id(session);
            own.is_some_and(|own| own.in_flight().any(|(_, delivery)| delivery.payload == payload))
        }),
        Trouble::Unacknowledged(Awaited::Direct { connection, packet_id, .. }) => replica
            .mailbox(connection)
            .is_none_or(|(mailbox, _)| mailbox.with(|state| state.queue.get_mut(packet_id).is_none())),
        Trouble::ProtocolError(_) | Trouble::PacketTooLarge | Trouble::Displaced => false,
    }
}

/// The log records an erasure and a ban as a logout.
fn is_erased(replica: &Replica, streak: &Streak) -> bool {
    let Some(userid) = &streak.device.userid else { return false };
    let logged_out_at = replica.read(|state| state.restriction(userid).logged_out_at);
    logged_out_at.is_some_and(|at| streak.last_at <= at + SKEW_TOLERATED)
}

/// Keeps the latest record of each device, and one device more than the list shows. Each userid's first device comes
/// before anybody's second.
fn choose(mut devices: Vec<StuckDevice>) -> Vec<StuckDevice> {
    devices.sort_by_key(|device| Reverse(device.last_at));
    let mut seen = HashSet::new();
    devices.retain(|device| seen.insert((device.userid.clone(), device.client_id.clone())));
    let mut counts = BTreeMap::new();
    let rank = |device: StuckDevice| {
        let count = counts.entry(device.userid.clone()).or_insert(0_usize);
        *count += 1;
        (*count, device)
    };
    let mut ranked: Vec<_> = devices.into_iter().map(rank).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(LISTED_MAX + 1).map(|(_, device)| device).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(userid: usize, number: usize, last_at: i64) -> StuckDevice {
        StuckDevice {
            userid: Some(userid.to_string()),
            client_id: number.to_string(),
            last_at,
            ..StuckDevice::default()
        }
    }

    #[test]
    fn a_long_list_keeps_the_latest_record_of_a_device_and_leaves_no_user_out() {
        let mut devices: Vec<_> = (0..2 * LISTED_MAX).map(|number| record(number / 10, number, 9)).collect();
        devices.extend([record(777, 0, 1), record(777, 0, 2)]);
        let chosen = choose(devices);
        assert_eq!(chosen.len(), LISTED_MAX + 1);
        let quiet = chosen.iter().filter(|device| device.userid.as_deref() == Some("777"));
        assert_eq!(quiet.map(|device| device.last_at).collect::<Vec<_>>(), [2]);
    }
}
