//! `pgstead cluster update`: shows the changes to the spec, and then requests them.

use super::dialog::finish_update;
use super::snapshot_loss::Leaving;
use crate::args::{RestartAsked, UpdateArgs};
use crate::exit::Failure;
use crate::plain::one_line;
use crate::plan::{difference, obeys_restart};
use crate::screen::Screen;
use crate::{spec, spec_file};
use pgstead_api::client::{Client, ClientError, Updated};
use pgstead_api::view::{ClusterView, FindingView};
use pgstead_api::{Code, DifferenceView, PlanAction, SpecChange, UpdateCheckView};
use pgstead_types::spec::{ClusterSpec, HostRule};
use pgstead_types::{FindingCode, Severity};

/// More than the controller takes steps in a row.
const TRIES_MAX: usize = 10;

pub(super) async fn run(args: &UpdateArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let cluster = match client.cluster(&args.name).await {
        Err(error) if args.create && error.code() == Some(Code::NotFound) => return create(args, client, screen).await,
        found => found?,
    };
    let change = asked(args, &cluster.spec, screen)?;
    check_asked(args, &change, &cluster.spec, screen)?;
    let wanted = change.apply_to(cluster.spec.clone());
    wanted.check().map_err(|error| Failure::usage(error.to_string()))?;
    let id = cluster.id.to_string();
    change.check_schedule(&cluster.spec).map_err(Failure::usage)?;
    super::removal::warn_of_expiry(&cluster, &wanted, client, screen).await?;
    if change.backups.is_some() || change.recovery_window.is_some() {
        super::removal::note_policy(&wanted, screen)?;
    }
    let tunes_hosts = wanted.hosts != cluster.spec.hosts && wanted.hosts.values().any(HostRule::is_tuned);
    if tunes_hosts || wanted.settings != cluster.spec.settings {
        screen.note("checking the settings with Postgres; on a busy host this can take minutes")?;
    }
    let check = match client.check_update(&id, &change).await {
        // A controller of version 0.1.0 has no dry run.
        Err(error) if !args.dry_run && error.code() == Some(Code::NoSuchRoute) => UpdateCheckView::default(),
        check => check?,
    };
    check.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    if args.dry_run {
        return screen.show(&check, effects);
    }
    if !check.differences.is_empty() {
        writeln!(screen.err, "{}:\n{}", cluster.name, effects(&check, screen.width))?;
    }
    if !wanted.members_in.is_empty() && wanted.members_in != cluster.spec.members_in {
        Leaving::misplaced_by(&wanted, &cluster, args.yes, client).await?.confirm(client, screen).await?;
    } else if wanted.members < cluster.spec.members {
        Leaving::standbys_of(&cluster, args.yes).confirm(client, screen).await?;
    }
    // These changes resend values as they were read, so they apply only if the spec is still unchanged.
    let resends_table =
        change.log.is_some() || change.io_limits.is_some() || change.gateway.is_some() || change.autoscale.is_some();
    let updated = match resends_table || args.file.is_some() {
        true => update_unchanged(client, &cluster, &change).await?,
        false => client.ensure_spec(&id, &change, None).await?,
    };
    let is_settled = matches!(&updated, Updated::Unchanged(unchanged) if unchanged.operation.is_none());
    if is_settled && args.restart == Some(RestartAsked::Now) && cluster.findings.iter().any(waits_for_restart) {
        let restarting = Updated::Changed(client.restart_cluster(&id, None).await?);
        let done = format!("{} is restarted for an earlier change; its spec matched already", cluster.name);
        return finish_update(client, &restarting, args.wait, screen, &done).await;
    }
    if wanted.project != cluster.spec.project {
        screen.warn(&format!(
            "project {} may still know passwords of {1}; change each with `pgstead cluster password {1} --role ROLE --rotate`",
            cluster.spec.project_name(),
            cluster.name
        ))?;
    }
    let done = summary(&cluster.name, &check.differences, args.restart);
    finish_update(client, &updated, args.wait, screen, &done).await
}

/// A newer minor version on a member's host is no part of the spec.
fn waits_for_restart(finding: &FindingView) -> bool {
    finding.code == FindingCode::RestartNeeded && (finding.member.is_none() || finding.severity > Severity::Info)
}

/// `--create`, for a cluster that does not exist.
async fn create(args: &UpdateArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let base = spec::from_file(&args.name, args.file.as_deref(), screen.input)?;
    let change = asked(&UpdateArgs { file: None, ..args.clone() }, &base, screen)?;
    let spec = spec::checked(change.apply_to(base), &args.keys)?;
    if args.dry_run {
        let plan = serde_json::json!({ "create": spec });
        return screen.show(&plan, |_, _| format!("cluster {} does not exist and would be created", spec.name));
    }
    let accepted = client.create_cluster(&spec).await?;
    accepted.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    let created = Updated::Changed(accepted);
    finish_update(client, &created, args.wait, screen, &format!("cluster {} was created and serves", spec.name)).await
}

/// The dry run of `cluster create`.
pub(super) async fn show_creation(spec: &ClusterSpec, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let plan = client.plan_cluster(spec, Default::default()).await?;
    let exists = (plan.action != PlanAction::Create).then(|| format!("cluster {} exists already", spec.name));
    if let Some(why) = exists.or(plan.project_refusal.clone()) {
        return Err(Failure::new(crate::exit::Exit::Refused, why));
    }
    plan.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    screen.show(&plan, |plan, _| {
        let keys = plan.differences.iter().map(|one| format!("\n  {}", one_line(&difference(one, PlanAction::Create))));
        format!("cluster {} would be created{}", plan.name, String::from_iter(keys))
    })
}

/// Refuses an empty or an oversized change. Warns of an `--unset` without effect: it is either a repetition or a misspelling.
fn check_asked(
    args: &UpdateArgs,
    change: &SpecChange,
    held: &ClusterSpec,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let SpecChange { restart, allow_collation_change, allow_cut_connections, .. } = *change;
    let empty = SpecChange { restart, allow_collation_change, allow_cut_connections, ..SpecChange::default() };
    if args.file.is_none() && !args.create && *change == empty {
        return Err(Failure::usage(
            "no change was given; expected an option such as --set work_mem=64MB, --members 5 or --file app.toml. \
             `pgstead cluster update --help` lists them all",
        ));
    }
    change.check_size(held).map_err(Failure::usage)?;
    for name in args.unset.iter().filter(|name| held.setting(name).is_none()) {
        writeln!(screen.err, "warning: --unset {name:?} has no effect: the spec of {} has no such setting", held.name)?;
    }
    Ok(())
}

/// Sends the change only while the spec is the one that was `seen`. The controller's own steps change the revision too.
async fn update_unchanged(client: &Client, seen: &ClusterView, change: &SpecChange) -> Result<Updated, ClientError> {
    let (id, mut revision) = (seen.id.to_string(), seen.revision);
    for _ in 1..TRIES_MAX {
        let stale = match client.ensure_spec(&id, change, Some(revision)).await {
            Err(error) if error.code() == Some(Code::RevisionChanged) => error,
            answer => return answer,
        };
        let now = client.cluster(&id).await?;
        if now.spec != seen.spec {
            return Err(stale);
        }
        revision = now.revision;
    }
    client.ensure_spec(&id, change, Some(revision)).await
}

/// Builds the change from the command's options, with the spec file's values for options that are absent.
fn asked(args: &UpdateArgs, held: &ClusterSpec, screen: &mut Screen<'_>) -> Result<SpecChange, Failure> {
    let file = match &args.file {
        Some(path) => spec_file::read_change(path, screen.input, held)?,
        None => SpecChange::default(),
    };
    let removed = SpecChange {
        regions: args.any_region.then(Default::default),
        tls: args.no_server_names.then(Default::default),
        settings: args.unset.iter().map(|name| (name.clone(), None)).collect(),
        restart: args.restart.map(RestartAsked::when),
        allow_collation_change: args.consent.allow_collation_change,
        allow_cut_connections: args.consent.allow_cut_connections,
        ..SpecChange::default()
    };
    Ok(removed.or(args.keys.over(file, held).map_err(Failure::usage)?))
}

/// The differences, and the sessions that the change ends.
fn effects(check: &UpdateCheckView, width: u16) -> String {
    let lines = check.differences.iter().map(|one| format!("  {}", one_line(&difference(one, PlanAction::Update))));
    let changes = match check.differences.is_empty() {
        true => "nothing would change".to_string(),
        false => Vec::from_iter(lines).join("\n"),
    };
    match check.ended_sessions.as_slice() {
        [] => changes,
        ended => format!("{changes}\nThe change ends these sessions:\n{}", crate::render::sessions(ended, width)),
    }
}

/// The last line: the new values, and the changes that wait for a restart.
fn summary(cluster: &str, all: &[DifferenceView], restart: Option<RestartAsked>) -> String {
    let asked = all.iter().filter(|one| !one.after_is_derived);
    let values = Vec::from_iter(asked.map(|one| one_line(&difference(one, PlanAction::Create))));
    let is_restarted = restart.is_some() && obeys_restart(all);
    let waits = all.iter().filter(|one| one.needs_restart && !is_restarted);
    let waits = Vec::from_iter(waits.map(|one| one.name.strip_prefix("settings.").unwrap_or(&one.name)));
    let mut text = format!("{cluster} is updated");
    if !values.is_empty() {
        text += &format!(" ({})", values.join(", "));
    }
    if !waits.is_empty() {
        text += &format!(
            "; changes to {} take effect when its members are restarted: `pgstead cluster restart {cluster}` restarts them one by one",
            waits.join(", ")
        );
    }
    text
}
