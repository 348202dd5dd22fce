//! `pgstead export`: the specs of clusters and the quotas of projects, as a file for `pgstead apply`.

use crate::args::ExportArgs;
use crate::deployment_file::DeploymentFile;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::{ExportedView, HIDDEN};
use pgstead_types::projects::Quotas;
use std::collections::BTreeMap;

pub(super) async fn run(args: &ExportArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let mut all = client.specs().await?;
    let is_named = |one: &ExportedView, name: &String| one.spec.name == *name || one.id.to_string() == *name;
    if let Some(name) = args.clusters.iter().find(|name| !all.iter().any(|one| is_named(one, name))) {
        let why = format!("there is no cluster {name:?} to export; `pgstead cluster list` shows the existing ones");
        return Err(Failure::new(Exit::NotFound, why));
    }
    // A project's table lets `--prune` delete the project's other clusters, so a choice of clusters gets none.
    let mut projects = BTreeMap::new();
    match args.clusters.is_empty() {
        true => projects = quotas(client).await?,
        false => all.retain(|one| args.clusters.iter().any(|name| is_named(one, name))),
    }
    if let Some(project) = &args.project {
        projects.retain(|name, _| name == project);
        all.retain(|one| one.spec.project_name() == project);
        if projects.is_empty() {
            let why = format!("there is no project {project:?}; `pgstead project list` shows the existing ones");
            return Err(Failure::new(Exit::NotFound, why));
        }
    }
    let mut clusters = Vec::from_iter(all.into_iter().map(|one| one.spec));
    clusters.sort_by(|one, other| one.name.cmp(&other.name));
    for spec in &clusters {
        for (name, _) in spec.settings.iter().filter(|(_, value)| *value == HIDDEN) {
            screen
                .warn(&format!("the export lacks the value of {name} in {}, which looks like a secret", spec.name))?;
        }
    }
    let file = DeploymentFile { clusters, projects };
    match screen.output {
        Output::Table => screen.text(&file.to_toml()?),
        Output::Json => screen.show(&file.to_value(), |_, _| String::new()),
    }
}

/// The projects that the token sees.
pub(super) async fn quotas(client: &Client) -> Result<BTreeMap<String, Quotas>, Failure> {
    Ok(client.projects().await?.into_iter().map(|project| (project.name, project.quotas.into())).collect())
}
