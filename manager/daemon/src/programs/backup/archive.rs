//! Opens a cluster's backups by the repository's URL and recovery key.

use pgstead_backups::{Archive, Repository};
use pgstead_cli::LocationArgs;

pub fn open(location: &LocationArgs, cluster: &str) -> anyhow::Result<Archive> {
    let (location, key) = location.read(&mut std::io::stdin().lock())?;
    let repository = Repository::open(&Repository::unlock("", &location, key.as_ref())?)?;
    let Some(archive) = repository.find(cluster)? else {
        let names: Vec<String> = repository.clusters()?.into_iter().map(|(_, name)| name).collect();
        anyhow::bail!("the repository has no cluster {cluster:?}; it has {names:?}");
    };
    Ok(archive)
}
