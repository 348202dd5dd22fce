//! Icons, drawn as strokes on a grid of 16 by 16. They are decoration: the text beside an icon always carries its meaning.

use maud::{Markup, Render, html};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Icon {
    /// A tick in a circle.
    Good,
    Warning,
    Error,
    Info,
    Unknown,
    /// A bare tick.
    Check,
    Cross,
    /// Two arrows, for a change of leader.
    Swap,
    Person,
    Lock,
    Archive,
    Dot,
}

impl Icon {
    fn path(self) -> &'static str {
        match self {
            Self::Good => "M8 1.7a6.3 6.3 0 1 0 .01 0M5.4 8.2l1.8 1.8 3.4-3.8",
            Self::Warning => "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.4v.1",
            Self::Error => "M5.4 1.7h5.2l3.7 3.7v5.2l-3.7 3.7H5.4l-3.7-3.7V5.4zM8 5v3.5M8 11v.1",
            Self::Info => "M8 1.7a6.3 6.3 0 1 0 .01 0M8 7.5V11M8 5v.1",
            Self::Unknown => "M8 1.7a6.3 6.3 0 1 0 .01 0M6.2 6.3a1.8 1.8 0 1 1 2.6 1.6Q8 8.3 8 9M8 11.3v.1",
            Self::Check => "M3.5 8.5l3 3 6-7",
            Self::Cross => "M4 4l8 8M12 4l-8 8",
            Self::Swap => "M2.5 5h11M11 2.5L13.5 5 11 7.5M13.5 11h-11M5 8.5L2.5 11 5 13.5",
            Self::Person => "M8 2.5a2.7 2.7 0 1 0 .01 0M3 14c0-5 10-5 10 0",
            Self::Lock => "M3.5 7h9v7h-9zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
            Self::Archive => "M2 3h12v3H2zM3 6v7h10V6M6.5 9h3",
            Self::Dot => "M8 6.5a1.5 1.5 0 1 0 .01 0",
        }
    }
}

impl Render for Icon {
    fn render(&self) -> Markup {
        html! { svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d=(self.path()) {} } }
    }
}
