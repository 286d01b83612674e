//! Shows that no rule is superfluous: with each one switched off, one of the other tests fails.

use std::cell::Cell;
use std::panic::catch_unwind;

use super::{bad_texts, hangs, load, outages, rules};
use crate::health::Rule;

thread_local! {
    static SWITCHED_OFF: Cell<Option<Rule>> = const { Cell::new(None) };
}

impl Rule {
    pub(in crate::health) fn holds(self) -> bool {
        SWITCHED_OFF.get() != Some(self)
    }
}

/// Declares the test that misses each rule. The `match` does not compile if a rule has none.
macro_rules! missed_by {
    ($($rule:ident: $test:path,)*) => {
        const RULES: &[Rule] = &[$(Rule::$rule),*];

        fn run_test_of(rule: Rule) {
            match rule {
                $(Rule::$rule => $test(),)*
            }
        }
    };
}

missed_by! {
    ProbesWithEmptyList: outages::with_batches_an_outage_of_any_kind_and_length_fails_no_text,
    SparesFirstFailure: outages::with_batches_an_outage_of_any_kind_and_length_fails_no_text,
    CountsSenders: outages::a_deployment_that_fails_every_text_is_critical_and_its_rollback_resumes_the_chats,
    IgnoresRetries: bad_texts::the_retries_of_many_bad_texts_are_not_critical_once_a_good_one_is_done,
    PausesProbes: outages::probes_follow_retry_after_for_up_to_a_minute,
    ObeysRetryAfter: outages::probes_follow_retry_after_for_up_to_a_minute,
    PassesFreshMessages: bad_texts::a_good_text_does_not_wait_between_runs_of_bad_ones,
    StopsWhenUnreachable: outages::a_deployment_with_many_waiting_senders_gets_few_requests,
    FetchesRetries: outages::a_deployment_that_fails_every_text_is_critical_and_its_rollback_resumes_the_chats,
    ResumesAfterOutage: outages::without_batches_the_probes_of_an_outage_do_not_wait_after_it,
    LimitsEvents: load::two_hundred_pushes_of_three_seconds_leave_one_of_five_workers_to_the_texts,
    CountsHeldEvents: load::a_provider_that_begins_to_hang_between_two_rooms_leaves_a_worker_to_the_texts,
    BacksOff: load::a_proxy_that_refuses_requests_beyond_its_workers_delays_little,
    DoubtsSingleRefusals: bad_texts::without_batches_an_application_that_fails_every_second_text_keeps_its_requests,
    IgnoresEarly504: outages::a_gateway_that_responds_with_504_at_once_does_not_slow_the_recovery,
    SpreadsItems: hangs::one_of_forty_texts_that_hangs_delays_at_most_a_quarter_of_the_others,
    ShrinksLists: load::lists_get_shorter_when_the_only_worker_slows_down,
    AllowsForDistance: load::a_distant_backend_gets_lists_too,
    AwaitsSlowest: load::concurrent_pushes_keep_their_lists_although_some_are_slow,
    IsolatesSuspects: bad_texts::a_good_text_does_not_wait_between_runs_of_bad_ones,
    RotatesLines: load::a_retry_does_not_wait_for_the_end_of_a_backlog,
    HalvesRetries: bad_texts::a_first_retry_does_not_wait_behind_forty_senders_whose_requests_hang,
    ExemptsFirstRetry: bad_texts::a_first_retry_does_not_wait_behind_forty_senders_whose_requests_hang,
    LimitsRetryBytes: rules::expired_messages_and_retries_beyond_half_of_the_bytes_leave_the_window,
    RemembersHistory: bad_texts::a_text_that_crashes_a_slowly_starting_application_is_parked_despite_the_handovers,
    IsolatesTimeouts: hangs::the_others_in_a_list_need_no_worker_to_be_killed,
    LimitsTimeouts: hangs::ten_of_forty_texts_that_hang_cost_the_others_less_than_a_timeout_each,
    WidensTimeouts: hangs::the_items_of_full_lists_that_have_timed_out_get_more_and_more_requests,
    RanksByTimeouts: hangs::a_text_that_has_timed_out_once_does_not_wait_behind_those_that_always_hang,
    RestsAfterHang: bad_texts::three_texts_that_hang_the_only_worker_leave_it_some_time_for_the_others,
    PresumesTimeouts: bad_texts::a_first_retry_does_not_wait_behind_forty_senders_whose_requests_hang,
    HandsOver: outages::the_only_node_that_the_proxy_allows_gets_the_queue,
    HandsOverAfterDenial: outages::the_only_node_that_the_proxy_allows_gets_the_queue,
    KeepsQueueForApplication: bad_texts::the_retries_of_many_bad_texts_are_not_critical_once_a_good_one_is_done,
    DelaysReport: outages::a_restart_of_half_a_second_is_not_reported,
    ReportsStall: hangs::several_messages_that_hang_are_reported_until_the_queue_names_them,
    ForgetsOutage: outages::the_only_node_that_the_proxy_allows_gets_the_queue,
}

#[test]
fn each_rule_has_a_test_that_fails_without_it() {
    let is_unmissed = |rule: &&Rule| {
        SWITCHED_OFF.set(Some(**rule));
        catch_unwind(|| run_test_of(**rule)).is_ok()
    };
    let unmissed: Vec<_> = RULES.iter().filter(is_unmissed).collect();
    SWITCHED_OFF.set(None);
    assert!(unmissed.is_empty(), "delete these rules, or show the failure that each prevents: {unmissed:?}");
}

#[test]
fn the_readme_explains_each_rule() {
    for rule in RULES {
        assert!(include_str!("../../../README.md").contains(&format!("| `{rule:?}` |")), "{rule:?}");
    }
}
