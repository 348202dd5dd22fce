//! The pieces that several pages share. Each is a pure function from views to markup, and `assets/base.css` styles it.

mod brief;
mod cards;
mod charts;
mod events;
mod findings;
mod forecast;
mod hosts;
mod icons;
mod members;
pub(crate) mod paths;
mod prose;
mod states;
mod timeline;
pub(crate) mod units;

pub(crate) use cards::{Card, command, empty, figure, more, scrolling};
pub(crate) use charts::{Chart, sparkline};
pub(crate) use events::{brief_event_list, event_list, event_sign};
pub(crate) use findings::{finding, finding_group, merged};
pub(crate) use forecast::{Forecast, impact_badge};
pub(crate) use hosts::{fullest_pool, host_state, pool_state, region_lines, replacement};
pub(crate) use icons::Icon;
pub(crate) use members::{Label, is_stopped_on_purpose, member_legend, member_pill};
pub(crate) use prose::{prose, sentence};
pub(crate) use states::{Tone, badge, gauge, health_word};
pub(crate) use timeline::{Track, timeline, timeline_legend};
