//! The commands under `pgstead drill`.

mod admit;
mod random;
mod series;

use crate::args::Commands;
use crate::drill::check::{check_drill, check_throwaway};
use crate::drill::library::LIBRARY;
use crate::drill::parts::Action;
use crate::host::keeper::keep;
use crate::verdict::{compare, files, text};
use admit::{read, refusal};
use pgstead_cli::{Failure, GlobalArgs, Screen, table};
use serde::Serialize;
use std::path::Path;
use std::process::ExitCode;

/// Makes a runtime of its own, so call it outside of any.
pub fn run(command: &Commands, global: &GlobalArgs) -> ExitCode {
    let on_screen =
        |work: &dyn Fn(&mut Screen<'_>) -> Result<(), Failure>| Screen::with_real(global.output, work).map(|()| 0);
    let status = match command {
        Commands::Run(args) => on_screen(&|screen| series::run(args, global, screen)),
        Commands::Random(args) => on_screen(&|screen| random::run(args, screen)),
        Commands::List => on_screen(&list),
        Commands::Show { what } => on_screen(&|screen| show(what, screen)),
        Commands::Compare { old, new, tolerance } => {
            on_screen(&|screen| compare_reports([old, new], *tolerance, screen))
        }
        Commands::Keep(kept) => keep(kept).map_err(|error| Failure::failed(format!("{error:#}"))),
    };
    status.map_or_else(|failure| failure.report(global.output), ExitCode::from)
}

#[derive(Serialize)]
struct Listed {
    name: String,
    description: String,
    needs_root: bool,
    throwaway_only: bool,
    text: String,
}

fn listed(asked: &str) -> Result<Listed, Failure> {
    let (drill, text) = read(asked)?;
    check_drill(&drill).and_then(|()| check_throwaway(&drill)).map_err(|mistake| refusal(asked, mistake))?;
    let needs_root = drill.needs_root();
    let throwaway_only =
        drill.has(Action::is_throwaway_only) || drill.faults.iter().any(|fault| fault.adds_member || fault.is_harsh());
    Ok(Listed { name: drill.name, description: drill.description, needs_root, throwaway_only, text })
}

fn list(screen: &mut Screen<'_>) -> Result<(), Failure> {
    let all: Vec<Listed> = LIBRARY.iter().map(|(name, _)| listed(name)).collect::<Result<_, _>>()?;
    let yes = |is_so| if is_so { "yes" } else { "no" }.to_string();
    let row =
        |one: &Listed| vec![one.name.clone(), yes(one.needs_root), yes(!one.throwaway_only), one.description.clone()];
    screen.show(&all, |all, width| {
        table(&["drill", "needs root", "real cluster", "what happens"], all.iter().map(row).collect(), width)
    })
}

fn show(what: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let path = Path::new(what);
    let is_report = path.is_dir() || path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("json"));
    if !is_report || LIBRARY.iter().any(|(name, _)| *name == what) {
        return screen.show(&listed(what)?, |one, _| one.text.replace('\t', "    "));
    }
    screen.show(&files::read(path).map_err(Failure::usage)?, |report, width| {
        let lines: Vec<String> = report.drills.iter().map(text::line).collect();
        format!("{}\n{}\n\n{}", text::about(report), lines.join("\n"), text::table(report, width))
    })
}

fn compare_reports(paths: [&Path; 2], tolerance_percent: u16, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let [old, new] = paths.map(|path| files::read(path).map_err(Failure::usage));
    let compared = compare::compare(&old?, &new?, tolerance_percent).map_err(Failure::usage)?;
    screen.show(&compared, |compared, width| compare::table(compared, width))?;
    if compare::regressions(&compared) == 0 { Ok(()) } else { Err(Failure::failed("")) }
}
