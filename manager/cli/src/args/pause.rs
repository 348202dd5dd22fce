//! The options of `pgstead pause` and `pgstead cluster pause`.

use clap::Args;
use pgstead_api::parse_duration;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
pub struct PauseArgs {
    /// End the pause after this time, such as 30m or 2h. The default is 1h, or the rest of a longer pause. Repeat the command to change the end
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    pub length: Option<Duration>,
    /// Stay paused until somebody resumes
    #[arg(long, conflicts_with = "length")]
    pub indefinitely: bool,
    /// Leave a note for everybody who sees the pause
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
}
