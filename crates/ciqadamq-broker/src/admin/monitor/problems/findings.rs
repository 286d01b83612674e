//! Joins the findings that have one cause into one problem, so that the operator gets one remedy for them.

use std::collections::HashMap;

use ciqadamq_core::{Problem, ProblemSeverity};

use crate::base::limits::holder::Holder;

/// The most facts in the text of one problem. A dead worker can bring thousands of users to their quota.
const FACTS_MAX: usize = 5;

/// The kinds that explain the others come first. The first finding of a problem gives it its kind and its remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    BannedBackend,
    Bridge,
    RemovedBridge,
    BrokenConsumer,
    Failing,
    NoConsumer,
    HungConsumer,
    Parked,
    OldBacklog,
    Discarded,
    Refused,
    NearLimit,
    ManySessions,
    LimitWaits,
    LongStop,
    Qos0Member,
    UntrustedReader,
    NoSubscriber,
    TooManySessions,
    StuckDevices,
    DeniedPublishes,
    DifferentSettings,
}

/// One thing that is wrong. Findings about one holder have one cause, unless they name their own.
pub(super) struct Finding {
    kind: Kind,
    severity: ProblemSeverity,
    holder: Holder,
    own_cause: String,
    fact: String,
    /// What to do first.
    step: String,
    /// Further sentences of the remedy.
    hints: Vec<String>,
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Self::BannedBackend => "banned_backend",
            Self::Bridge => "bridge",
            Self::RemovedBridge => "removed_bridge",
            Self::BrokenConsumer => "broken_consumer",
            Self::NoConsumer => "no_consumer",
            Self::Failing => "failing_messages",
            Self::Parked => "parked_messages",
            Self::HungConsumer => "hung_consumer",
            Self::OldBacklog => "old_backlog",
            Self::Discarded => "discarded",
            Self::Refused => "refused",
            Self::NearLimit => "near_limit",
            Self::ManySessions => "many_sessions",
            Self::LimitWaits => "limit_waits",
            Self::LongStop => "long_stop",
            Self::Qos0Member => "qos_0_member",
            Self::UntrustedReader => "untrusted_reader",
            Self::NoSubscriber => "no_subscriber",
            Self::TooManySessions => "too_many_sessions",
            Self::StuckDevices => "stuck_devices",
            Self::DeniedPublishes => "denied_publishes",
            Self::DifferentSettings => "different_settings",
        }
    }

    fn severity(self) -> ProblemSeverity {
        match self {
            Self::BannedBackend
            | Self::Bridge
            | Self::NoConsumer
            | Self::HungConsumer
            | Self::Discarded
            | Self::DeniedPublishes
            | Self::Refused => ProblemSeverity::Critical,
            Self::RemovedBridge
            | Self::BrokenConsumer
            | Self::Failing
            | Self::Parked
            | Self::OldBacklog
            | Self::NearLimit
            | Self::ManySessions
            | Self::LimitWaits
            | Self::LongStop
            | Self::Qos0Member
            | Self::UntrustedReader
            | Self::NoSubscriber
            | Self::TooManySessions
            | Self::DifferentSettings
            | Self::StuckDevices => ProblemSeverity::Warning,
        }
    }
}

impl Finding {
    pub(super) fn new(kind: Kind, holder: &Holder, fact: String, step: &str) -> Self {
        Self {
            kind,
            severity: kind.severity(),
            holder: holder.clone(),
            own_cause: String::new(),
            fact,
            step: step.into(),
            hints: Vec::new(),
        }
    }

    /// Keeps this finding apart from the holder's others.
    pub(super) fn with_own_cause(self, cause: &str) -> Self {
        Self { own_cause: cause.into(), ..self }
    }

    /// A limit that holds back one user protects all others, and is no emergency.
    pub(super) fn of_one_user(self) -> Self {
        Self { severity: ProblemSeverity::Warning, ..self }
    }

    /// Keeps this finding's step in the remedy, because that of another finding does not remove its cause.
    pub(super) fn with_own_step(mut self) -> Self {
        self.hints.push(self.step.clone());
        self
    }

    pub(super) fn advising(mut self, hint: Option<impl Into<String>>) -> Self {
        self.hints.extend(hint.map(Into::into));
        self
    }

    /// Makes this finding part of the bridge's problem if it is about a group with this Share Name.
    pub(super) fn blame(&mut self, bridge: &Holder, share_name: &str) {
        if self.holder.share_name() == Some(share_name) && self.kind != Kind::RemovedBridge {
            self.holder = bridge.clone();
        }
    }

    pub(super) fn raised_by(self, setting: Option<&str>) -> Self {
        self.advising(setting.map(|setting| format!("To allow more, change {setting}.")))
    }

    pub(super) fn influenced_by(self, setting: Option<&str>) -> Self {
        self.advising(setting.map(|setting| format!("Also check {setting}.")))
    }
}

/// The problems keep the order of their earliest findings.
pub(super) fn into_problems(findings: Vec<Finding>) -> Vec<Problem> {
    let mut positions = HashMap::new();
    let mut causes: Vec<Vec<Finding>> = Vec::new();
    for finding in findings {
        let position = *positions.entry((finding.holder.clone(), finding.own_cause.clone())).or_insert_with(|| {
            causes.push(Vec::new());
            causes.len() - 1
        });
        causes[position].push(finding);
    }
    causes.into_iter().filter_map(join).collect()
}

fn join(mut findings: Vec<Finding>) -> Option<Problem> {
    findings.sort_by_key(|finding| finding.kind);
    let first = findings.first()?;
    let mut problem = Problem { kind: first.kind.as_str(), ..Problem::default() };
    problem.holder.clone_from(&first.holder.kind);
    problem.name.clone_from(&first.holder.name);

    let facts: Vec<_> = findings.iter().take(FACTS_MAX).map(|finding| finding.fact.as_str()).collect();
    problem.cause = facts.join(" ");
    if findings.len() > FACTS_MAX {
        problem.cause += &format!(" Further effects are not shown ({}).", findings.len() - FACTS_MAX);
    }

    let mut remedy = vec![first.step.as_str()];
    for finding in &findings {
        let kind = finding.kind.as_str();
        if kind != problem.kind && !problem.other_kinds.contains(&kind) {
            problem.other_kinds.push(kind);
        }
        problem.severity = problem.severity.max(finding.severity);
        for hint in finding.hints.iter().map(String::as_str) {
            if !remedy.contains(&hint) {
                remedy.push(hint);
            }
        }
    }
    problem.remedy = remedy.join(" ");
    Some(problem)
}

#[cfg(test)]
mod tests {
    use ciqadamq_session_state::HolderKind;

    use super::*;

    #[test]
    fn a_dead_worker_with_many_refused_users_is_one_problem_that_names_its_loss() {
        let group = Holder::new(HolderKind::Group, "workers/chatsync");
        let refusal =
            |user| Finding::new(Kind::Refused, &group, format!("U{user}."), "Check.").raised_by(Some("quota"));
        let mut findings: Vec<_> = (0..1000).map(refusal).collect();
        findings.push(Finding::new(Kind::NearLimit, &Holder::store(), "Full.".into(), "Serve."));
        findings
            .push(Finding::new(Kind::NearLimit, &Holder::store(), "Many.".into(), "Delete.").with_own_cause("queues"));
        findings.push(Finding::new(Kind::Discarded, &group, "Lost.".into(), "Look.").influenced_by(Some("expiry")));
        findings.push(Finding::new(Kind::NoConsumer, &group, "Dead.".into(), "Start."));

        let problems = into_problems(findings);
        let texts: Vec<_> = problems.iter().map(|problem| (problem.kind, &*problem.cause, &*problem.remedy)).collect();
        let cause = "Dead. Lost. U0. U1. U2. Further effects are not shown (997).";
        let remedy = "Start. Also check expiry. To allow more, change quota.";
        assert_eq!(
            texts,
            [("no_consumer", cause, remedy), ("near_limit", "Full.", "Serve."), ("near_limit", "Many.", "Delete.")]
        );
        assert_eq!(problems[0].other_kinds, ["discarded", "refused"]);
        assert_eq!((problems[0].severity, problems[1].severity), (ProblemSeverity::Critical, ProblemSeverity::Warning));
    }

    #[test]
    fn a_bridges_fault_takes_in_the_findings_about_its_groups_but_not_a_removed_entry() {
        let bridge = Holder::bridge("Kafka egress out");
        let about = |kind, group| Finding::new(kind, &Holder::new(HolderKind::Group, group), String::new(), "Other.");
        let mut findings = vec![
            about(Kind::HungConsumer, "kafka+out/chat/#"),
            about(Kind::RemovedBridge, "kafka+out/old"),
            about(Kind::OldBacklog, "kafka+outer/chat/#"),
            Finding::new(Kind::Bridge, &bridge, String::new(), "Start Kafka."),
        ];
        findings.iter_mut().for_each(|finding| finding.blame(&bridge, "kafka+out"));

        let problems = into_problems(findings);
        let kinds: Vec<_> = problems.iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, ["bridge", "removed_bridge", "old_backlog"]);
        assert_eq!((&*problems[0].remedy, &*problems[0].other_kinds), ("Start Kafka.", &["hung_consumer"][..]));
    }
}
