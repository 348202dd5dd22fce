//! Reads and checks every drill of a run before the first one starts.

use crate::args::RunArgs;
use crate::drill::aim::aim;
use crate::drill::check::{check_drill, check_faults, check_throwaway};
use crate::drill::file;
use crate::drill::library::{self, LIBRARY};
use crate::drill::lines::Lines;
use crate::drill::parts::{Action, Drill, Origin};
use crate::measure::Measure;
use crate::run::site::say;
use crate::stage::deployment::{Deployment, spread, unwell};
use crate::stage::real::{self, Real, needs_confirmation};
use crate::stage::{containers, throwaway, versions};
use pgstead_cli::{Exit, Failure, Screen};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

/// The report must stay readable.
const DRILLS_MAX: usize = 200;
/// An emulated guest commits a few dozen times a second at most. At that load, it hardly serves a rewind.
const EMULATED_PER_SECOND: u32 = 1;
/// A switchover between emulated guests takes about 20 s.
const EMULATED_WAIT: Duration = Duration::from_secs(60);

pub struct Admitted {
    pub drill: Drill,
    pub skipped: Option<String>,
}

pub fn refusal(asked: &str, why: impl Display) -> Failure {
    Failure::usage(format!("{asked}: {why}"))
}

/// The drill and its text.
pub fn read(asked: &str) -> Result<(Drill, String), Failure> {
    let (name, text) = library::find(asked).map_err(|why| refusal(asked, why))?;
    let drill = file::parse(&name, &text).map_err(|mistake| refusal(asked, mistake))?;
    // Without its lines, a drill about their breaks would prove nothing.
    let lines_are_optional = LIBRARY.iter().any(|(name, _)| *name == asked) && !drill.lines.have_breaks();
    Ok((Drill { lines_are_optional, ..drill }, text))
}

/// The drills as the options change them.
pub fn drills(args: &RunArgs) -> Result<Vec<Drill>, Failure> {
    if args.drills.len() > DRILLS_MAX {
        return Err(Failure::usage(format!(
            "{} drills are too many; expected at most {DRILLS_MAX}",
            args.drills.len()
        )));
    }
    let mut all: Vec<Drill> = Vec::new();
    for asked in
        LIBRARY.iter().filter(|_| args.all).map(|(name, _)| *name).chain(args.drills.iter().map(String::as_str))
    {
        let (mut drill, _) = read(asked)?;
        if all.iter().any(|other| other.name == drill.name) {
            return Err(refusal(
                asked,
                format!("two drills are called {}; name each once, or rename the file", drill.name),
            ));
        }
        let restores = drill.has(|action| action == Action::Restore);
        let limits = args.expect.iter().filter(|limit| limit.measure != Measure::Restore || restores);
        drill.limits.extend(limits.map(|limit| (limit.measure, (limit.most, Origin::Option))));
        if args.short {
            drill.shorten();
        }
        check_drill(&drill).map_err(|mistake| refusal(asked, mistake))?;
        if args.real.cluster.is_none() {
            containers::choose(&mut drill.spec, args.runtime, args.image_file.as_deref())
                .map_err(|why| refusal(asked, why))?;
            check_throwaway(&drill).map_err(|mistake| refusal(asked, mistake))?;
            let is_silent = drill.has(|action| action == Action::FreezeHost || action.is_cut());
            if is_silent && drill.patience.is_none() && drill.timing.suspicion_ms.is_none() {
                say(
                    &drill,
                    "warning: it runs with the patience fast; a deployment has 3s unless you chose another. Add `patience = \"3s\"` at the top of the file",
                );
            }
            if let Some(why) = containers::why_emulated(&drill.spec) {
                drill.per_second = EMULATED_PER_SECOND;
                let is_planned = !drill.has(|action| !matches!(action, Action::Restart | Action::Switchover));
                drill.emulated_wait = is_planned.then_some(EMULATED_WAIT);
                say(&drill, &format!("warning: {why}"));
                say(&drill, "warning: without KVM, each client sends only one statement a second");
                if is_planned {
                    say(&drill, &format!("warning: clients and gateways also wait {EMULATED_WAIT:?} for a leader"));
                }
            }
        }
        all.push(drill);
    }
    Ok(all)
}

fn admitted(drill: Drill, unsupported: Option<String>, args: &RunArgs) -> Result<Admitted, Failure> {
    match unsupported {
        Some(why) if !args.skip_unsupported => Err(Failure::new(
            Exit::Refused,
            format!("{}: {why}. Nothing was run; --skip-unsupported skips such drills", drill.name),
        )),
        skipped => Ok(Admitted { drill, skipped }),
    }
}

pub fn on_this_machine(mut drill: Drill, args: &RunArgs) -> Result<Admitted, Failure> {
    match versions::too_few(&drill, &args.postgres_bin) {
        // Most machines have one version, and `--all` must work on them.
        Some(why) if args.all => return Ok(Admitted { drill, skipped: Some(why) }),
        Some(why) => return admitted(drill, Some(why), args),
        None => {}
    }
    let mut unsupported = throwaway::unsupported(&drill);
    if args.all && drill.is_harsh() && drill.spec.is_isolated() {
        return Ok(Admitted { drill, skipped: unsupported });
    }
    if let Some(why) = unsupported.take_if(|_| drill.lines_are_optional && !drill.lines.is_empty()) {
        drill.lines = Lines::default();
        unsupported = throwaway::unsupported(&drill);
        if unsupported.is_none() {
            say(&drill, &format!("warning: it runs without delay between the regions: {why}"));
        }
    }
    admitted(drill, unsupported, args)
}

/// Asks for the names of the clusters that would be disturbed outside of their windows.
pub async fn on_real_cluster(
    drills: Vec<Drill>,
    args: &RunArgs,
    (deployment, real): &mut (Deployment, Real),
    screen: &mut Screen<'_>,
) -> Result<Vec<Admitted>, Failure> {
    // A wrong name or profile is told at once.
    deployment.scene().await?;
    deployment.let_controller_settle().await;
    let scene = deployment.scene().await?;
    if let Some(why) = unwell(&scene.cluster, &scene.nodes) {
        let name = &scene.cluster.name;
        return Err(Failure::new(
            Exit::Refused,
            format!("no drill starts on {name} while it is unwell: {why}. See `pgstead cluster show {name}`"),
        ));
    }
    let (mut all, mut names) = (Vec::new(), BTreeSet::new());
    let spread = spread(&scene.cluster, &scene.nodes);
    for drill in drills {
        let unsupported =
            real::unsupported(&drill, &spread).or_else(|| Some(check_faults(&drill, &spread).err()?.to_string()));
        for fault in drill.faults.iter().filter(|_| unsupported.is_none()) {
            let refuse = |why| Failure::new(Exit::Refused, format!("{}: {}", drill.name, fault.origin.refuses(why)));
            let hit = aim(fault, &spread).map_err(refuse)?;
            names.extend(real.terms(deployment, &scene, fault, &hit).await.map_err(refuse)?.unconfirmed);
            real.check_losses(deployment, &scene, fault, &hit).await.map_err(refuse)?;
        }
        all.push(admitted(drill, unsupported, args)?);
    }
    for name in &names {
        let mut typed = String::new();
        if screen.asks {
            write!(
                screen.err,
                "The drill interrupts the clients of {name}, outside of a maintenance window.\nType {name} to continue: "
            )?;
            screen.input.read_line(&mut typed)?;
        }
        if typed.trim() != name {
            return Err(Failure::new(Exit::Refused, needs_confirmation(&names)));
        }
    }
    real.confirmed.extend(names);
    Ok(all)
}
