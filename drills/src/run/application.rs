//! The user's own commands, with the cluster's connection strings in their environment.

use super::command_output::{CommandOutput, masked};
use super::log::CommandRun;
use super::site::{DATABASE, Site, Stage, say};
use crate::args::COMMAND_TIMEOUT_DEFAULT;
use crate::command;
use crate::load::Target;
use crate::stage::helper::Helper;
use crate::stage::scratch::open_to_all;
use crate::sudo::caller;
use crate::verdict::record::UserCommand;
use anyhow::{Context, anyhow, bail, ensure};
use pgstead_types::Tick;
use std::cell::{Cell, RefCell};
use std::process::ExitStatus;
use std::time::Duration;
use tokio::sync::watch;

/// These would lead libpq to another server than the drilled one.
const MISLEADING: [&str; 2] = ["PGHOSTADDR", "PGSERVICE"];

/// A repeated command gets this long to leave a silent host, beyond three times its longest run. Drivers with timeouts need less.
const HANG_TIME: Duration = Duration::from_secs(120);
/// Further runs are not drawn, unless they fail. Twice as many are kept at most.
const RUNS_KEPT: usize = 500;

/// Between two looks for the command's sessions, which may be short.
const SESSION_POLL: Duration = Duration::from_millis(10);
/// Sessions of neither the built-in load nor the daemons. Postgres shows these columns to every role.
const HAS_SESSION: &str = "select exists (select from pg_stat_activity \
                           where datname <> $1 and usename <> 'postgres' and not starts_with(usename, 'pgstead_'))";

pub struct Application<'a> {
    site: &'a Site<'a>,
    environment: Vec<(&'static str, String)>,
    /// Masked in the report: the connection strings and the password.
    secrets: Vec<String>,
    first_failure_output: RefCell<Option<String>>,
    pub failures: Cell<usize>,
    pub runs: RefCell<Vec<CommandRun>>,
    /// The number of runs that have ended.
    ended: watch::Sender<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Faults {
    Ahead,
    Begun,
    /// The cluster has reacted to the last one.
    Felt,
    Over,
}

impl<'a> Application<'a> {
    pub async fn new(site: &'a Site<'a>) -> anyhow::Result<Self> {
        let view = site.connection(&site.deployment.cluster).await?;
        let ca = site.scratch.path.join("ca.pem");
        std::fs::write(&ca, &view.ca_pem).and_then(|()| open_to_all(&ca))?;
        let url = |url: &str| url.replace("sslrootcert=ca.pem", &format!("sslrootcert={}", ca.display()));
        let secrets = vec![url(&view.read_write.url), url(&view.read_only.url), view.password.clone()];
        let mut environment = vec![
            ("DATABASE_URL", url(&view.read_write.url)),
            ("DATABASE_READ_ONLY_URL", url(&view.read_only.url)),
            ("PGHOST", view.read_write.hosts.join(",")),
            ("PGPORT", view.read_write.port.to_string()),
            ("PGDATABASE", view.database),
            ("PGUSER", view.user),
            ("PGPASSWORD", view.password),
            ("PGSSLMODE", "verify-full".into()),
            ("PGSSLROOTCERT", ca.display().to_string()),
            ("PGCONNECT_TIMEOUT", "10".into()),
            ("PGSTEAD_CLUSTER", site.deployment.cluster.clone()),
        ];
        let profile = match site.stage {
            Stage::Real(real) => std::path::absolute(&real.profile)?,
            Stage::Throwaway(_) => {
                let profile = site.scratch.path.join("profile.json");
                site.deployment.profile.save(&profile)?;
                std::os::unix::fs::chown(&profile, caller().map(|(user, _)| user), None)?;
                profile
            }
        };
        environment.push(("PGSTEAD_PROFILE", profile.display().to_string()));
        if let Some((user, _)) = caller() {
            // sudo has set these for root.
            let entry = command::output(&["getent", "passwd", &user.to_string()])?;
            let field = |place| entry.split(':').nth(place).unwrap_or_default().to_string();
            environment.extend([("USER", field(0)), ("LOGNAME", field(0)), ("HOME", field(5))]);
        }
        Ok(Self {
            site,
            environment,
            secrets,
            first_failure_output: RefCell::default(),
            failures: Cell::new(0),
            runs: RefCell::default(),
            ended: watch::Sender::new(0),
        })
    }

    async fn run(&self, text: &str) -> anyhow::Result<ExitStatus> {
        let as_caller = caller().map(|(user, group)| format!("setpriv --reuid={user} --regid={group} --init-groups"));
        let words = as_caller.iter().flat_map(|line| line.split(' '));
        let words: Vec<&str> =
            words.chain([&self.site.scratch.binary, "drill", "keep", "command", "--", text]).collect();
        let mut keeper = command::of(&words);
        keeper.envs(self.environment.clone());
        for name in MISLEADING {
            keeper.env_remove(name);
        }
        let (output, pipe) = CommandOutput::start().context("cannot read the command's output")?;
        let (mut keeper, limit) = (Helper::start(keeper, pipe)?, self.site.application.command_timeout);
        let ended = tokio::time::timeout(limit, keeper.status()).await;
        let status = ended
            .map_err(|_| anyhow!("the command still ran after {limit:?}; raise --command-timeout"))?
            .context("the command is lost")?;
        let output = output.end(&self.secrets).await;
        if !status.success() {
            self.first_failure_output.borrow_mut().get_or_insert(output);
        }
        Ok(status)
    }

    /// `None` without a command.
    pub fn for_report(&self) -> Option<UserCommand> {
        let text = masked(self.site.application.command.as_ref()?, &self.secrets);
        Some(UserCommand { text, first_failure_output: self.first_failure_output.borrow().clone() })
    }

    pub async fn set_up(&self) -> anyhow::Result<()> {
        let Some(text) = &self.site.application.setup else { return Ok(()) };
        let status = self.run(text).await?;
        ensure!(status.success(), "the setup command failed ({status})");
        Ok(())
    }

    /// A command that compiles or boots first would meet no fault. `--command-timeout` limits the wait.
    pub async fn has_begun(&self, target: &Target) {
        if self.site.application.command.is_none() {
            return;
        }
        say(self.site.drill, "waiting for the command to connect");
        let connects = async || -> anyhow::Result<()> {
            let client = target.connect().await?;
            while !client.query_one(HAS_SESSION, &[&DATABASE]).await?.get::<_, bool>(0) {
                tokio::time::sleep(SESSION_POLL).await;
            }
            Ok(())
        };
        let connected = async {
            while connects().await.is_err() {
                tokio::time::sleep(crate::wait::POLL).await;
            }
        };
        tokio::select! {
            () = connected => {}
            () = self.has_run(1) => {}
        }
    }

    /// Waits for the end of the present run, unless that has further faults to meet.
    pub async fn gets_through(&self, faults: Faults) -> anyhow::Result<()> {
        let args = self.site.application;
        if args.command.is_some() && (args.repeat || faults == Faults::Felt) {
            say(self.site.drill, "the fault stays until this run of the command ends");
            let present = if args.repeat { *self.ended.borrow() + 1 } else { 1 };
            // Without an earlier run, nothing says how long one takes.
            let longest = self.runs.borrow().iter().map(|run| run.ended.since(run.begun)).max();
            let limit = longest.filter(|_| args.command_timeout == COMMAND_TIMEOUT_DEFAULT);
            let limit = limit.map_or(args.command_timeout, |longest| HANG_TIME + 3 * longest);
            tokio::time::timeout(limit, self.has_run(present)).await.map_err(|_| {
                anyhow!(
                    "the command hung on a silent host for {limit:.0?}; give its connections and statements a timeout, or wait \
                     longer with --command-timeout"
                )
            })?;
        }
        Ok(())
    }

    async fn has_run(&self, times: usize) {
        // It fails only without a sender.
        let _ = self.ended.subscribe().wait_for(|runs| *runs >= times).await;
    }

    pub async fn run_during(&self, faults: &Cell<Faults>) -> anyhow::Result<()> {
        let args = self.site.application;
        let Some(text) = &args.command else { return Ok(()) };
        loop {
            let begun = Tick::now();
            let status = self.run(text).await?;
            if self.runs.borrow().len() < if status.success() { RUNS_KEPT } else { 2 * RUNS_KEPT } {
                self.runs.borrow_mut().push(CommandRun { begun, ended: Tick::now(), succeeded: status.success() });
            }
            self.ended.send_modify(|runs| *runs += 1);
            if !status.success() {
                self.failures.set(self.failures.get() + 1);
                ensure!(faults.get() != Faults::Ahead, "the command failed before the first fault ({status})");
                say(self.site.drill, &format!("the command failed ({status})"));
            }
            match faults.get() {
                Faults::Ahead | Faults::Begun | Faults::Felt if args.repeat => {}
                Faults::Ahead | Faults::Begun if status.success() => {
                    bail!("the command ended before the last fault, so it proves too little; add --repeat");
                }
                _ => return Ok(()),
            }
        }
    }
}
