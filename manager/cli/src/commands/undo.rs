//! Shows how the undo of a rollback or an upgrade changes the cluster's spec, in the form of a plan.

use crate::exit::Failure;
use crate::plain::one_line;
use crate::plan::difference;
use crate::screen::Screen;
use pgstead_api::client::ClientError;
use pgstead_api::{Code, PlanAction, UndoCheckView};

/// The answer of `--dry-run`.
pub(super) fn show_dry_run(name: &str, check: &UndoCheckView, screen: &mut Screen<'_>) -> Result<(), Failure> {
    screen.show(check, |check, _| {
        let writes = if check.hides_writes { "lacks the writes since" } else { "has every write" };
        let kept = &check.kept.name;
        format!("{kept} would take the name {name}, and {writes}.\n{}\nNothing was changed.", changes(name, check))
    })
}

/// Prints the differences before an undo. Returns `None` if the controller is too old to know them, which must not block the undo.
pub(super) fn announce(
    name: &str,
    answer: Result<UndoCheckView, ClientError>,
    screen: &mut Screen<'_>,
) -> Result<Option<UndoCheckView>, Failure> {
    if answer.as_ref().is_err_and(|error| error.code() == Some(Code::NoSuchRoute)) {
        screen.warn("this version of the daemon cannot show which keys of the spec get their earlier values")?;
        return Ok(None);
    }
    let check = answer?;
    // A question follows with either form of output, so this is no note.
    writeln!(screen.err, "{}", changes(name, &check))?;
    Ok(Some(check))
}

fn changes(name: &str, check: &UndoCheckView) -> String {
    if check.differences.is_empty() {
        return format!("The spec of {name} stays as it is.");
    }
    let mut lines = vec![format!("~ cluster {name}")];
    lines.extend(check.differences.iter().map(|one| format!("    {}", one_line(&difference(one, PlanAction::Update)))));
    lines.extend(check.losses.iter().map(|loss| format!("    ! {}", one_line(loss))));
    lines.join("\n")
}
