//! `pgstead drill run`: the drills one after the other, with the report brought up to date after each.

use super::admit::{self, Admitted};
use crate::args::RunArgs;
use crate::drill::parts::Drill;
use crate::run::perform::perform;
use crate::run::site::{Interrupt, Site, Stage, say};
use crate::stage::deployment::Deployment;
use crate::stage::real::Real;
use crate::stage::scratch::Scratch;
use crate::stage::throwaway::Throwaway;
use crate::verdict::record::{FORMAT, Outcome, Report, Verdict};
use crate::verdict::{files, text};
use anyhow::Context;
use pgstead_api::client::Profile;
use pgstead_cli::{Exit, Failure, GlobalArgs, Output, Screen};
use pgstead_types::WallTime;

pub fn run(args: &RunArgs, global: &GlobalArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let drills = admit::drills(args)?;
    runtime()?.block_on(async {
        let Some(cluster) = &args.real.cluster else {
            let all =
                drills.into_iter().map(|drill| admit::on_this_machine(drill, args)).collect::<Result<Vec<_>, _>>()?;
            return in_turn(&all, args, None, screen).await;
        };
        let profile = Profile::path(global.profile.as_deref())?;
        let mut real = (
            Deployment::new(global.with_servers(&Profile::load(&profile)?), cluster)?,
            Real::new(&args.real, profile).map_err(Failure::usage)?,
        );
        let all = admit::on_real_cluster(drills, args, &mut real, screen).await?;
        in_turn(&all, args, Some(&real), screen).await
    })
}

/// The clients have a thread to themselves, so that nothing the runner does looks like a write gap.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.map_err(|error| Failure::failed(format!("no event loop could be created: {error}")))
}

async fn in_turn(
    all: &[Admitted],
    args: &RunArgs,
    real: Option<&(Deployment, Real)>,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let unfinished =
        |one: &Admitted| Verdict::new(&one.drill, Outcome::Aborted, Some("the runner did not finish it".into()));
    let mut report = Report {
        format: FORMAT,
        pgstead: env!("CARGO_PKG_VERSION").into(),
        started_at: WallTime::now().to_string(),
        short: args.short,
        drills: all.iter().map(unfinished).collect(),
    };
    let save = |report: &Report| args.report.iter().try_for_each(|directory| files::write(report, directory));
    // A runner that is killed must not leave an earlier run's success there.
    save(&report).map_err(Failure::usage)?;
    let interrupt =
        Interrupt::listen().map_err(|error| Failure::failed(format!("cannot listen for signals: {error}")))?;
    let mut stopped = None;
    for (place, Admitted { drill, skipped }) in all.iter().enumerate() {
        let verdict = match (skipped.as_deref().or(stopped), real) {
            (Some(why), _) => Ok(Verdict::new(drill, Outcome::Skipped, Some(why.into()))),
            _ if interrupt.has_come() => break,
            (None, Some(real)) => on_real(drill, args, real, &interrupt).await,
            (None, None) => on_throwaway(drill, args, &interrupt).await,
        };
        let verdict = verdict.unwrap_or_else(|why| Verdict::new(drill, Outcome::Aborted, Some(format!("{why:#}"))));
        if real.is_some() && matches!(verdict.outcome, Outcome::Failed | Outcome::Aborted) {
            stopped = Some("a real cluster gets no further faults after a drill that did not pass");
        }
        let line = text::line(&verdict);
        report.drills[place] = verdict;
        save(&report).map_err(Failure::failed)?;
        if screen.output == Output::Table {
            screen.text(&line)?;
        }
    }
    if screen.output == Output::Json || all.len() > 1 {
        screen.show(&report, |report, width| format!("\n{}", text::table(report, width)))?;
    }
    match report.outcome() {
        _ if interrupt.has_come() => Err(Failure::new(Exit::Interrupted, "")),
        Outcome::Passed => Ok(()),
        _ => Err(Failure::failed("")),
    }
}

async fn on_real(
    drill: &Drill,
    args: &RunArgs,
    (deployment, real): &(Deployment, Real),
    interrupt: &Interrupt,
) -> anyhow::Result<Verdict> {
    let mut scratch = Scratch::make(&[]).await?;
    let site = Site {
        drill,
        stage: Stage::Real(real),
        deployment,
        scratch: &scratch,
        application: &args.application,
        interrupt,
    };
    let verdict = perform(&site).await;
    warn(drill, scratch.keeper.end().await);
    verdict
}

async fn on_throwaway(drill: &Drill, args: &RunArgs, interrupt: &Interrupt) -> anyhow::Result<Verdict> {
    say(drill, &format!("starting {} nodes", drill.hosts.len()));
    let mut nodes = Throwaway::new(drill).await?;
    let verdict = async {
        let software = crate::stage::throwaway::Software {
            postgres_bin: &args.postgres_bin,
            node_binary: args.node_binary.as_deref(),
            image_file: args.image_file.as_deref(),
            vm_kernel_and_modules: args.vm_kernel.as_deref().zip(args.vm_modules.as_deref()),
        };
        let deployment = &interrupt.or(nodes.start(drill, software)).await?;
        let (stage, scratch) = (Stage::Throwaway(&nodes), &nodes.scratch);
        perform(&Site { drill, stage, deployment, scratch, application: &args.application, interrupt }).await
    };
    let verdict = verdict.await;
    if let Some(report) = &args.report {
        let logs = files::logs(report, &drill.name);
        if logs.exists() {
            warn(drill, std::fs::remove_dir_all(&logs).context("cannot remove the logs of an earlier run"));
        }
        if !verdict.as_ref().is_ok_and(|verdict| verdict.outcome == Outcome::Passed) {
            warn(drill, nodes.save_logs(&logs).context("cannot save the nodes' logs"));
        }
    }
    warn(drill, nodes.end().await);
    verdict
}

/// Trouble with cleaning up does not change the verdict.
pub fn warn(drill: &Drill, done: anyhow::Result<()>) {
    if let Err(why) = done {
        say(drill, &format!("warning: {why:#}"));
    }
}
