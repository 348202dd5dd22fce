//! The shared steps around a change: asking for confirmation, and waiting for the operation to end.

use crate::args::WaitArgs;
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::wait;
use pgstead_api::client::{Client, Updated};
use pgstead_api::view::{AcceptedView, ActionCheckView};
use serde::Serialize;

/// Waits if that was asked, and says how it ended.
pub(super) async fn finish(
    client: &Client,
    accepted: &AcceptedView,
    asked: WaitArgs,
    screen: &mut Screen<'_>,
    done: &str,
) -> Result<(), Failure> {
    if asked.no_wait {
        return screen.show(accepted, |accepted, _| started(accepted));
    }
    let ended = wait::for_end(client, accepted.operation, asked.timeout, screen).await?;
    screen.show(&ended, |_, _| done.to_string())
}

/// Shows a dry run. `what` names the action. A refusal is the command's failure.
pub(super) fn show_check(check: ActionCheckView, what: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
    screen.show(&check, |check, _| {
        let verdict = format!(
            "nothing was changed; {what} would {}",
            if check.refused.is_some() { "be refused" } else { "begin" }
        );
        check.warnings.iter().fold(verdict, |text, warning| format!("{text}\n  {warning}"))
    })?;
    check.refused.map_or(Ok(()), |why| Err(Failure::new(Exit::Refused, why)))
}

/// An answer with one more field, for programs that must know whether a repeated command did anything.
#[derive(Serialize)]
struct WithChanged<T> {
    changed: bool,
    #[serde(flatten)]
    answer: T,
}

/// Like [`finish`], for a command that may find its work done. It then waits for an earlier change that is still pending.
pub(super) async fn finish_update(
    client: &Client,
    updated: &Updated,
    asked: WaitArgs,
    screen: &mut Screen<'_>,
    done: &str,
) -> Result<(), Failure> {
    const UNCHANGED: &str = "nothing changed: the cluster's spec already matches";
    let (changed, operation, done) = match updated {
        Updated::Changed(accepted) if asked.no_wait => {
            return screen.show(&WithChanged { changed: true, answer: accepted }, |_, _| started(accepted));
        }
        Updated::Changed(accepted) => (true, accepted.operation, done),
        Updated::Unchanged(unchanged) => match unchanged.operation.filter(|_| !asked.no_wait) {
            Some(pending) => (false, pending, UNCHANGED),
            None => return screen.show(unchanged, |_, _| UNCHANGED.to_string()),
        },
    };
    let answer = wait::for_end(client, operation, asked.timeout, screen).await?;
    screen.show(&WithChanged { changed, answer }, |_, _| done.to_string())
}

fn started(accepted: &AcceptedView) -> String {
    format!("started; follow it with `pgstead operation wait {}`", accepted.operation)
}

/// Says what is about to be done, and goes on only if the name is typed.
pub fn type_the_name(name: &str, text: &str, doing: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
    if screen.rehearses {
        return Ok(writeln!(screen.err, "{text}")?);
    }
    if !screen.asks {
        return Err(Failure::usage(format!(
            "{doing} {name} needs an answer and there is no terminal; give --yes if you are sure"
        )));
    }
    write!(screen.err, "{text}\nType {name} to continue: ")?;
    screen.err.flush()?;
    let mut answer = String::new();
    screen.input.read_line(&mut answer)?;
    if answer.trim() == name {
        return Ok(());
    }
    Err(Failure::new(Exit::Refused, format!("nothing was done: you did not type {name}")))
}
