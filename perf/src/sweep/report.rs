//! The CSV rows and the chart of a sweep.

use super::{Args, Row, Series};
use crate::chart::{Chart, Line, Panel, machine};
use crate::mqtt::Session;
use crate::table;
use crate::target::Target;
use crate::transport::Transport;

/// The CSV columns.
pub const HEAD: [&str; 25] = [
    "broker",
    "version",
    "nodes",
    "subscribers",
    "devices_per_user",
    "qos",
    "pace",
    "rate_per_s",
    "round",
    "payload_bytes",
    "messages",
    "expected",
    "delivered",
    "delivered_per_s",
    "p50_ms",
    "p95_ms",
    "p99_ms",
    "max_ms",
    "cpu_us_per_delivery",
    "connect_cpu_us",
    "kb_per_connection",
    "session",
    "transport",
    "publishers",
    "window",
];

impl Row {
    /// The values for [`HEAD`].
    pub fn cells(&self, args: &Args) -> Vec<String> {
        let outcome = &self.outcome;
        let rate = if self.paced { args.rate } else { 0 };
        let ms = |quantile| table::number(Some(outcome.latency_ms(quantile)));
        vec![
            self.broker.clone(),
            self.version.clone(),
            self.nodes.to_string(),
            self.subs.to_string(),
            args.common.devices_per_user.to_string(),
            self.qos.to_string(),
            if self.paced { "paced" } else { "unpaced" }.into(),
            rate.to_string(),
            self.round.to_string(),
            args.payload.to_string(),
            if self.paced { args.msgs.min(args.rate * 5) } else { args.msgs }.to_string(),
            outcome.expected.to_string(),
            outcome.delivered.to_string(),
            table::number(Some(outcome.per_second())),
            ms(0.5),
            ms(0.95),
            ms(0.99),
            ms(1.0),
            table::number(self.cpu_us),
            table::number(self.connect_cpu_us),
            table::number(self.kb),
            session(self.session).into(),
            transport(args).into(),
            args.publishers.to_string(),
            args.common.window.to_string(),
        ]
    }
}

fn session(session: Session) -> &'static str {
    if session == Session::Persistent { "persistent" } else { "clean" }
}

fn transport(args: &Args) -> &'static str {
    match args.common.transport() {
        Transport::Tcp => "tcp",
        Transport::Tls => "tls",
        Transport::WebSocket => "websocket",
        Transport::WebSocketTls => "websocket-tls",
    }
}

/// Draws four panels for each QoS.
pub fn chart(args: &Args, targets: &[Series], rows: &[Row]) -> Chart {
    let mut panels = Vec::new();
    for qos in &args.qos {
        // A broker keeps its colour in panels that leave out another broker.
        let measured = || targets.iter().enumerate().filter(|(_, target)| target.grants(*qos));
        let of = |target: &Series, paced: bool, value: &dyn Fn(&Row) -> Option<f64>| -> Vec<(f64, f64)> {
            let point = |subs: &usize| {
                let same =
                    rows.iter().filter(|r| (&*r.broker, r.subs, r.qos, r.paced) == (&*target.name, *subs, *qos, paced));
                Some((*subs as f64, table::median(same.filter_map(value))?))
            };
            args.subs.iter().filter_map(point).collect()
        };
        let lines = |paced: bool, value: &dyn Fn(&Row) -> Option<f64>| -> Vec<Line> {
            let line = |(color, target): (usize, &Series)| Line {
                name: target.name.clone(),
                color,
                dashed: false,
                points: of(target, paced, value),
            };
            measured().map(line).collect()
        };
        let mut latency = Vec::new();
        for (color, target) in measured() {
            for (quantile, name, dashed) in [(0.5, "p50", false), (0.99, "p99", true)] {
                let points = of(target, true, &|row| Some(row.outcome.latency_ms(quantile)));
                latency.push(Line { name: format!("{} {name}", target.name), color, dashed, points });
            }
        }
        let x = "connected subscribers";
        let rate = args.rate;
        let panel = |title: String, lines| Panel { title, x: x.into(), lines };
        panels.push(panel(
            format!("QoS {qos}: deliveries per second, unpaced (higher is better)"),
            lines(false, &|row| Some(row.outcome.per_second())),
        ));
        panels.push(panel(format!("QoS {qos}: latency in ms at {rate} messages/s (lower is better)"), latency));
        panels.push(panel(
            format!("QoS {qos}: broker CPU in µs per delivery, unpaced (lower is better)"),
            lines(false, &|row| row.cpu_us),
        ));
        panels.push(panel(
            format!("QoS {qos}: broker memory in KB per connection (lower is better)"),
            lines(false, &|row| row.kb),
        ));
    }
    // This tool controls the nodes and cores only of the brokers that it starts.
    let mut placement = String::new();
    if targets.iter().any(|series| matches!(series.target, Target::Managed(_))) {
        let cores = args.common.cores().map_or_else(String::new, |(broker, _)| format!(" on {} core(s)", broker.len()));
        placement = format!("{} node(s){cores}, ", args.common.nodes);
    }
    Chart {
        title: format!(
            "{} publisher(s) with window {} to {} sessions over {}",
            args.publishers,
            args.common.window,
            session(args.common.session()),
            transport(args)
        ),
        subtitle: format!(
            "{placement}{} messages of {} bytes, {} device(s) per user, median of {} round(s); {}",
            args.msgs,
            args.payload,
            args.common.devices_per_user,
            args.rounds,
            machine()
        ),
        panels,
    }
}
