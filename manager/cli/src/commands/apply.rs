//! `pgstead apply`: plans every change, shows the plan, and then makes the changes one by one.
//!
//! The command keeps no state. A second run plans again, waits for operations that are still running, and does the rest.

use super::export::quotas;
use crate::args::{ApplyArgs, RestartAsked};
use crate::deployment_file::DeploymentFile;
use crate::exit::{Exit, Failure};
use crate::plan::{Plan, ProjectPlan, Pruned};
use crate::quota_check;
use crate::screen::Screen;
use crate::wait;
use pgstead_api::client::{Client, Updated};
use pgstead_api::{DifferenceView, PlanAction, PlanView, PutParams, parse_duration};
use pgstead_types::OperationId;
use pgstead_types::projects::Quotas;
use pgstead_types::record::KEEP_DEFAULT;
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;

pub(super) async fn run(args: &ApplyArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let file = DeploymentFile::read(&args.file, screen.input)?;
    let plan = make_plan(&file, args, client).await?;
    for cluster in &plan.clusters {
        cluster.warnings.iter().try_for_each(|warning| screen.warn(&format!("{}: {warning}", cluster.name)))?;
    }
    screen.show(&plan, Plan::in_words)?;
    if plan.is_incomplete() && !plan.changed {
        return Err(Failure::new(Exit::Drift, "the deployment may differ from the file; nothing was changed"));
    }
    if args.check {
        let drift = Failure::new(Exit::Drift, "the deployment differs from the file; nothing was changed");
        return if plan.changed || plan.differs_in_postgres() { Err(drift) } else { Ok(()) };
    }
    let losing = plan.losing();
    if !losing.is_empty() && !args.allow_loss {
        let why = format!(
            "nothing was done: the changes marked with ! in {} need --accept-loss. A key that the file lacks gets its default",
            losing.join(", ")
        );
        return Err(Failure::new(Exit::Refused, why));
    }
    if plan.changed && !args.yes {
        confirm(args, screen)?;
    }
    carry_out(&file, &plan, args, client, screen).await.map_err(|failure| {
        // The server speaks of its one request, and may say that nothing was done.
        let rest = "That is about this one change. Any earlier changes stay; run the command again to plan the rest";
        Failure { message: format!("{}. {rest}", failure.message), ..failure }
    })
}

fn about(what: &str, name: &str, failure: impl Into<Failure>) -> Failure {
    let failure: Failure = failure.into();
    Failure { message: format!("{what} {name}: {}", failure.message), ..failure }
}

async fn make_plan(file: &DeploymentFile, args: &ApplyArgs, client: &Client) -> Result<Plan, Failure> {
    if args.prune && file.projects.is_empty() {
        return Err(Failure::usage(
            "--prune works only in projects for which the file has a table; add one, such as [projects.default]",
        ));
    }
    let (mut plan, projects) = (Plan::default(), client.projects().await?);
    for (name, after) in &file.projects {
        let before = projects.iter().find(|held| held.name == *name).map(|held| Quotas::from(held.quotas));
        if before != Some(*after) {
            plan.projects.push(ProjectPlan::new(name, before, *after));
        }
    }
    for spec in &file.clusters {
        let planned = client
            .plan_cluster(spec, args.consent.into())
            .await
            .map_err(|error| about("cluster", &spec.name, error))?;
        check_restart(spec, &planned, args).map_err(|failure| about("cluster", &spec.name, failure))?;
        plan.clusters.push(planned);
    }
    let present = client.specs().await?;
    for held in present.iter().filter(|_| args.prune) {
        let (name, project) = (held.spec.name.clone(), held.spec.project_name().to_string());
        if file.projects.contains_key(&project) && file.clusters.iter().all(|spec| spec.name != name) {
            plan.pruned.push(Pruned { id: held.id, name, project, restored: held.restored });
        }
    }
    let mut wanted = file.clusters.clone();
    // The plans have shown that no spec names another project.
    if let Some(own) = client.whoami().await?.project {
        wanted.iter_mut().for_each(|spec| spec.set_project(&own));
    }
    let present = Vec::from_iter(present.into_iter().map(|held| held.spec));
    quota_check::check(&mut plan, &wanted, &present, &projects)?;
    let differs = plan.clusters.iter().any(|one| one.action != PlanAction::None);
    plan.changed = differs || !plan.projects.is_empty() || !plan.pruned.is_empty();
    Ok(plan)
}

fn needs_restart(plan: &PlanView) -> bool {
    crate::plan::obeys_restart(&plan.differences)
}

/// The record would refuse these restarts, but only after the earlier clusters have been changed.
fn check_restart(spec: &ClusterSpec, plan: &PlanView, args: &ApplyArgs) -> Result<(), Failure> {
    let why = match args.restart.map(RestartAsked::when).filter(|_| needs_restart(plan)) {
        Some(_) if plan.differences.iter().any(|one| one.name == "members") => {
            "--restart cannot go with another number of members; apply without it, then run `pgstead cluster restart`"
        }
        Some(RestartWhen::InWindow) if spec.maintenance_window.is_none() => {
            "--restart in-window needs the key maintenance_window; add it, or give --restart now"
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(why))
}

fn confirm(args: &ApplyArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    if !screen.asks || args.file.as_os_str() == "-" {
        return Err(Failure::usage(
            "nothing was done: the changes need an answer at a terminal; give --yes if you are sure",
        ));
    }
    write!(screen.err, "Type yes to make these changes: ")?;
    screen.err.flush()?;
    let mut answer = String::new();
    screen.input.read_line(&mut answer)?;
    match answer.trim() {
        "yes" => Ok(()),
        _ => Err(Failure::new(Exit::Refused, "nothing was done: you did not type yes")),
    }
}

/// Projects come first and deletions last. Each operation ends before the next begins, so a bad change stops at its first cluster.
async fn carry_out(
    file: &DeploymentFile,
    plan: &Plan,
    args: &ApplyArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    for project in &plan.projects {
        set_project(project, client).await.map_err(|failure| about("project", &project.name, failure))?;
        screen.note(&format!("project {} has its quotas", project.name))?;
    }
    for index in &plan.order {
        let (spec, planned) = (&file.clusters[*index], &plan.clusters[*index]);
        let failed = |failure| about("cluster", &spec.name, failure);
        put(spec, planned, args, client, screen).await.map_err(failed)?;
        if args.restart.map(RestartAsked::when) == Some(RestartWhen::Now) && !needs_restart(planned) {
            restart_if_waiting(spec, args, client, screen).await.map_err(failed)?;
        }
    }
    for pruned in &plan.pruned {
        prune(pruned, args, client, screen).await.map_err(|failure| about("cluster", &pruned.name, failure))?;
    }
    Ok(())
}

/// Puts the settings of an earlier `apply` into effect.
async fn restart_if_waiting(
    spec: &ClusterSpec,
    args: &ApplyArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let plan = client.plan_cluster(spec, args.consent.into()).await?;
    if plan.waiting.is_empty() || plan.operation.is_some() {
        return Ok(());
    }
    let accepted = client.restart_cluster(&spec.name, None).await?;
    finish(accepted.operation, &format!("cluster {} is restarted", spec.name), args, client, screen).await
}

async fn set_project(plan: &ProjectPlan, client: &Client) -> Result<(), Failure> {
    let now = quotas(client).await?.remove(&plan.name);
    if now != plan.before && now != Some(plan.after) {
        return Err(Failure::new(Exit::Refused, "it has changed since the plan was made"));
    }
    client.put_project(&plan.name, plan.after).await?;
    Ok(())
}

async fn put(
    spec: &ClusterSpec,
    plan: &PlanView,
    args: &ApplyArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let name = &spec.name;
    if plan.action == PlanAction::None {
        if let Some(why) = plan.refused.first() {
            return Err(Failure::failed(why.clone()));
        }
        let Some(earlier) = plan.operation else { return Ok(()) };
        return finish(earlier, &format!("an earlier change of cluster {name} is complete"), args, client, screen)
            .await;
    }
    let restart = args.restart.map(RestartAsked::when);
    let params = PutParams { spec_sha256: Some(plan.spec_sha256.clone()), allow_loss: args.allow_loss, restart };
    let operation = match client.put_cluster(spec, &params, args.consent.into()).await? {
        Updated::Changed(accepted) => Some(accepted.operation),
        Updated::Unchanged(unchanged) => unchanged.operation,
    };
    let waits = plan.differences.iter().any(|one| one.needs_restart);
    let done = match (plan.action, waits, restart.filter(|_| needs_restart(plan))) {
        (PlanAction::Create, ..) => format!("cluster {name} is created"),
        (_, true, Some(RestartWhen::InWindow)) => {
            return screen.note(&format!("cluster {name} is changed, and restarts in its maintenance window"));
        }
        (_, true, None) => {
            let is_setting =
                |one: &DifferenceView| !one.needs_restart || !["runtime", "image"].contains(&one.name.as_str());
            let waiting = if plan.differences.iter().all(is_setting) {
                "some settings wait"
            } else {
                "its runtime or image waits"
            };
            format!("cluster {name} is changed; {waiting} for `pgstead cluster restart {name}`")
        }
        _ => format!("cluster {name} is changed"),
    };
    match operation {
        Some(operation) => finish(operation, &done, args, client, screen).await,
        None => screen.note(&done),
    }
}

async fn prune(pruned: &Pruned, args: &ApplyArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    // The id protects a new cluster of the same name. A rollback gives the id another name.
    let (id, name) = (pruned.id.to_string(), &pruned.name);
    let now = client.cluster(&id).await?;
    if (&now.name, now.spec.project_name()) != (name, pruned.project.as_str()) {
        return Err(Failure::new(
            Exit::Refused,
            "it has another name or project than in the plan, and was not deleted",
        ));
    }
    let accepted = client.delete_cluster_for_now(&id, parse_duration(KEEP_DEFAULT).map_err(Failure::failed)?).await?;
    accepted.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    let done =
        format!("cluster {name} is deleted; `pgstead cluster undelete {name}` brings it back for {KEEP_DEFAULT}");
    finish(accepted.operation, &done, args, client, screen).await
}

async fn finish(
    operation: OperationId,
    done: &str,
    args: &ApplyArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if args.wait.no_wait {
        return screen.note(&format!("an operation is running; follow it with `pgstead operation wait {operation}`"));
    }
    wait::for_end(client, operation, args.wait.timeout, screen).await?;
    screen.note(done)
}
