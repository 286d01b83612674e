//! The figures of a run. Each one goes to the terminal and the CSV file at once, so an interrupted run loses none.

use std::collections::HashSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use indicatif::ProgressBar;

use super::Size;
use crate::chart::{Chart, Line, Panel, machine};

const HEAD: [&str; 7] = ["broker", "version", "nodes", "sessions", "scenario", "figure", "value"];

/// The scenario, figure and title of each panel. Lower is better in all of them.
const PANELS: [(&str, &str, &str); 16] = [
    ("broadcast", "qos0_cpu_us", "CPU time of a QoS 0 broadcast, in µs"),
    ("broadcast", "qos1_cpu_us", "CPU time of a QoS 1 broadcast, in µs"),
    ("broadcast", "bytes_per_broadcast_and_session", "memory per broadcast and session, in bytes"),
    ("presence", "cpu_us", "CPU time of a presence query, in µs"),
    ("quiet", "longest_wait_ms", "longest wait of a chat in a quiet period, in ms"),
    ("burst", "longest_wait_ms", "longest wait during 100 broadcasts, in ms"),
    ("snapshot", "longest_wait_ms", "longest wait during a snapshot, in ms"),
    ("backup", "longest_wait_ms", "longest wait during a backup, in ms"),
    ("expiry", "longest_wait_ms", "longest wait during a mass expiry, in ms"),
    ("scrape", "longest_wait_ms", "longest wait during scrapes, in ms"),
    ("memory", "resident_mb", "memory of a node, in MB"),
    ("snapshot", "peak_mb", "peak memory during a snapshot, in MB"),
    ("restart", "before_broadcasts_s", "restart before broadcasts, in s"),
    ("restart", "after_broadcasts_s", "restart after broadcasts, in s"),
    ("memory", "disk_mb", "disk use of a node, in MB"),
    ("failover", "all_logins_s", "time to reconnect all devices after a failover, in s"),
];

/// The broker that the next figures belong to.
#[derive(Debug, Clone)]
pub struct Subject {
    pub broker: &'static str,
    pub version: String,
    pub size: Size,
}

struct Figure {
    subject: Subject,
    scenario: &'static str,
    name: &'static str,
    value: f64,
}

/// Collects the figures and failures, and shows the progress.
pub struct Results {
    /// The CSV file.
    path: PathBuf,
    csv: csv::Writer<File>,
    progress: ProgressBar,
    subject: Subject,
    scenario: &'static str,
    figures: Vec<Figure>,
    failures: Vec<String>,
}

impl Results {
    /// Replaces the CSV file of this name in `dir`.
    pub fn create(dir: &Path, name: &str, progress: ProgressBar) -> anyhow::Result<Self> {
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        let path = dir.join(name).with_extension("csv");
        let mut csv = csv::Writer::from_path(&path).with_context(|| path.display().to_string())?;
        csv.write_record(HEAD)?;
        let subject = Subject { broker: "", version: String::new(), size: Size { sessions: 0, nodes: 0 } };
        Ok(Self { path, csv, progress, subject, scenario: "", figures: Vec::new(), failures: Vec::new() })
    }

    /// Goes on to the next broker.
    pub fn begin(&mut self, subject: Subject) {
        self.subject = subject;
        self.enter("start");
    }

    /// Sets the version, which is known once the broker runs.
    pub fn set_version(&mut self, version: &str) {
        self.subject.version = version.into();
    }

    /// Goes on to the next scenario.
    pub fn enter(&mut self, scenario: &'static str) {
        self.scenario = scenario;
        self.progress.set_prefix(self.place());
        self.status("running");
    }

    /// Shows what the scenario is doing.
    pub fn status(&self, text: impl Into<String>) {
        self.progress.set_message(text.into());
    }

    /// Shows every thousandth step of a long task.
    pub fn count(&self, done: usize, total: usize, unit: &str) {
        if done.is_multiple_of(1000) {
            self.status(format!("{done} of {total} {unit}"));
        }
    }

    /// Records a figure of the current scenario. Its name ends with its unit.
    pub fn record(&mut self, name: &'static str, value: f64) -> anyhow::Result<()> {
        let Subject { broker, version, size } = &self.subject;
        let text = format_value(value);
        let nodes = size.nodes.to_string();
        let sessions = size.sessions.to_string();
        self.csv.write_record([*broker, version, &nodes, &sessions, self.scenario, name, &text])?;
        self.csv.flush()?;
        self.note(&format!("{name} = {text}"));
        self.figures.push(Figure { subject: self.subject.clone(), scenario: self.scenario, name, value });
        Ok(())
    }

    /// A figure that was recorded earlier.
    pub fn value(&self, broker: &str, scenario: &str, name: &str) -> Option<f64> {
        let is_wanted =
            |figure: &&Figure| [figure.subject.broker, figure.scenario, figure.name] == [broker, scenario, name];
        self.figures.iter().find(is_wanted).map(|figure| figure.value)
    }

    /// All figures in Markdown, with a column for each broker.
    pub fn table(&self) -> String {
        let brokers = distinct(self.figures.iter().map(|figure| figure.subject.broker));
        let mut table =
            format!("| scenario | figure | {} |\n|{}\n", brokers.join(" | "), " --- |".repeat(brokers.len() + 2));
        for scenario in distinct(self.figures.iter().map(|figure| figure.scenario)) {
            let figures = self.figures.iter().filter(|figure| figure.scenario == scenario);
            for name in distinct(figures.map(|figure| figure.name)) {
                let cell = |broker: &&str| self.value(broker, scenario, name).map(format_value).unwrap_or_default();
                let cells: Vec<_> = brokers.iter().map(cell).collect();
                table += &format!("| {scenario} | {name} | {} |\n", cells.join(" | "));
            }
        }
        table
    }

    /// Prints a remark on the current scenario.
    pub fn note(&self, text: &str) {
        self.print(&format!("{}: {text}", self.place()));
    }

    /// Prints above the progress bar, also without a terminal.
    pub fn print(&self, text: &str) {
        // `suspend` holds the bar's lock, which `elapsed` needs too.
        let secs = self.progress.elapsed().as_secs();
        self.progress.suspend(|| println!("{secs:>4} s  {text}"));
    }

    /// Reports a failure of the current scenario. The run goes on and fails at its end.
    pub fn fail(&mut self, error: &anyhow::Error) {
        self.note(&format!("FAILED: {error:#}"));
        self.failures.push(format!("{}: {error:#}", self.place()));
    }

    /// Draws the chart of all figures so far.
    pub fn draw(&self) -> anyhow::Result<()> {
        let chart = Chart {
            title: "Cost by the number of persistent sessions (lower is better)".into(),
            subtitle: format!("three devices a user, each with a private filter and fanout/#; {}", machine()),
            panels: PANELS
                .into_iter()
                .filter_map(|(scenario, name, title)| self.panel(scenario, name, title))
                .collect(),
        };
        if chart.panels.is_empty() {
            return Ok(());
        }
        self.progress.suspend(|| chart.write(&self.path.with_extension("svg")))
    }

    /// Fails if any scenario did.
    pub fn finish(self) -> anyhow::Result<()> {
        println!("{}", self.path.display());
        ensure!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        Ok(())
    }

    fn panel(&self, scenario: &str, name: &str, title: &str) -> Option<Panel> {
        let mut lines: Vec<Line> = Vec::new();
        for Figure { subject, .. } in &self.figures {
            let name = subject.series();
            if lines.iter().all(|line| line.name != name) {
                lines.push(Line { name, color: lines.len(), dashed: subject.size.nodes > 1, points: Vec::new() });
            }
        }
        for line in &mut lines {
            let figures = self.figures.iter().filter(|figure| figure.scenario == scenario && figure.name == name);
            let figures = figures.filter(|figure| figure.subject.series() == line.name);
            // Noise can make a small difference negative, and the axis starts at 0.
            line.points = figures.map(|figure| (figure.subject.size.sessions as f64, figure.value.max(0.0))).collect();
            line.points.sort_by(|a, b| a.0.total_cmp(&b.0));
        }
        lines.retain(|line| !line.points.is_empty());
        (!lines.is_empty()).then(|| Panel { title: title.into(), x: "sessions".into(), lines })
    }

    fn place(&self) -> String {
        format!("{}, {} sessions, {}", self.subject.series(), self.subject.size.sessions, self.scenario)
    }
}

impl Subject {
    fn series(&self) -> String {
        match self.size.nodes {
            1 => self.broker.into(),
            nodes => format!("{} on {nodes} nodes", self.broker),
        }
    }
}

fn format_value(value: f64) -> String {
    if value.fract() == 0.0 { value.to_string() } else { format!("{value:.3}") }
}

/// In the order of their first appearance.
fn distinct(names: impl Iterator<Item = &'static str>) -> Vec<&'static str> {
    let mut seen = HashSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}
