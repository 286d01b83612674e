use tempfile::TempDir;

use super::record::RecordFile;
use super::*;

const LIMIT: Duration = Duration::from_secs(300);
const RECORD: Record = Record { ran_at: 1_800_000_000_000, long_stop: None };
const DAY: Millis = 86_400_000;

fn after(length: Millis) -> Witness {
    Witness::new(LIMIT, Some(RECORD), RECORD.ran_at + length)
}

fn as_leader(others: &[Option<Standing>]) -> Survey {
    Survey { is_leader: true, others: others.to_vec() }
}

#[test]
fn a_stop_is_long_once_it_exceeds_the_limit() {
    assert_eq!(after(300_000).standing(), Standing::Running(None));
    assert_eq!(after(300_001).standing(), Standing::Stopped(300_001));
    assert_eq!(Witness::new(Duration::ZERO, Some(RECORD), RECORD.ran_at + DAY).standing(), Standing::Running(None));
}

#[test]
fn a_clock_far_behind_the_record_cannot_hide_the_stop_of_the_others() {
    assert_eq!(after(-2000).standing(), Standing::Running(None));
    let stopped = [Some(Standing::Stopped(2 * DAY)), Some(Standing::Stopped(DAY))];
    assert_eq!(after(-DAY).review(Duration::ZERO, &as_leader(&stopped)), Some(DAY));
}

#[test]
fn the_leader_waits_for_a_silent_voter_but_not_for_good() {
    let silent = as_leader(&[Some(Standing::Stopped(DAY)), None]);
    let mut witness = after(DAY);
    assert_eq!(witness.review(Duration::from_secs(50), &silent), None);
    assert_eq!(witness.review(Duration::from_secs(59), &silent), None);
    assert_eq!(witness.review(Duration::from_secs(60), &silent), Some(DAY));
}

#[test]
fn a_running_node_records_the_time_every_minute_and_more_often_under_a_short_limit() {
    for (limit_secs, expected) in [(300, [0, 60, 120]), (86_400, [0, 60, 120]), (10, [0, 2, 4])] {
        let mut witness = Witness::new(Duration::from_secs(limit_secs), Some(RECORD), RECORD.ran_at);
        let recorded = (0..200).filter(|secs| witness.take_due_record(Duration::from_secs(*secs), 0).is_some());
        assert_eq!(Vec::from_iter(recorded.take(3)), expected);
    }
}

#[test]
fn the_file_returns_the_last_record_and_refuses_other_content() {
    let dir = TempDir::new().unwrap();
    let file = RecordFile::beside(&dir.path().join("raft"));
    assert_eq!(file.read().unwrap(), None);
    let longest =
        Record { ran_at: Millis::MIN, long_stop: Some(LongStop { ended_at: Millis::MIN, length: Millis::MAX }) };
    for record in [longest, RECORD] {
        file.write(record).unwrap();
        assert_eq!(file.read().unwrap(), Some(record));
    }
    for content in [&b""[..], b"1800000000000", b"1 2 x", &[0xff; 1000]] {
        std::fs::write(dir.path().join("raft-ran"), content).unwrap();
        file.read().unwrap_err();
        file.write(RECORD).unwrap();
        assert_eq!(file.read().unwrap(), Some(RECORD));
    }
}
