//! The figures of the brokers side by side, with their ratios and targets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;

use super::Candidate;
use super::runs::{Case, Event, Measure, Run};
use crate::table::{median, number};

/// The columns of the CSV file.
pub const HEAD: [&str; 6] = ["broker", "version", "round_trip_ms", "figure", "value", "p99"];
/// The columns of the CSV file of single runs.
pub const RUNS_HEAD: [&str; 7] = ["broker", "round_trip_ms", "event", "log_mb", "run", "figure", "value"];

/// The lines of the table, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Line {
    RoundTrip,
    Sync,
    Quiet,
    QuietPuback,
    Steady,
    SteadyPuback,
    Burst,
    BurstPuback,
    BurstLogin,
    Resume,
    ResumeLogin,
    Failover,
    Idle,
    Elections,
    Runs(Case),
    Event(Case, Measure),
}

/// A single value, or the median and the 99th percentile of several.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figure {
    value: f64,
    p99: Option<f64>,
}

/// The figures of one broker at one round trip.
pub struct Column<'a> {
    pub candidate: &'a Candidate,
    pub version: String,
    figures: BTreeMap<Line, Figure>,
    runs: BTreeMap<Case, Vec<Run>>,
}

/// The figure that another is divided by.
#[derive(Clone, Copy)]
enum Reference {
    /// The same line of the baseline.
    Baseline,
    /// The same broker's delivery in a quiet cluster.
    Quiet,
    /// The same broker's line with an empty log.
    EmptyLog(Line),
    /// The limit on the longest wait when a node stops: 100 ms and ten round trips.
    StopLimit,
}

impl Line {
    /// The name in the CSV file, and the title in the table.
    fn names(self) -> (String, String) {
        let of_case = |Case { event, log_mb }, figure: &str| {
            let event = event.name();
            (format!("{event}_{log_mb}mb_{figure}"), format!("{event}, {log_mb} MB: {figure}"))
        };
        let (name, title) = match self {
            Self::RoundTrip => ("round_trip_ms", "measured round trip, ms"),
            Self::Sync => ("sync_ms", "measured mean sync, ms"),
            Self::Quiet => ("quiet_delivery_ms", "quiet: delivery, ms"),
            Self::QuietPuback => ("quiet_puback_ms", "quiet: PUBACK, ms"),
            Self::Steady => ("steady_delivery_ms", "2,000 a second: delivery, ms"),
            Self::SteadyPuback => ("steady_puback_ms", "2,000 a second: PUBACK, ms"),
            Self::Burst => ("burst_per_s", "burst: messages a second"),
            Self::BurstPuback => ("burst_puback_ms", "burst: another PUBACK, ms"),
            Self::BurstLogin => ("burst_login_ms", "burst: a login, ms"),
            Self::Resume => ("resume_suback_ms", "resume: until SUBACK, ms"),
            Self::ResumeLogin => ("resume_connack_ms", "resume: until CONNACK, ms"),
            Self::Failover => ("failover_ms", "failover, ms"),
            Self::Idle => ("idle_cpu_percent", "idle node, % of a core"),
            Self::Elections => ("elections", "elections without a fault"),
            Self::Runs(case) => return of_case(case, "runs"),
            Self::Event(case, measure) => return of_case(case, measure.name()),
        };
        (name.into(), title.into())
    }

    /// The reference, and the highest ratio to it that meets the target.
    fn comparison(self) -> Option<(Reference, Option<f64>)> {
        Some(match self {
            Self::Event(case, measure) if measure.is_request() => match case.event {
                Event::StopLeader | Event::StopFollower => (Reference::StopLimit, Some(1.0)),
                Event::KillLeader if case.log_mb == 0 => (Reference::Baseline, None),
                Event::KillLeader => {
                    let empty = Self::Event(Case { log_mb: 0, ..case }, measure);
                    (Reference::EmptyLog(empty), Some(1.2))
                }
            },
            Self::RoundTrip | Self::Sync | Self::Elections | Self::Runs(_) | Self::Event(..) => return None,
            Self::Quiet | Self::Failover => (Reference::Baseline, Some(1.0)),
            Self::Steady => (Reference::Quiet, Some(1.5)),
            Self::BurstPuback => (Reference::Quiet, Some(5.0)),
            _ => (Reference::Baseline, None),
        })
    }
}

impl Figure {
    pub fn single(value: f64) -> Self {
        Self { value, p99: None }
    }

    /// With fewer than a hundred times, the 99th percentile is the longest.
    pub fn of_times(times: impl IntoIterator<Item = Duration>) -> anyhow::Result<Self> {
        let times = times.into_iter().map(|time| time.as_secs_f64() * 1e3).collect();
        Self::of_values(times).context("the row is too short for a sample; raise --secs")
    }

    fn of_values(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let p99 = values.get(values.len() * 99 / 100).copied();
        Some(Self { value: median(values)?, p99 })
    }

    fn text(self) -> String {
        let digits = |value: f64| {
            let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
            if value.fract() == 0.0 { value.to_string() } else { format!("{value:.decimals$}") }
        };
        match self.p99 {
            Some(p99) => format!("{} ({})", digits(self.value), digits(p99)),
            None => digits(self.value),
        }
    }
}

impl<'a> Column<'a> {
    pub fn new(candidate: &'a Candidate) -> Self {
        Self { candidate, version: String::new(), figures: BTreeMap::new(), runs: BTreeMap::new() }
    }

    pub fn add(&mut self, line: Line, figure: Figure) {
        self.figures.insert(line, figure);
    }

    /// Adds a run, and updates the lines of its case.
    pub fn add_run(&mut self, case: Case, run: &Run) {
        let runs = self.runs.entry(case).or_default();
        runs.push(run.clone());
        self.figures.insert(Line::Runs(case), Figure::single(runs.len() as f64));
        for measure in run.keys() {
            let values = runs.iter().filter_map(|run| run.get(measure)).copied().collect();
            self.figures.extend(Figure::of_values(values).map(|figure| (Line::Event(case, *measure), figure)));
        }
    }

    /// The rows of the CSV file of single runs.
    pub fn run_records(&self, round_trip_ms: u16) -> Vec<Vec<String>> {
        let mut records = Vec::new();
        for (case, runs) in &self.runs {
            for (index, run) in runs.iter().enumerate() {
                records.extend(run.iter().map(|(measure, value)| {
                    vec![
                        self.candidate.name.clone(),
                        round_trip_ms.to_string(),
                        case.event.name().into(),
                        case.log_mb.to_string(),
                        (index + 1).to_string(),
                        measure.name().into(),
                        number(Some(*value)),
                    ]
                }));
            }
        }
        records
    }

    /// The rows of the CSV file.
    pub fn records(&self, round_trip_ms: u16) -> impl Iterator<Item = Vec<String>> {
        self.figures.iter().map(move |(line, figure)| {
            let subject = [self.candidate.name.clone(), self.version.clone(), round_trip_ms.to_string()];
            [subject, [line.names().0, number(Some(figure.value)), number(figure.p99)]].concat()
        })
    }

    /// Whether this is neither the baseline nor a peer.
    pub fn is_compared(&self) -> bool {
        self.candidate.kind.is_own() && !self.candidate.is_baseline
    }

    /// `None` if the run lacks one of the two figures.
    fn ratio(&self, line: Line, baseline: Option<&Self>, round_trip_ms: u16) -> Option<String> {
        let (reference, target) = line.comparison()?;
        let figure = self.figures.get(&line)?;
        let (ratio, name) = match reference {
            Reference::Baseline => (figure.value / baseline?.figures.get(&line)?.value, "baseline"),
            Reference::Quiet => (figure.value / self.figures.get(&Line::Quiet)?.value, "quiet"),
            Reference::EmptyLog(empty) => (figure.value / self.figures.get(&empty)?.value, "empty log"),
            Reference::StopLimit => (figure.p99? / f64::from(100 + 10 * round_trip_ms), "limit"),
        };
        let target = match target {
            Some(limit) if ratio <= limit => format!(", meets <= {limit}"),
            Some(limit) => format!(", MISSES <= {limit}"),
            None => String::new(),
        };
        Some(format!("{ratio:.2} x {name}{target}"))
    }
}

/// A Markdown table with aligned columns.
pub fn table(columns: &[Column<'_>], round_trip_ms: u16) -> String {
    let lines: BTreeSet<_> = columns.iter().flat_map(|column| column.figures.keys().copied()).collect();
    let baseline = columns.iter().find(|column| column.candidate.is_baseline);
    let cells = |head: &str, cell: &dyn Fn(Line) -> Option<String>| {
        let body: Vec<_> = lines.iter().map(|line| cell(*line).unwrap_or_default()).collect();
        let width = body.iter().map(String::len).fold(head.len(), usize::max);
        let all = [head.to_owned(), "-".repeat(width)].into_iter().chain(body);
        all.map(|text| format!("| {text:width$} ")).collect::<Vec<_>>()
    };
    let mut all = vec![cells("figure", &|line| Some(line.names().1))];
    for column in columns {
        all.push(cells(&column.candidate.name, &|line| Some(column.figures.get(&line)?.text())));
        if column.is_compared() {
            all.push(cells("ratio", &|line| column.ratio(line, baseline, round_trip_ms)));
        }
    }
    (0..lines.len() + 2).map(|row| all.iter().map(|cells| &*cells[row]).collect::<String>() + "|\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::Kind;

    #[test]
    fn a_figure_is_compared_with_the_baseline_or_with_its_own_quiet_cluster() {
        let candidate =
            |name: &str| Candidate { name: name.into(), kind: Kind::Own, binary: None, is_baseline: name == "old" };
        let (old, new) = (candidate("old"), candidate("new"));
        let columns = [(&old, [20.0, 80.0, 600.0]), (&new, [25.0, 30.0, 1800.0])].map(|(candidate, values)| {
            let figures = [Line::Quiet, Line::Steady, Line::Burst].into_iter().zip(values.map(Figure::single));
            Column { figures: figures.collect(), ..Column::new(candidate) }
        });
        let far = table(&columns, 20);
        for ratio in ["1.25 x baseline, MISSES <= 1 ", "1.20 x quiet, meets <= 1.5", "3.00 x baseline "] {
            assert!(far.contains(ratio), "{far}");
        }
    }

    #[test]
    fn a_stop_is_judged_by_its_longest_run_and_a_kill_by_its_median() {
        let candidate = Candidate { name: "new".into(), kind: Kind::Own, binary: None, is_baseline: false };
        let mut column = Column::new(&candidate);
        for (event, log_mb, waits) in [
            (Event::StopLeader, 200, [50.0, 600.0, 70.0]),
            (Event::KillLeader, 200, [440.0, 900.0, 300.0]),
            (Event::KillLeader, 0, [400.0; 3]),
        ] {
            for wait in waits {
                column.add_run(Case { event, log_mb }, &Run::from([(Measure::Publish, wait)]));
            }
        }
        assert_eq!(column.run_records(20)[1], ["new", "20", "stop-leader", "200", "2", "publish_ms", "600.000"]);
        let table = table(&[column], 20);
        for cell in ["70 (600)", "2.00 x limit, MISSES", "1.10 x empty log, meets"] {
            assert!(table.contains(cell), "{table}");
        }
    }

    #[test]
    fn times_have_a_median_and_a_99th_percentile() {
        let figure = Figure::of_times((0..=200).rev().map(Duration::from_secs)).unwrap();
        assert_eq!(figure, Figure { value: 100_000.0, p99: Some(198_000.0) });
        assert!(Figure::of_times([]).is_err());
    }
}
