//! A new cluster's spec, from a file and the options that win over it.

use crate::args::{CreateArgs, SpecKeyArgs};
use crate::exit::Failure;
use crate::spec_file;
use pgstead_api::{HIDDEN, SpecChange};
use pgstead_types::spec::ClusterSpec;
use std::io::BufRead;
use std::path::Path;

/// Builds a spec from the arguments and the spec file. The file name `-` reads from `input`.
pub fn read(args: &CreateArgs, input: &mut dyn BufRead) -> Result<ClusterSpec, Failure> {
    with_options(from_file(&args.name, args.file.as_deref(), input)?, args)
}

pub fn with_options(mut spec: ClusterSpec, args: &CreateArgs) -> Result<ClusterSpec, Failure> {
    spec.database = args.database.clone().unwrap_or(spec.database);
    spec.owner = args.owner.clone().unwrap_or(spec.owner);
    spec.postgres = args.postgres.or(spec.postgres);
    spec.locale = args.locale.clone().or(spec.locale);
    spec.encoding = args.encoding.clone().or(spec.encoding);
    let change = args.keys.over(SpecChange::default(), &spec).map_err(Failure::usage)?;
    checked(change.apply_to(spec), &args.keys)
}

pub fn from_file(name: &str, file: Option<&Path>, input: &mut dyn BufRead) -> Result<ClusterSpec, Failure> {
    file.map_or_else(|| Ok(ClusterSpec::named(name)), |path| spec_file::read(path, input, name))
}

/// The API checks again; here it needs no server.
pub fn checked(mut spec: ClusterSpec, keys: &SpecKeyArgs) -> Result<ClusterSpec, Failure> {
    // A change keeps the present value of a hidden setting. A new cluster has none, and the check says so.
    spec.settings.extend(keys.set.iter().filter(|(_, value)| value == HIDDEN).cloned());
    pgstead_api::check_spec_size(&spec).map_err(Failure::usage)?;
    spec.check().map_err(|error| Failure::usage(error.to_string()))?;
    Ok(spec)
}
