//! Repeats a request to join whose answer was lost. The node may be recorded by then, with a key that only this process has.

use anyhow::bail;
use pgstead_types::Tick;
use std::time::Duration;

/// Between two rounds over all nodes.
pub const PAUSE: Duration = Duration::from_millis(500);
/// Long enough for the restart of every daemon and an election.
const PATIENCE: Duration = Duration::from_secs(60);

/// Why one node gave no answer that admits this host.
pub enum Asked {
    Refused(String),
    /// The request was not sent.
    Unreachable(String),
    /// The request was sent, and may have been recorded.
    Unanswered(String),
}

/// Asks the nodes in turn. It gives up after one round if no request was sent, because the token is then still unused.
pub async fn until_answered<T>(
    servers: &[String],
    pause: Duration,
    mut ask: impl AsyncFnMut(&str) -> Result<T, Asked>,
) -> anyhow::Result<T> {
    let (begun, mut may_be_recorded) = (Tick::now(), false);
    loop {
        let (mut failures, is_first_doubt) = (Vec::new(), !may_be_recorded);
        for server in servers {
            match ask(server).await {
                Ok(answer) => return Ok(answer),
                Err(Asked::Refused(why)) => bail!("the deployment refused: {why}"),
                Err(Asked::Unreachable(why)) => failures.push(format!("{server}: {why}")),
                Err(Asked::Unanswered(why)) => {
                    may_be_recorded = true;
                    failures.push(format!("{server}: {why}"));
                }
            }
        }
        let failures = failures.join("; ");
        if !may_be_recorded {
            bail!(
                "no node of the deployment could be contacted ({failures}); are they running and reachable from here?"
            );
        }
        if Tick::now().since(begun) >= PATIENCE {
            bail!(
                "no node of the deployment answered ({failures}). If `pgstead node list` shows this host, remove it, and join \
                 with a new token"
            );
        }
        if is_first_doubt {
            eprintln!("No node has answered yet ({failures}). Trying again for {} s.", PATIENCE.as_secs());
        }
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn with_answers(answers: Vec<Result<u8, Asked>>) -> Result<u8, String> {
        let (servers, mut answers) = (["a".to_string(), "b".to_string()], answers.into_iter());
        let asked = until_answered(&servers, Duration::ZERO, async |_: &str| answers.next().unwrap());
        asked.await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_request_that_may_be_recorded_is_repeated_until_a_node_is_back() {
        let down = || Err(Asked::Unreachable("refused".into()));
        let lost = Err(Asked::Unanswered("reset".into()));
        assert_eq!(with_answers(vec![lost, down(), down(), down(), Ok(4)]).await, Ok(4));
        let why = with_answers(vec![down(), down(), Ok(4)]).await.unwrap_err();
        assert!(why.contains("could be contacted (a: refused; b: refused)"), "{why}");
    }
}
