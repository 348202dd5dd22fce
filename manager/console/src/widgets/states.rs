//! The colours of states, and the badges and gauges that show them. Unknown has a tone of its own, and is never green.

use super::icons::Icon;
use maud::{Markup, html};
use pgstead_api::view::{Health, Level};
use pgstead_types::Severity;

/// A colour with a meaning, in the order of urgency. Its class sets `--tone` and `--tint` for an element and its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Good,
    /// Neither good nor bad.
    Plain,
    /// Normal activity, and leaders.
    Info,
    Unknown,
    Warn,
    Bad,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Plain => "plain",
            Self::Info => "info",
            Self::Unknown => "unknown",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }

    /// Each tone has its own shape, for readers who cannot tell the colours apart.
    pub(crate) fn icon(self) -> Icon {
        match self {
            Self::Good => Icon::Good,
            Self::Plain => Icon::Dot,
            Self::Info => Icon::Info,
            Self::Unknown => Icon::Unknown,
            Self::Warn => Icon::Warning,
            Self::Bad => Icon::Error,
        }
    }
}

impl From<Severity> for Tone {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Info => Self::Info,
            Severity::Warning => Self::Warn,
            Severity::Error => Self::Bad,
        }
    }
}

impl From<Health> for Tone {
    fn from(health: Health) -> Self {
        match health {
            Health::Healthy => Self::Good,
            Health::Degraded => Self::Warn,
            Health::WritesWait | Health::NoLeader => Self::Bad,
            Health::Creating => Self::Info,
            Health::Deleted | Health::Deleting => Self::Plain,
            Health::Unknown => Self::Unknown,
        }
    }
}

impl From<Level> for Tone {
    fn from(level: Level) -> Self {
        match level {
            Level::Inactive => Self::Plain,
            Level::Ok => Self::Good,
            Level::Warning => Self::Warn,
            Level::Unknown => Self::Unknown,
            Level::Error => Self::Bad,
        }
    }
}

pub(crate) fn health_word(health: Health) -> &'static str {
    match health {
        Health::Healthy => "Healthy",
        Health::Degraded => "Degraded",
        Health::WritesWait => "Writes wait",
        Health::NoLeader => "No leader",
        Health::Creating => "Creating",
        Health::Deleted => "Deleted",
        Health::Deleting => "Deleting",
        Health::Unknown => "Unknown",
    }
}

/// A short word in a coloured pill.
pub(crate) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span.badge.(tone.class()) { @if tone != Tone::Plain { (tone.icon()) } (text) } }
}

/// A bar that is filled to `percent`, followed by `text`. The text must give the figure too.
pub(crate) fn gauge(tone: Tone, percent: u64, text: &str) -> Markup {
    html! {
        span.gauge.(tone.class()) {
            svg aria-hidden="true" { rect width={ (percent.min(100)) "%" } height="100%" {} }
            (text)
        }
    }
}
