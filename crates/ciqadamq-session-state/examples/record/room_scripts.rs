//! Scripted logs that cross the limits of lists of users, and of the events that outlive their messages.

use ciqadamq_core::LISTED_USERS_MAX;
use ciqadamq_session_state::{Ack, DiscardCause, ListedUser, Operation, Publication, Refusal, Request};

use crate::history::History;
use crate::script::{BACKEND, message, names};

/// The longest list reaches its users, and a longer one is refused. So is one whose copies do not fit into the store.
pub fn largest_room(log: &mut History) {
    const WITH_SESSIONS: usize = 20;
    log.add_offline(&[BACKEND], "$events/offline/+", Some("g"));
    let members = names("m", WITH_SESSIONS);
    log.log_in(&members, 10);
    members.iter().for_each(|member| log.add_subscription(member, &format!("u/{member}"), None));
    members.iter().for_each(|member| log.log_out(member));
    log.change_settings(|policy| policy.work_per_entry = 100);

    log.publish_to_room(LISTED_USERS_MAX + 1);
    assert_eq!(log.refused(Refusal::Invalid), 1);
    log.limits.store_bytes = 500;
    log.publish_to_room(WITH_SESSIONS);
    assert_eq!(log.refused(Refusal::StoreFull), 1);
    log.limits.store_bytes = 0;
    log.publish_to_room(LISTED_USERS_MAX);
    log.wait(0);
    assert!(members.iter().all(|member| log.session_of(member).queued() == 1));
    assert_eq!(log.state.queued_in_groups(), LISTED_USERS_MAX);
}

/// Unread receipts stand behind more push events than one search passes. Only the receipts have outlived their messages.
pub fn outlived_events(log: &mut History) {
    const SEARCH_LEN: usize = 64;
    const PER_ROUND: usize = 40;
    log.limits.store_messages = 600;
    log.add_offline(&[BACKEND], "$events/#", Some("g"));
    log.add_offline(&["absent"], "absent", None);
    log.log_in(&["phone"], 100);
    log.add_subscription("phone", "phone", None);
    log.publish_times(SEARCH_LEN + 10, &message("absent", 10));
    log.commit();

    let mut outlived = 0;
    for round in 0..16 {
        // The smaller budget ends the search among the push events.
        log.change_settings(|policy| policy.work_per_entry = if round % 2 == 0 { 2000 } else { 20 });
        log.publish_times(PER_ROUND, &message("phone", 10));
        log.commit();
        outlived += log.discarded(DiscardCause::Outlived);
        let sent = log.session_of("phone").in_flight();
        let acks = sent.map(|(packet_id, _)| (u64::from(packet_id.get()) - 1, Ack::Settled)).collect();
        log.ask("phone", Request::Acknowledge(acks));
        log.commit();
    }
    assert!(outlived > SEARCH_LEN as u64, "{outlived}");
    assert_eq!(log.session_of("absent").queued(), SEARCH_LEN + 10);
}

impl History {
    /// Sends one message to the users `m0`, `m1` and so on, and commits.
    fn publish_to_room(&mut self, size: usize) {
        let listed = |userid: String| ListedUser { userid: userid.into(), is_reached_directly: false, members: vec![] };
        let mut publication = Publication::new(message("u/{userid}", 10));
        publication.users = names("m", size).into_iter().map(listed).collect();
        self.operate(Operation::Publish(None, Box::new(publication)));
        self.commit();
    }
}
