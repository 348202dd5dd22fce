//! `pgstead project`, and the list of one project's clusters.

use super::dialog::type_the_name;
use crate::args::ProjectCommands;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::{ClusterSummary, ProjectView};
use pgstead_types::projects::Quotas;
use pgstead_types::spec::DEFAULT_PROJECT;

pub async fn run(command: &ProjectCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        ProjectCommands::Create { name, quotas } => {
            screen.show(&client.create_project(name, quotas.over(Quotas::default())).await?, render::project)?;
            screen.note(&format!("\n`pgstead access create NAME --role owner --project {name}` makes a token for it."))
        }
        ProjectCommands::List => screen.show(&client.projects().await?, |all, width| render::projects(all, width)),
        ProjectCommands::Show { name } => show(&client.project(name).await?, screen),
        ProjectCommands::Update { quotas, .. } if quotas.is_empty() => {
            Err(Failure::usage("no change was given; expected --clusters, --memory, --storage or --isolated"))
        }
        ProjectCommands::Update { name, quotas } => {
            let held = client.project(name).await?.quotas.into();
            show(&client.put_project(name, quotas.over(held)).await?, screen)
        }
        ProjectCommands::Delete { name, yes } => {
            // The API refuses a project with clusters, so that needs no question.
            if !yes && client.project(name).await?.clusters.is_empty() && name != DEFAULT_PROJECT {
                let text =
                    format!("Deleting project {name} also revokes its tokens, and the tokens that they have made.");
                type_the_name(name, &text, "deleting the project", screen)?;
            }
            client.delete_project(name).await?;
            screen.show(&serde_json::json!({ "deleted": name }), |_, _| format!("project {name} is deleted"))
        }
    }
}

fn show(view: &ProjectView, screen: &mut Screen<'_>) -> Result<(), Failure> {
    screen.show(view, render::project)?;
    if view.over_quota {
        screen.warn(&format!(
            "project {} is over a quota; its clusters keep running, but cannot grow in it",
            view.name
        ))?;
    }
    for cluster in view.clusters.iter().filter(|cluster| !cluster.missing_keys.is_empty()) {
        let (name, keys) = (&cluster.name, cluster.missing_keys.join(" and "));
        screen.warn(&format!(
            "the spec of {name} lacks {keys}, so the usage is too low; the cluster gets no further members or forks until \
             `pgstead cluster update {name}` sets that"
        ))?;
    }
    for cluster in view.clusters.iter().filter(|cluster| cluster.lacks_isolation) {
        let name = &cluster.name;
        screen.warn(&match cluster.kept {
            true => format!("the kept cluster {name} is not isolated; delete it permanently when you no longer need it"),
            false => format!(
                "{name} still runs as a plain process; isolate it with `pgstead cluster update {name} --runtime container --restart now`"
            ),
        })?;
    }
    Ok(())
}

/// All clusters, or those of one project.
pub(super) async fn clusters(project: Option<&str>, client: &Client) -> Result<Vec<ClusterSummary>, Failure> {
    let mut all = client.clusters().await?;
    if let Some(name) = project {
        all.retain(|cluster| cluster.project.as_deref().unwrap_or(DEFAULT_PROJECT) == name);
        if all.is_empty() {
            // A misspelled project is an error, and an empty one is not.
            client.project(name).await?;
        }
    }
    Ok(all)
}
