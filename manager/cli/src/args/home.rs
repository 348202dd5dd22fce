//! The options `--leader-regions` and `--members-in`.

use clap::Args;
use pgstead_types::spec::{MembersIn, parse_members_in};

const NONE: &str = "none";

#[derive(Args, Clone, Debug)]
pub struct HomeArgs {
    /// Preview. The leader's home regions, the preferred one first, such as eu,us; or none. The leader returns there by a
    /// switchover. After `cluster switchover --to`, it returns only when this option is given again
    #[arg(long, value_name = "REGION,…", value_delimiter = ',')]
    leader_regions: Vec<String>,
    /// Preview. The number of members in each region, such as eu=2,us=1; or none. It sets the number of members. Members move
    /// until the counts match, and none is placed in another region
    #[arg(long, value_name = "REGION=N,…", value_parser = members_in)]
    pub members_in: Option<MembersIn>,
}

impl HomeArgs {
    /// `None` if the option is absent. The word `none` gives an empty list.
    pub fn leader_regions(&self) -> Option<Vec<String>> {
        match self.leader_regions.as_slice() {
            [] => None,
            [only] if only == NONE => Some(Vec::new()),
            all => Some(all.iter().map(|region| region.trim().to_string()).collect()),
        }
    }
}

fn members_in(text: &str) -> Result<MembersIn, String> {
    if text == NONE { Ok(MembersIn::new()) } else { parse_members_in(text) }
}
