//! The parts of `pgstead cluster adopt` that read options and print. The rest runs in the binary, because it works on this host's files.

use crate::args::{ClusterCommands, Commands};
use crate::exit::Failure;
use crate::{address_file, spec};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::spec::ClusterSpec;
use std::io::BufRead;

pub use crate::args::AdoptArgs;
pub use crate::differences::{Difference, Running, compare, compare_running};
pub use crate::render::import_plan;
pub use crate::translate::{Host, Inputs, Translation, read_hba, read_patroni, translate};

impl AdoptArgs {
    pub fn of(command: &Commands) -> Option<&Self> {
        match command {
            Commands::Cluster(ClusterCommands::Adopt(args)) => Some(args),
            _ => None,
        }
    }

    pub fn address(&self, input: &mut dyn BufRead) -> Result<ServerAddress, Failure> {
        address_file::read("--from-file", &self.from_file, input)
    }

    /// `--file` replaces the spec that the old configuration amounts to, and the other options override either.
    pub fn spec(&self, translated: ClusterSpec, input: &mut dyn BufRead) -> Result<ClusterSpec, Failure> {
        match self.create.file {
            Some(_) => spec::read(&self.create, input),
            None => spec::with_options(translated, &self.create),
        }
    }
}
