//! `pgstead drill random`: one round after the other on the same throwaway cluster, which is replaced only after a failure.

use super::admit::refusal;
use super::series::{runtime, warn};
use crate::args::{ApplicationArgs, COMMAND_TIMEOUT_DEFAULT, RandomArgs};
use crate::drill::parts::{Action, Aim, Drill};
use crate::drill::signals::Process;
use crate::measure::{Amount, Measure};
use crate::random::round::{Needs, Round, deck, stage};
use crate::random::summary::{Summary, rows_lost};
use crate::run::perform::perform_round;
use crate::run::site::{Interrupt, Site, Stage, say};
use crate::stage::throwaway::{Software, Throwaway, unsupported};
use crate::verdict::record::{FORMAT, Outcome, Report, Verdict};
use crate::verdict::{files, text};
use anyhow::Context;
use pgstead_cli::{Exit, Failure, Output, Screen};
use pgstead_core::Policy;
use pgstead_types::{Tick, WallTime};
use std::time::Duration;

/// The report has the latest rounds of each outcome, and stays readable. The summary counts them all.
const VERDICTS_KEPT: usize = 25;
/// With so many rounds in a row that cannot run, none can.
const PASSES_WITHOUT_ROUND_MAX: usize = 20;
const NO_APPLICATION: ApplicationArgs =
    ApplicationArgs { setup: None, command: None, repeat: false, command_timeout: COMMAND_TIMEOUT_DEFAULT };

pub fn run(args: &RandomArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let seed = args.seed.unwrap_or_else(|| WallTime::now().0.unsigned_abs() % 1_000_000);
    let lack = unsupported(&stage(Needs::Root));
    let stage = stage(if lack.is_some() { Needs::Nothing } else { Needs::Root });
    let mut rounds = Rounds { args, seed, next: args.first_round, lack };
    rounds.admit(&stage)?;
    runtime()?.block_on(async {
        let interrupt =
            Interrupt::listen().map_err(|error| Failure::failed(format!("cannot listen for signals: {error}")))?;
        let report = Report {
            format: FORMAT,
            pgstead: env!("CARGO_PKG_VERSION").into(),
            started_at: WallTime::now().to_string(),
            short: false,
            drills: Vec::new(),
        };
        let (summary, begun) = (Summary { seed, ..Summary::default() }, Tick::now());
        let mut series = Series { args, rounds, interrupt: &interrupt, begun, summary, report };
        // A runner that is killed must not leave an earlier run's success there.
        series.save().map_err(Failure::usage)?;
        let mut ran = Ok(());
        while ran.is_ok() && series.goes_on() {
            say(&stage, &format!("seed {seed}; starting {} nodes", stage.hosts.len()));
            ran = series.on_new_cluster(&stage, screen).await;
        }
        screen.show(&series.summary, Summary::table)?;
        match () {
            () if !series.summary.failures.is_empty() => ran.and(Err(Failure::failed(""))),
            () if interrupt.has_come() => Err(Failure::new(Exit::Interrupted, "")),
            () => ran,
        }
    })
}

/// The rounds that the options and this machine allow.
#[derive(Clone)]
struct Rounds<'a> {
    args: &'a RandomArgs,
    seed: u64,
    next: u32,
    /// Why this machine cannot run the rounds that need root.
    lack: Option<String>,
}

impl Rounds<'_> {
    /// Refuses a wrong expectation, or a machine that lacks something, before any node starts.
    fn admit(&mut self, stage: &Drill) -> Result<(), Failure> {
        let mut all = Self { lack: None, ..self.clone() };
        let first = (0..deck().len()).map(|_| all.draw()).collect::<Result<Vec<_>, _>>()?;
        let Some(why) = self.lack.as_ref().filter(|_| first.iter().any(|(_, drill)| drill.needs_root())) else {
            return Ok(());
        };
        if !self.args.skip_unsupported {
            let advice = "Nothing was run; --skip-unsupported leaves out network cuts, bad disks and slow replay";
            return Err(Failure::new(Exit::Refused, format!("{why}. {advice}")));
        }
        say(stage, &format!("warning: network cuts, bad disks and slow replay are left out: {why}"));
        self.clone().draw().map(drop)
    }

    fn draw(&mut self) -> Result<(Round, Drill), Failure> {
        for _ in 0..PASSES_WITHOUT_ROUND_MAX * deck().len() {
            let round = Round::draw(self.seed, self.next, &self.args.expect);
            self.next = self.next.checked_add(1).unwrap_or(1);
            if self.args.only.is_empty() || self.args.only.contains(&round.kind) {
                let drill = round.drill().map_err(|mistake| refusal("--expect", mistake.why))?;
                if self.lack.is_none() || !drill.needs_root() {
                    return Ok((round, drill));
                }
            }
        }
        Err(Failure::new(Exit::Refused, "this machine can run no round of these kinds; change --only, or use sudo"))
    }
}

struct Series<'a> {
    args: &'a RandomArgs,
    rounds: Rounds<'a>,
    interrupt: &'a Interrupt,
    begun: Tick,
    summary: Summary,
    report: Report,
}

impl Series<'_> {
    fn goes_on(&self) -> bool {
        let has_time = Tick::now().since(self.begun) < Duration::from_mins(self.args.minutes.into());
        (has_time || self.summary.rounds == 0)
            && self.args.rounds.is_none_or(|most| self.summary.rounds < most)
            && (self.args.keep_going || self.summary.failures.is_empty())
            && !self.interrupt.has_come()
    }

    async fn on_new_cluster(&mut self, stage: &Drill, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let mut nodes = Throwaway::new(stage).await.map_err(|why| Failure::failed(format!("{why:#}")))?;
        let ran = self.until_failure(stage, &mut nodes, screen).await;
        warn(stage, nodes.end().await);
        ran
    }

    async fn until_failure(
        &mut self,
        stage: &Drill,
        nodes: &mut Throwaway,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let (args, interrupt) = (self.args, self.interrupt);
        let (postgres_bin, node_binary) = (args.postgres_bin.as_slice(), args.node_binary.as_deref());
        let software = Software { postgres_bin, node_binary, image_file: None, vm_kernel_and_modules: None };
        let started = interrupt.or(nodes.start(stage, software)).await;
        let deployment = &started.map_err(|why| Failure::failed(format!("{why:#}")))?;
        let (mut checked, mut brake) = (None, Brake::default());
        while self.goes_on() {
            let (round, drill) = &self.rounds.draw()?;
            let (stage, scratch) = (Stage::Throwaway(nodes), &nodes.scratch);
            let site = Site { drill, stage, deployment, scratch, application: &NO_APPLICATION, interrupt };
            let verdict = async {
                interrupt.or(brake.wait_before(drill)).await?;
                perform_round(&site, &mut checked).await
            };
            let verdict =
                verdict.await.unwrap_or_else(|why| Verdict::new(drill, Outcome::Aborted, Some(format!("{why:#}"))));
            let has_passed = verdict.outcome == Outcome::Passed;
            if interrupt.has_come() && verdict.outcome == Outcome::Aborted && rows_lost(&verdict) == 0 {
                break;
            }
            brake.note(&verdict);
            if let Some(report) = args.report.as_ref().filter(|_| !has_passed) {
                warn(drill, nodes.save_logs(&files::logs(report, &drill.name)).context("cannot save the nodes' logs"));
            }
            self.add(round, verdict, screen)?;
            if !has_passed {
                break;
            }
        }
        Ok(())
    }

    fn add(&mut self, round: &Round, verdict: Verdict, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let outcome = verdict.outcome;
        let mut said = format!("{} ({})", text::line(&verdict), round.kind);
        if outcome != Outcome::Passed {
            let file = format!("{}.toml", round.name);
            let path = self.args.report.as_ref().map_or_else(|| file.clone().into(), |report| report.join(&file));
            self.args
                .report
                .iter()
                .try_for_each(|report| files::write_one(report, &file, &round.text))
                .map_err(Failure::failed)?;
            said += &format!("\n\n# Repeat it with: pgstead drill run {}\n{}", path.display(), round.text);
        }
        self.summary.add(round.kind, &round.text, &verdict);
        let drills = &mut self.report.drills;
        drills.push(verdict);
        let same: Vec<usize> = (0..drills.len()).filter(|place| drills[*place].outcome == outcome).collect();
        if same.len() > VERDICTS_KEPT {
            drills.remove(same[0]);
        }
        self.save().map_err(Failure::failed)?;
        if screen.output == Output::Table { screen.text(&said) } else { Ok(()) }
    }

    fn save(&self) -> Result<(), String> {
        let Some(directory) = &self.args.report else { return Ok(()) };
        files::write(&self.report, directory)?;
        let summary = serde_json::to_string_pretty(&self.summary).expect("a summary is plain JSON");
        files::write_one(directory, "random.json", &summary)
    }
}

/// After several lost leaders, pgstead waits on purpose before it replaces one that still runs. A round would measure that wait, and its
/// drill file would not.
#[derive(Default)]
struct Brake {
    /// For each change of leader, a time at which it was over.
    changes: Vec<Tick>,
}

impl Brake {
    fn note(&mut self, verdict: &Verdict) {
        let now = Tick::now();
        self.changes.retain(|at| now.since(*at) < Policy::default().lost_window);
        if let Some(Amount::Count(count)) = verdict.measured(Measure::LeaderChanges) {
            self.changes.extend((0..count).map(|_| now));
        }
    }

    async fn wait_before(&self, drill: &Drill) -> anyhow::Result<()> {
        let policy = Policy::default();
        let may_leave_leader_running = drill.faults.iter().any(|fault| {
            let sickens = fault.action.is_cut() || fault.action.hits_disk() || fault.action == Action::RefuseLogins;
            let is_signalled =
                fault.signal.is_some_and(|sent| sent.name.stops() || sent.process == Process::Postmaster);
            fault.on.contains(&Aim::Leader) && (sickens || is_signalled)
        });
        let last = self.changes.last().filter(|_| may_leave_leader_running && self.changes.len() >= policy.lost_max);
        // The fault begins a second later, and pgstead takes some more to notice it.
        let left = last.map(|last| (*last + policy.brake).since(Tick::now() + policy.cut_patience)).unwrap_or_default();
        if !left.is_zero() {
            say(drill, &format!("waiting {left:.0?}, because pgstead delays a failover that follows several others"));
            tokio::time::sleep(left).await;
        }
        Ok(())
    }
}
