//! The limit of the store's memory, the sessions' part of it, and limits that wait.

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::*;

use crate::rig::chat::{ROOMY, device, rig, worker};
use crate::rig::{Rig, policy};
use crate::rooms::{PUSH_WORKER, room_message};
use crate::values::*;

const LIMIT: u64 = 200_000;
const CONFIGURED: Limits = Limits { store_memory: MemoryLimit::Configured(LIMIT), ..ROOMY };

fn unchecked(overflow: Overflow, limits: Limits) -> Rig {
    let mut rig = rig(overflow, limits);
    rig.checks_entries = false;
    rig
}

/// Gives 20 absent devices texts in turn, and returns how many were accepted before the first refusal.
fn send_texts(rig: &mut Rig, count: usize) -> usize {
    numbers(0..20).iter().for_each(|name| rig.offline(name));
    let is_accepted =
        |number: &usize| rig.publish(message(&(number % 20).to_string(), Q1, &number.to_string())).is_ok();
    (0..count).take_while(is_accepted).count()
}

fn publish_as_backend(rig: &mut Rig) -> Result<Reply, Refusal> {
    let device = rig.state().usage().messages % 20;
    rig.node.submit(Command::Publish(Box::new(message(&device.to_string(), Q1, "over REST")))).unwrap();
    rig.reply()
}

/// Lets one device subscribe until the sessions take this much memory.
fn subscribe_until(rig: &mut Rig, bytes: u64) {
    rig.connect(device("busy", "bob"), 1);
    while rig.state().memory_use().sessions < bytes {
        let room = format!("room/{}", rig.state().memory_use().sessions);
        rig.request("busy", Request::Subscribe(subscription(&room, Q1))).unwrap();
    }
}

fn memory(rig: &Rig) -> u64 {
    rig.state().memory_use().total()
}

/// A page load of a web app that takes a new Client Identifier each time.
fn load_page(rig: &mut Rig, userid: &str, number: usize) -> Result<(), Refusal> {
    let client_id = format!("{userid}-{number}");
    rig.now += 1000;
    rig.try_connect(device(&client_id, userid), CLIENT)?;
    rig.request(&client_id, Request::Subscribe(subscription(&format!("chat/{userid}/#"), Q1))).unwrap();
    rig.disconnect(&client_id);
    Ok(())
}

#[test]
fn a_store_that_has_filled_its_memory_drops_its_oldest_texts() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    assert_eq!(send_texts(&mut rig, 6000), 6000);
    rig.check();
    assert!((LIMIT - MESSAGE_MEMORY..=LIMIT).contains(&memory(&rig)), "{}", memory(&rig));
    let kept = rig.state().usage().messages as usize;
    assert_eq!(rig.state().evicted() as usize, 6000 - kept);
    assert_eq!(rig.fetch("19").last().unwrap(), "5999");
}

#[test]
fn a_store_that_may_not_drop_refuses_at_its_memory() {
    let derived = Limits { store_memory: MemoryLimit::Derived(LIMIT), ..ROOMY };
    for (overflow, limits) in [(Overflow::Refuse, CONFIGURED), (Overflow::DropOldest, derived)] {
        let mut rig = unchecked(overflow, limits);
        let accepted = send_texts(&mut rig, 6000);
        rig.check();
        assert!((LIMIT - MESSAGE_MEMORY..=LIMIT).contains(&memory(&rig)), "{}", memory(&rig));
        assert_eq!((rig.state().usage().messages as usize, rig.overflows), (accepted, 0));

        rig.subscriber(device("online", "online"), &["online"]);
        assert_eq!(rig.publish(message("online", Q1, "the reserve is for this")), Ok(Reply::Published(1)));
        assert!(rig.state().is_full(&limits));
    }
}

#[test]
fn many_sessions_leave_the_messages_half_of_a_derived_limit() {
    let derived = Limits { store_memory: MemoryLimit::Derived(LIMIT), ..ROOMY };
    let mut rig = unchecked(Overflow::DropOldest, derived);
    (0..200).for_each(|number| load_page(&mut rig, "ann", number).unwrap());
    assert!(memory(&rig) > LIMIT && !rig.state().is_full(&derived));
    assert_eq!(send_texts(&mut rig, 6000) as u64, LIMIT / 2 / MESSAGE_MEMORY);
}

#[test]
fn a_derived_limit_that_waits_delays_no_other() {
    let old = Limits { store_messages: 10_000, ..ROOMY };
    let mut rig = unchecked(Overflow::DropOldest, old);
    send_texts(&mut rig, 3000);
    let raised = Limits { store_messages: 20_000, ..old };
    let wanted = Limits { store_memory: MemoryLimit::Derived(LIMIT), ..raised };
    assert_eq!(rig.state().next_limits(&wanted, LATEST_VERSION), raised);
}

#[test]
fn the_unread_events_of_a_room_leave_the_private_texts_their_memory() {
    let limits = Limits { store_memory: MemoryLimit::Configured(2_000_000), ..ROOMY };
    let mut rig = unchecked(Overflow::DropOldest, limits);
    let change = GroupChange::DeclareWork(GroupDeclaration::default(), Some(WorkSettings::default()));
    rig.operate(Operation::ChangeGroup(subscription(PUSH_WORKER, Q1).key, Box::new(change))).unwrap();
    assert_eq!(send_texts(&mut rig, 1000), 1000);
    // These members have no device, so only their push events hold the room's messages.
    let members = numbers(1000..1200);
    for _ in 0..400 {
        rig.publish_to_room(&members, room_message("room", 200)).unwrap();
    }
    rig.check();
    assert!(memory(&rig) < 1_500_000, "{}", memory(&rig));
    assert_eq!(rig.fetch("0").len(), 50);
}

#[test]
fn abandoned_sessions_give_way_to_new_ones_and_leave_the_messages_their_part() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    rig.offline("phone");
    rig.publish(message("phone", Q1, "kept")).unwrap();
    for number in 0..1000 {
        assert_eq!(load_page(&mut rig, ["ann", "bob"][number % 2], number), Ok(()));
    }
    rig.check();
    assert!(rig.state().memory_use().sessions <= LIMIT / 2);
    assert!(rig.state().session("ann-998").is_some() && rig.state().session("ann-0").is_none());
    assert_eq!(load_page(&mut rig, "newcomer", 0), Ok(()));
    assert_eq!(rig.fetch("phone"), ["kept"]);
}

#[test]
fn without_a_session_that_may_end_only_the_backend_and_clean_sessions_get_a_new_one() {
    for (overflow, sessions_per_user) in [(Overflow::Refuse, 1000), (Overflow::DropOldest, 5)] {
        let mut rig = unchecked(overflow, CONFIGURED);
        let load = |number: usize| load_page(&mut rig, &(number / sessions_per_user).to_string(), number).err();
        let (admitted, refusal) = (0..1000).map(load).enumerate().find(|(_, refusal)| refusal.is_some()).unwrap();
        assert_eq!((refusal, rig.state().session_count()), (Some(Refusal::SessionsFull), admitted));

        assert_eq!(load_page(&mut rig, "0", 0), Ok(()));
        rig.connect(worker("backend"), 1);
        rig.connect(Attach { owner: owner("guest", 1), ..clean("page") }, 1);
        assert_eq!(rig.try_connect(device("page", "guest"), CLIENT), Err(Refusal::SessionsFull));
        assert!(rig.state().session("page").unwrap().connection().is_some());
    }
}

#[test]
fn the_user_with_most_absent_sessions_gives_way_before_one_with_six_devices() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    (0..6).for_each(|number| load_page(&mut rig, "ann", number).unwrap());
    (0..300).for_each(|number| load_page(&mut rig, "web", number).unwrap());
    rig.check();
    assert!((0..6).all(|number| rig.state().session(&format!("ann-{number}")).is_some()));
    assert!(rig.state().session("web-0").is_none());
}

#[test]
fn closed_tabs_end_before_an_older_phone_and_connected_sessions_do_not_count() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    (0..3).for_each(|number| load_page(&mut rig, "ann", number).unwrap());
    for tab in 0..100 {
        let client_id = format!("tab-{tab}");
        rig.try_connect(Attach { expiry_secs: 120, ..device(&client_id, "ann") }, CLIENT).unwrap();
        rig.disconnect(&client_id);
    }
    (0..8).for_each(|page| rig.connect(Attach { owner: owner("ann", 1), ..clean(&format!("page-{page}")) }, 1));
    let refusal = (0..100).find_map(|user| load_page(&mut rig, &user.to_string(), 0).err());
    assert_eq!(refusal, Some(Refusal::SessionsFull));
    rig.check();
    assert!((0..3).all(|number| rig.state().session(&format!("ann-{number}")).is_some()));
}

#[test]
fn an_app_that_opens_and_closes_rooms_ends_no_session() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    (0..100).for_each(|number| load_page(&mut rig, "web", number).unwrap());
    rig.connect(device("phone", "ann"), 1);
    let sessions = rig.state().session_count();
    for room in numbers(0..50) {
        rig.request("phone", Request::Subscribe(subscription(&room, Q1))).unwrap();
    }
    assert!(rig.state().memory_use().sessions > new_sessions_max(LIMIT));
    assert_eq!(rig.state().session_count(), sessions);
}

#[test]
fn subscriptions_and_a_full_table_of_keys_leave_the_messages_a_quarter() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    rig.commit(vec![Change::ConfigureKeys(1000)]);
    rig.connect(device("ann", "ann"), 1);
    rig.connect(worker("backend"), 1);
    let state = rig.state();
    let left = LIMIT / 4 * 3 - 1000 * KEY_MEMORY - state.memory_use().sessions;
    let has_room = |name: &str, bytes: u64| state.has_room_for_subscriptions(state.session(name).unwrap(), bytes);
    assert_eq!([has_room("ann", left), has_room("ann", left + 1), has_room("backend", LIMIT)], [true, false, true]);
}

#[test]
fn a_key_waits_if_it_would_leave_too_little_room_for_subscriptions() {
    let derived = Limits { store_memory: MemoryLimit::Derived(LIMIT / 2), ..ROOMY };
    for old in [ROOMY, derived] {
        let mut rig = unchecked(Overflow::DropOldest, old);
        rig.commit(vec![Change::ConfigureKeys(1000)]);
        subscribe_until(&mut rig, LIMIT / 2);
        assert!(memory(&rig) + 1000 * KEY_MEMORY < LIMIT / 4 * 3);
        assert_eq!(rig.state().next_limits(&CONFIGURED, LATEST_VERSION), old);
    }
}

#[test]
fn a_publish_during_a_restore_drops_no_restored_message() {
    let mut full = unchecked(Overflow::DropOldest, CONFIGURED);
    send_texts(&mut full, 6000);
    let mut accepted = 0;
    let rig = full.restored_with(|rig| {
        // No client can connect yet, but the backend can publish over REST until it has used its reserve.
        accepted = (0..1000).take_while(|_| publish_as_backend(rig).is_ok()).count() as u64;
        assert_eq!(publish_as_backend(rig), Err(Refusal::StoreFull));
    });
    assert_eq!((rig.state().usage().messages, rig.state().evicted()), (full.state().usage().messages + accepted, 0));
}

#[test]
fn a_restore_into_a_smaller_store_ends_no_session_and_a_new_one_ends_only_its_like() {
    let mut large = unchecked(Overflow::DropOldest, ROOMY);
    (0..70).for_each(|number| load_page(&mut large, "ann", number).unwrap());
    large.limits = CONFIGURED;
    let mut rig = large.restored();
    assert_eq!(rig.state().session_count(), 70);
    load_page(&mut rig, "bob", 0).unwrap();
    assert!((69..=70).contains(&rig.state().session_count()));

    subscribe_until(&mut rig, LIMIT / 100 * 74);
    let sessions = rig.state().session_count();
    load_page(&mut rig, "eve", 0).unwrap();
    assert_eq!(rig.state().session_count(), sessions - 1);
}

#[test]
fn a_store_that_refuses_takes_its_own_backup_with_the_reserve() {
    let mut full = unchecked(Overflow::Refuse, CONFIGURED);
    send_texts(&mut full, 0);
    subscribe_until(&mut full, LIMIT / 5 * 3);
    while publish_as_backend(&mut full).is_ok() {}
    assert!(memory(&full) > LIMIT + LIMIT / 11);
    assert_eq!(full.restored().state().usage().messages, full.state().usage().messages);
}

#[test]
fn abandoned_sessions_give_way_to_fewer_new_ones_with_more_subscriptions() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    (0..100).for_each(|number| load_page(&mut rig, "web", number).unwrap());
    for page in numbers(0..100) {
        rig.try_connect(device(&page, "web"), CLIENT).unwrap();
        for room in numbers(0..6) {
            assert!(rig.state().has_room_for_subscriptions(rig.state().session(&page).unwrap(), 500), "{page}");
            rig.request(&page, Request::Subscribe(subscription(&room, Q1))).unwrap();
        }
        rig.disconnect(&page);
    }
    rig.check();
}

#[test]
fn the_backends_share_leaves_the_devices_half_of_the_memory_beside_the_sessions() {
    let mut rig = unchecked(Overflow::DropOldest, CONFIGURED);
    rig.absent_worker("backend", "$share/g/chatsync/+");
    assert_eq!(send_texts(&mut rig, 700), 700);
    subscribe_until(&mut rig, LIMIT / 100 * 53);
    let text = || message("chatsync/ann", Q1, "text");
    let accepted = (0..6000).take_while(|_| rig.publish_as("ann", text()).is_ok()).count();
    rig.check();
    let share = rig.state().backend_load().ratio(&rig.state().limits_of_queues(&CONFIGURED));
    assert!((0.49..0.53).contains(&share), "{accepted} texts take {share}");
    assert_eq!((rig.state().evicted(), rig.fetch("0").len()), (0, 35));
}

#[test]
fn a_lower_limit_waits_until_the_store_is_below_three_quarters_of_it() {
    let old = Limits { store_messages: 10_000, store_bytes: 1 << 30, ..ROOMY };
    let mut rig = unchecked(Overflow::DropOldest, old);
    send_texts(&mut rig, 3000);
    let Usage { bytes, memory, .. } = rig.state().charged();
    let next = |wanted: Limits| rig.state().next_limits(&wanted, LATEST_VERSION);
    let with_memory = |bytes: u64| Limits { store_memory: MemoryLimit::Configured(bytes), ..old };
    for waiting in [Limits { store_messages: 4000, ..old }, Limits { store_bytes: bytes, ..old }, with_memory(memory)] {
        assert_eq!(next(waiting), old);
    }
    let at_once = [Limits { store_messages: 4002, queue_messages: 7, ..old }, Limits { store_bytes: 0, ..old }];
    for wanted in at_once.into_iter().chain([with_memory(2 * memory)]) {
        assert_eq!(next(wanted), wanted);
    }
    // A larger store needs its limit of memory first.
    assert_eq!(next(Limits { store_messages: 1 << 30, store_bytes: 0, ..with_memory(memory) }), old);
}

#[test]
fn a_first_limit_of_memory_does_not_wait_for_sessions_above_their_part_and_ends_none() {
    let mut rig = unchecked(Overflow::DropOldest, ROOMY);
    (0..70).for_each(|user| load_page(&mut rig, &user.to_string(), 0).unwrap());
    assert!(rig.state().memory_use().sessions > LIMIT / 2);
    assert_eq!(rig.state().next_limits(&CONFIGURED, LATEST_VERSION), CONFIGURED);
    rig.limits = CONFIGURED;
    assert_eq!(load_page(&mut rig, "0", 0), Ok(()));
    assert_eq!(rig.state().session_count(), 70);
    assert!(rig.state().has_room_for_subscriptions(rig.state().session("0-0").unwrap(), 1000));
}

#[test]
fn a_key_above_the_derived_limit_applies_at_once_to_a_store_that_has_reached_that() {
    let derived = Limits { store_memory: MemoryLimit::Derived(LIMIT / 10 * 9), ..ROOMY };
    let mut rig = unchecked(Overflow::Refuse, derived);
    assert!(send_texts(&mut rig, 6000) < 6000);
    assert_eq!(rig.state().next_limits(&CONFIGURED, LATEST_VERSION), CONFIGURED);
}

#[test]
fn below_version_10_the_store_keeps_the_limits_of_the_last_entry() {
    let old = Limits { store_messages: 100, ..ROOMY };
    let wanted = Limits { store_messages: 1000, queue_messages: 7, ..CONFIGURED };
    let rig = Rig::with_version(9, policy(256, 100), old);
    assert_eq!(rig.state().next_limits(&wanted, 9), Limits { queue_messages: 7, ..old });
    assert_eq!(rig.state().next_limits(&wanted, 10), wanted);
    assert_eq!(State::default().next_limits(&wanted, 9), Limits { store_memory: MemoryLimit::None, ..wanted });
}
