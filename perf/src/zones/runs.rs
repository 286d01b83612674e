//! The events, and the figures of a single run.

use std::collections::BTreeMap;

use clap::ValueEnum;

/// What happens to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Event {
    /// The leader of the session log gets SIGTERM
    StopLeader,
    /// A follower gets SIGTERM
    StopFollower,
    /// The leader gets SIGKILL
    KillLeader,
}

/// An event with a given size of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Case {
    pub event: Event,
    pub log_mb: u16,
}

/// A figure of a run. The README defines each under its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Measure {
    Disk,
    Before,
    Publish,
    Login,
    MovedLogin,
    LateResume,
    Subscription,
    Delivery,
    MovedDelivery,
    Unready,
    Dropped,
    Exit,
    Return,
    ReturnFaults,
}

/// The figures of one run.
pub type Run = BTreeMap<Measure, f64>;

impl Event {
    pub fn name(self) -> &'static str {
        match self {
            Self::StopLeader => "stop-leader",
            Self::StopFollower => "stop-follower",
            Self::KillLeader => "kill-leader",
        }
    }
}

impl Measure {
    /// The clients' waits after the signal.
    pub const WAITS: [Self; 6] =
        [Self::Publish, Self::Login, Self::MovedLogin, Self::Subscription, Self::Delivery, Self::MovedDelivery];

    pub fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk_mb",
            Self::Before => "before_ms",
            Self::Publish => "publish_ms",
            Self::Login => "login_ms",
            Self::MovedLogin => "moved_login_ms",
            Self::LateResume => "late_resume_ms",
            Self::Subscription => "subscription_ms",
            Self::Delivery => "delivery_ms",
            Self::MovedDelivery => "moved_delivery_ms",
            Self::Unready => "unready_nodes",
            Self::Dropped => "dropped_clients",
            Self::Exit => "exit_ms",
            Self::Return => "return_ms",
            Self::ReturnFaults => "return_faults",
        }
    }

    /// Whether this is the wait for the response to a request.
    pub fn is_request(self) -> bool {
        matches!(self, Self::Publish | Self::Login | Self::MovedLogin | Self::LateResume | Self::Subscription)
    }
}
