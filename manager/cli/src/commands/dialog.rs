//! What commands do around a change: ask for confirmation before it, and wait for its end.

use crate::args::WaitArgs;
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::wait;
use pgstead_api::client::Client;
use pgstead_api::view::AcceptedView;

/// Waits if that was asked, and says how it ended.
pub(super) async fn finish(
    client: &Client,
    accepted: &AcceptedView,
    asked: WaitArgs,
    screen: &mut Screen<'_>,
    done: &str,
) -> Result<(), Failure> {
    if asked.no_wait {
        return screen.show(accepted, |accepted, _| {
            format!("started; follow it with `pgstead operation wait {}`", accepted.operation)
        });
    }
    let ended = wait::for_end(client, accepted.operation, asked.timeout, screen).await?;
    screen.show(&ended, |_, _| done.to_string())
}

/// Says what is about to be done, and goes on only if the name is typed.
pub(super) fn type_the_name(name: &str, text: &str, doing: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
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
