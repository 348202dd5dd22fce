//! Everything that can be typed after `pgstead drill`. The texts are the manual.

use crate::drill::losses::Loss;
use crate::host::keeper::Kept;
use crate::measure::Limit;
use crate::random::kinds::Kind;
use clap::{Args, Subcommand};
use pgstead_api::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

/// As `--command-timeout` has it.
pub const COMMAND_TIMEOUT_DEFAULT: Duration = Duration::from_mins(30);

#[derive(Subcommand, Clone, Debug)]
pub enum Commands {
    /// Run drills on a throwaway cluster on this machine, or on a real one. Exits with 1 if an expectation is not met
    #[command(after_help = "Examples:\n  pgstead drill run host-lost\n  \
        pgstead drill run host-lost --command 'make e2e' --report drill-report\n  \
        pgstead drill run --all --short --skip-unsupported\n  pgstead drill run ten-switchovers --cluster app")]
    Run(RunArgs),
    /// Draw faults at random, and run them on a throwaway cluster on this machine. Exits with 1 if a round fails
    #[command(after_help = "Examples:\n  pgstead drill random --minutes 30 --seed 7\n  \
        pgstead drill random --minutes 600 --keep-going --report drill-report\n  \
        pgstead drill random --only damaged-wal,older-disk --rounds 10")]
    Random(RandomArgs),
    /// List the drills of the library
    List,
    /// Check and print a drill, or print the verdict of a saved report
    Show {
        /// A drill of the library, a drill file, or a report's directory or drill.json
        #[arg(value_name = "DRILL|REPORT")]
        what: String,
    },
    /// Show two reports side by side. Exits with 1 if the second is a regression
    Compare {
        /// The earlier report: its directory or its drill.json
        old: PathBuf,
        /// The later report
        new: PathBuf,
        /// How much times and errors may grow, beyond a small fixed allowance for noise
        #[arg(long, value_name = "PERCENT", default_value_t = 25)]
        tolerance: u16,
    },
    /// Cleans up when its input ends; started by `drill run`
    #[command(subcommand, hide = true)]
    Keep(Kept),
}

#[derive(Args, Clone, Debug)]
pub struct DemoArgs {
    /// Keep the nodes running until Ctrl-C. This is the default in a terminal
    #[arg(long, overrides_with = "no_keep")]
    pub keep: bool,
    /// End the nodes after the last step, also in a terminal
    #[arg(long)]
    pub no_keep: bool,
    /// The directory with Postgres' programs [default: the newest version that a package has installed]
    #[arg(long, value_name = "DIRECTORY")]
    pub postgres_bin: Vec<PathBuf>,
}

#[derive(Args, Clone, Debug)]
pub struct RunArgs {
    /// Drills of the library, or drill files
    #[arg(value_name = "DRILL", required_unless_present = "all")]
    pub drills: Vec<String>,
    /// Run every drill of the library
    #[arg(long)]
    pub all: bool,
    /// Hold each fault only until the cluster has reacted, and repeat none more than twice
    #[arg(long)]
    pub short: bool,
    /// Skip the drills that this machine or cluster cannot run, instead of refusing all
    #[arg(long)]
    pub skip_unsupported: bool,
    /// Replace an expectation of the drills, such as write_gap=10s; may be repeated
    #[arg(long, value_name = "NAME=LIMIT")]
    pub expect: Vec<Limit>,
    /// Write drill.json, junit.xml, summary.md and report.html into this directory
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// The directory with the Postgres programs of a throwaway cluster. Repeat it for a drill that upgrades [default: those that packages have installed]
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    pub postgres_bin: Vec<PathBuf>,
    /// Run the nodes of a throwaway cluster from this build of pgstead [default: this program]
    #[arg(long, value_name = "FILE", conflicts_with = "cluster")]
    pub node_binary: Option<PathBuf>,
    /// Run the members of a throwaway cluster as a process, in a container or in a vm. The last two need root [default: as the drill says]
    #[arg(long, value_name = "HOW", value_parser = pgstead_cli::parse_runtime, conflicts_with = "cluster")]
    pub runtime: Option<pgstead_types::spec::Runtime>,
    /// Run the members of a throwaway cluster from the image in this OCI archive
    #[arg(long, value_name = "ARCHIVE", conflicts_with = "cluster")]
    pub image_file: Option<PathBuf>,
    /// The kernel that the microVMs of a throwaway cluster boot [default: the host's]
    #[arg(long, value_name = "FILE", requires = "vm_modules", conflicts_with = "cluster")]
    pub vm_kernel: Option<PathBuf>,
    /// The directory with that kernel's modules
    #[arg(long, value_name = "DIR", requires = "vm_kernel")]
    pub vm_modules: Option<PathBuf>,
    #[command(flatten)]
    pub application: ApplicationArgs,
    #[command(flatten)]
    pub real: RealArgs,
}

#[derive(Args, Clone, Debug)]
pub struct RandomArgs {
    /// Begin no further round after this many minutes
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub minutes: u32,
    /// Draw the faults from this number. The same seed gives the same rounds [default: taken from the clock]
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    /// Stop after this many rounds, if the time has not ended before
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: Option<u32>,
    /// Begin with this round of the seed
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub first_round: u32,
    /// Run only the rounds of these kinds
    #[arg(long, value_name = "KIND,…", value_delimiter = ',')]
    pub only: Vec<Kind>,
    /// Go on after a failed round, on a new cluster
    #[arg(long)]
    pub keep_going: bool,
    /// Leave out the rounds that this machine cannot run, instead of refusing all
    #[arg(long)]
    pub skip_unsupported: bool,
    /// Replace an expectation of every round, such as outage=30s; may be repeated
    #[arg(long, value_name = "NAME=LIMIT")]
    pub expect: Vec<Limit>,
    /// Write the report, and each failed round's drill file and logs, into this directory
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// The directory with the Postgres programs [default: the newest version that a package has installed]
    #[arg(long, value_name = "DIR")]
    pub postgres_bin: Option<PathBuf>,
    /// Run the nodes from this build of pgstead [default: this program]
    #[arg(long, value_name = "FILE")]
    pub node_binary: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Your application")]
pub struct ApplicationArgs {
    /// A shell command that runs before the load, such as migrations. It gets DATABASE_URL and the PG* variables
    #[arg(long, value_name = "COMMAND")]
    pub setup: Option<String>,
    /// A shell command that runs during the faults, with the same variables. It must exit with 0
    #[arg(long)]
    pub command: Option<String>,
    /// Run the command again and again until the faults are over
    #[arg(long, requires = "command")]
    pub repeat: bool,
    /// How long one run of either command may take
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "30m")]
    pub command_timeout: Duration,
}

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "A real cluster")]
pub struct RealArgs {
    /// Run on this cluster of the profile's deployment
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The names of the clusters that may be disturbed outside of their maintenance windows
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', requires = "cluster")]
    pub confirm: Vec<String>,
    /// What a change of leader may take from these clusters. Otherwise a drill that would cause such a loss is refused
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', requires = "cluster")]
    pub accept_loss: Vec<Loss>,
    /// Abort when the write gaps of all drills add up to this
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "30s", requires = "cluster")]
    pub budget: Duration,
    /// How to run pgstead on a node, as the daemon's user. {node} is its name, and {host} its address
    #[arg(
        long,
        value_name = "COMMAND",
        default_value = "ssh -o BatchMode=yes root@{host} pgstead",
        requires = "cluster"
    )]
    pub via: String,
}
