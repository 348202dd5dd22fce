//! `pgstead logs`, `pgstead series` and `pgstead why`, as they are typed.

use clap::Args;
use pgstead_api::parse_duration;
use pgstead_types::WallTime;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  pgstead logs app\n  pgstead logs app --member app-1 --follow\n  pgstead logs app --since 2h"
)]
pub struct LogsArgs {
    /// Name or id, also of a deleted cluster
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Read the log of this present or former member [default: the leader, or the last one]
    #[arg(long, value_name = "MEMBER")]
    pub member: Option<String>,
    /// Keep printing new lines of that member until Ctrl-C
    #[arg(long, short)]
    pub follow: bool,
    /// Begin at an age such as 2h, a date or a time
    #[arg(long, value_name = "TIME", value_parser = super::since::parse)]
    pub since: Option<WallTime>,
    /// Print only the last lines, up to 1000 [default: 200, or all with --since]
    #[arg(long, value_name = "LINES", value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub tail: Option<u16>,
}

#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  pgstead series app\n  pgstead series app commits_per_second lag_bytes --since 10m\n  pgstead series app --oldest-sessions --member app-1"
)]
pub struct SeriesArgs {
    /// Name or id, also of a deleted cluster
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Print every value of these series [default: a summary of all series]
    #[arg(value_name = "SERIES")]
    pub names: Vec<String>,
    /// Show this present or former member [default: the leader of each moment]
    #[arg(long, value_name = "MEMBER")]
    pub member: Option<String>,
    /// Begin at an age such as 2h, a date or a time [default: an hour before the end]
    #[arg(long, value_name = "TIME", value_parser = super::since::parse)]
    pub since: Option<WallTime>,
    /// End at an age, a date or a time [default: now]
    #[arg(long, value_name = "TIME", value_parser = super::since::parse)]
    pub until: Option<WallTime>,
    /// Give one value for each step of this length, such as 1m
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub step: Option<Duration>,
    /// Show the ten oldest transactions at the last sample instead
    #[arg(long, conflicts_with_all = ["names", "since", "until", "step"])]
    pub oldest_sessions: bool,
}

#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  pgstead why app\n  pgstead why app --until 14:30\n  pgstead why app --since 3h --member app-2"
)]
pub struct WhyArgs {
    /// Name or id, also of a deleted cluster
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Ask about this present or former member [default: the leader of each moment]
    #[arg(long, value_name = "MEMBER")]
    pub member: Option<String>,
    /// Begin at an age such as 2h, a date or a time, at most 48 hours before the end [default: 15 minutes before the end]
    #[arg(long, value_name = "TIME", value_parser = super::since::parse_past)]
    pub since: Option<WallTime>,
    /// End at an age, a date or a time [default: now]
    #[arg(long, value_name = "TIME", value_parser = super::since::parse_past)]
    pub until: Option<WallTime>,
}
