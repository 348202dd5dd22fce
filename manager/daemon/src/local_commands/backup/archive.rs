//! Opens a cluster's backups by the repository's URL and recovery key.

use pgstead_backups::{Archive, Repository, survey};
use pgstead_cli::LocationArgs;
use std::io::BufRead;

pub fn open_repository(location: &LocationArgs, input: &mut dyn BufRead) -> anyhow::Result<Repository> {
    let (location, key) = location.read(input)?;
    Ok(Repository::open(&Repository::unlock("", &survey(&location)?.location, key.as_ref())?)?)
}

pub fn open(location: &LocationArgs, cluster: &str) -> anyhow::Result<Archive> {
    let repository = open_repository(location, &mut std::io::stdin().lock())?;
    let Some(archive) = repository.find(cluster)? else {
        let names: Vec<String> = repository.clusters()?.into_iter().map(|(_, name)| name).collect();
        anyhow::bail!("the repository has no cluster {cluster:?}; it has {names:?}");
    };
    Ok(archive)
}
