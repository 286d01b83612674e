use super::*;

const MB: u64 = 1_000_000;

/// A node with a limit of 1,000 MB.
fn using(megabytes: u64) -> Sample {
    let used_bytes = megabytes * MB;
    Sample {
        used_bytes,
        limit_bytes: 1000 * MB,
        own_bytes: used_bytes,
        input_bytes: 0,
        output_bytes: 0,
        unstored_bytes: 0,
        store_bytes: 0,
        connections: 0,
    }
}

#[test]
fn queues_are_shed_again_only_after_growth_or_a_pause() {
    let mut pressure = Pressure::default();
    let start = Instant::now();
    let excess = [(0, 750), (0, 760), (1, 765), (1, 780), (2, 780), (3, 780)]
        .map(|(secs, used)| pressure.review(using(used), start + Duration::from_secs(secs)).shedding)
        .map(|goal| goal.map(|goal| goal.excess_bytes as u64));
    assert_eq!(excess, [None, Some(160 * MB), None, Some(180 * MB), None, Some(180 * MB)]);
}

#[test]
fn large_messages_wait_for_seconds_while_the_shedding_can_free_unstored_ones() {
    let (mut pressure, start) = (Pressure::default(), Instant::now());
    let holds =
        [(0, 740, 500), (1, 890, 110), (2, 760, 130), (5, 760, 130), (6, 760, 130)].map(|(secs, used, unstored)| {
            let sample = Sample { unstored_bytes: unstored * MB, ..using(used) };
            pressure.review(sample, start + Duration::from_secs(secs)).holds_large_messages
        });
    assert_eq!(holds, [false, false, true, true, false]);
}

#[test]
fn the_alarm_lasts_until_the_memory_has_clearly_fallen_and_lets_clients_in() {
    let mut pressure = Pressure::default();
    let verdicts = [890, 910, 890, 870].map(|used| pressure.review(using(used), Instant::now()));
    assert!(verdicts.iter().all(|verdict| !verdict.refuses_untrusted));
    assert_eq!(verdicts.map(|verdict| verdict.alarm.is_on), [false, true, true, false]);
    assert!(pressure.review(using(980), Instant::now()).is_exhausted);
    let unlimited = pressure.review(Sample { limit_bytes: 0, ..using(1 << 20) }, Instant::now());
    assert!(!unlimited.alarm.is_on && !unlimited.refuses_untrusted);
}

#[test]
fn a_flood_of_connections_is_refused_before_it_raises_the_alarm() {
    let mut pressure = Pressure::default();
    let mut sample = using(100);
    while !pressure.review(sample, Instant::now()).refuses_untrusted {
        sample.connections += 1;
        sample.used_bytes += CONNECTION_BYTES;
    }
    assert_eq!(sample.used_bytes / MB, 860);
    assert!(!pressure.review(sample, Instant::now()).is_exhausted);
    sample.connections -= 1;
    assert!(!pressure.review(sample, Instant::now()).refuses_untrusted);
}

#[test]
fn the_alarm_leaves_room_for_a_password_hash() {
    let levels = [(128, 20), (512, 20), (128, 500)].map(|(limit, hash)| {
        let sample = |used| Sample { limit_bytes: limit * MB, ..using(used) };
        (0..limit).find(|used| Pressure::new(hash * MB).review(sample(*used), Instant::now()).alarm.is_on)
    });
    assert_eq!(levels, [Some(103), Some(461), Some(87)]);
}

#[test]
fn a_large_node_holds_entries_back_only_beyond_its_alarm_and_a_small_one_earlier() {
    let levels = [128, 1000].map(|limit| {
        let sample = |used| Sample { limit_bytes: limit * MB, ..using(used) };
        (0..limit).find(|used| Pressure::default().review(sample(*used), Instant::now()).is_almost_exhausted)
    });
    assert_eq!(levels, [Some(112), Some(951)]);
}

#[test]
fn buffers_get_the_memory_that_is_left_within_their_limits() {
    let budgets = [(100, 0), (600, 0), (650, 50), (950, 10)].map(|(used, buffered)| {
        let sample = Sample { output_bytes: buffered * MB, ..using(used) };
        Pressure::default().review(sample, Instant::now()).buffered_bytes_max / MB
    });
    assert_eq!(budgets, [250, 100, 100, 40]);
}

#[test]
fn texts_go_on_while_other_processes_or_messages_in_transit_explain_the_alarm() {
    let pauses = |sample| {
        let alarm = Pressure::default().review(sample, Instant::now()).alarm;
        assert!(alarm.is_on);
        (alarm.pauses_messages, alarm.pauses_uploads)
    };
    assert_eq!(pauses(using(920)), (true, true));
    assert_eq!(pauses(Sample { input_bytes: 30 * MB, ..using(920) }), (true, true));
    assert_eq!(pauses(Sample { input_bytes: 50 * MB, ..using(920) }), (false, false));
    assert_eq!(pauses(Sample { output_bytes: 500 * MB, ..using(960) }), (false, true));
    assert_eq!(pauses(Sample { own_bytes: 100 * MB, ..using(920) }), (false, false));
    assert_eq!(pauses(Sample { own_bytes: 100 * MB, ..using(980) }), (true, true));
    // Only the messages themselves can free this memory.
    assert_eq!(pauses(Sample { input_bytes: 500 * MB, ..using(980) }), (false, true));
}

#[test]
fn beside_another_process_a_growing_store_stops_while_its_consumers_can_still_log_in() {
    let mut pressure = Pressure::default();
    let mut pauses = |own: u64| {
        let sample = Sample { own_bytes: own * MB, store_bytes: 3 * own * MB, ..using(700 + own) };
        pressure.review(sample, Instant::now()).alarm.pauses_messages
    };
    assert_eq!((100..300).find(|own| pauses(*own)), Some(202));
    assert!(!pauses(195), "the consumers have taken some messages");
}

#[test]
fn beside_another_process_neither_connections_nor_pictures_on_the_disk_stop_the_texts() {
    for (memory_step, store_step) in [(MB, 0), (0, MB)] {
        let mut pressure = Pressure::default();
        for step in 0..50 {
            let own_bytes = 200 * MB + step * memory_step;
            let sample =
                Sample { own_bytes, used_bytes: 710 * MB + own_bytes, store_bytes: step * store_step, ..using(0) };
            let alarm = pressure.review(sample, Instant::now()).alarm;
            assert!(alarm.is_on && !alarm.pauses_messages, "step {step}");
        }
    }
}

#[test]
fn memory_that_messages_have_just_freed_does_not_count_as_stored() {
    let mut pressure = Pressure::default();
    let start = Instant::now();
    let pauses = [(0, 500), (1, 0), (2, 0)].map(|(secs, output)| {
        let sample = Sample { output_bytes: output * MB, ..using(920) };
        pressure.review(sample, start + Duration::from_secs(secs)).alarm.pauses_messages
    });
    assert_eq!(pauses, [false, false, true]);
}

#[test]
fn paused_uploads_are_shed_unless_the_store_has_raised_the_alarm() {
    let kept = [960, 100].map(|own| {
        let sample = Sample { own_bytes: own * MB, ..using(960) };
        Pressure::default().review(sample, Instant::now()).shedding.map(|goal| goal.kept_bytes as u64 / MB)
    });
    assert_eq!(kept, [Some(60), Some(10)]);
}
