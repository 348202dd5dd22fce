//! Runs the gateway's own queries in a client's session, and leaves the session as it was.
//! A query has four columns: a kind, two `bytea` values and a text. The values travel as hex, so no setting or encoding changes them.

use crate::backend::{Answer, Backend, CallError};
use crate::protocol::messages::{self, Oid, SYNC, ServerError};
use crate::protocol::wire::encode_message;
use pgstead_types::Tick;
use std::time::Duration;

/// The name of the gateway's statement and portal. Using it leaves the client's unnamed statement alone.
pub const OWN_NAME: &[u8] = b"pgstead gateway";
/// The OIDs of built-in functions never change.
const QUERY_TO_XML: Oid = 2924;
pub const SET_CONFIG: Oid = 2078;
/// A probe gives up on a locked table after this time. Postgres shows the value in this form.
const LOCK_TIMEOUT: &[u8] = b"100ms";
const CANCELLED: &str = "57014";
/// A query that the session's `statement_timeout` has cancelled runs again without it. The statement that lifts it can be cancelled too.
const LIFTS_MAX: usize = 5;
/// A serializable transaction can wait for a snapshot without end, and a standby refuses it.
pub const READ_COMMITTED: &str = "SET transaction_isolation = 'read committed'";

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The backend is ready for the next request.
    #[error("the session's state is unknown")]
    Unknown,
    /// The same, but a later probe may succeed. Each one takes a step in reading the catalog.
    #[error("the database's catalog is still being read")]
    Unread,
    /// The backend is still working. Call [`settle`], or drop the backend.
    #[error("the member did not answer in time")]
    Slow,
    /// The backend is unusable. With the member's FATAL error, if it sent one.
    #[error("the connection to the member is lost")]
    Lost(Option<ServerError>),
}

/// How a query reaches Postgres.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// A FunctionCall of `query_to_xml`. It leaves no trace.
    Call,
    /// A named statement. It replaces the last query in `pg_stat_activity`, but needs no libxml and chooses its isolation level.
    Statement,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Row {
    pub kind: String,
    pub name: Vec<u8>,
    pub value: Vec<u8>,
    pub text: String,
}

pub struct Asker<'a> {
    pub backend: &'a mut Backend,
    to_client: &'a mut Vec<u8>,
    pub way: Way,
    pub until: Tick,
}

impl<'a> Asker<'a> {
    pub fn new(backend: &'a mut Backend, to_client: &'a mut Vec<u8>, limit: Duration) -> Self {
        // Only a read-only transaction can be deferred, and a FunctionCall takes its snapshot before it does anything else.
        let is_read_only = backend.parameters.get("default_transaction_read_only") == Some(b"on".as_slice());
        let way = if is_read_only { Way::Statement } else { Way::Call };
        Self { backend, to_client, way, until: Tick::now() + limit }
    }

    pub async fn call(&mut self, request: &[u8], readies: usize) -> Result<Answer, ProbeError> {
        let left = self.until.since(Tick::now());
        if left.is_zero() {
            return Err(ProbeError::Unknown);
        }
        accept(self.backend.call(request, readies, left).await, self.to_client)
    }

    pub async fn rows(&mut self, sql: &str) -> Result<Vec<Row>, ProbeError> {
        let sql = format!(
            "/* pgstead gateway */ SELECT pg_catalog.concat(kind, ',', pg_catalog.encode(a, 'hex'), ',', \
             pg_catalog.encode(b, 'hex'), ',', c) AS r FROM ({sql}) AS answer (kind, a, b, c)"
        );
        if self.way == Way::Call {
            let answer =
                self.call(&messages::function_call(QUERY_TO_XML, &[sql.as_bytes(), b"f", b"f", b""]), 1).await?;
            if let Some(xml) = answer.value() {
                return read_xml(xml).ok_or(ProbeError::Unknown);
            }
        }
        let answer = self.despite_timeout(&sql).await?;
        if let Some(error) = answer.error() {
            tracing::debug!(code = error.code(), "a query about a session has failed");
            return Err(ProbeError::Unknown);
        }
        self.way = Way::Statement;
        let rows = answer.rows().map(|row| read_row((*row.first()?)?)).collect::<Option<_>>();
        rows.map(with_own_timeout).ok_or(ProbeError::Unknown)
    }

    /// Runs a query that the session's `statement_timeout` must not end. If that had to be lifted, a row with its value comes first.
    pub async fn despite_timeout(&mut self, sql: &str) -> Result<Answer, ProbeError> {
        let query = own_statement(sql, &[]).concat();
        let mut answer = self.in_transaction(&query).await?;
        for _ in 0..LIFTS_MAX {
            if answer.error().is_none_or(|error| error.code() != CANCELLED) {
                break;
            }
            let lift = own_statement(one_line(include_str!("sql/lift_timeout.sql")), &[]).concat();
            answer = self.in_transaction(&[lift.as_slice(), &query].concat()).await?;
        }
        Ok(answer)
    }

    /// Sends these messages in one transaction. The gateway's statement is gone afterwards, even after an error.
    pub async fn in_transaction(&mut self, request: &[u8]) -> Result<Answer, ProbeError> {
        let (start, close) = (own_statement(READ_COMMITTED, &[]).concat(), messages::close_statement(OWN_NAME));
        self.call(&[start.as_slice(), request, SYNC, &close, SYNC].concat(), 2).await
    }

    /// Sends messages that may wait for a table's lock. `own_timeout` is the `lock_timeout` that the session has set, if any.
    pub async fn with_lock_timeout(
        &mut self,
        request: &[u8],
        own_timeout: Option<&[u8]>,
    ) -> Result<Answer, ProbeError> {
        if self.way == Way::Statement {
            return self.in_transaction(&[&set_local("lock_timeout", "100ms"), request].concat()).await;
        }
        // A FunctionCall is a transaction of its own, so the setting cannot be local. The same request takes it back.
        let set = set_lock_timeout(Some(LOCK_TIMEOUT));
        self.call(&[set.as_slice(), request, SYNC, &set_lock_timeout(own_timeout)].concat(), 3).await
    }
}

/// Sends FunctionCalls, and returns their whole answer.
pub async fn ask_quickly(
    backend: &mut Backend,
    calls: &[Vec<u8>],
    to_client: &mut Vec<u8>,
) -> Result<Vec<u8>, ProbeError> {
    let answer = Asker::new(backend, to_client, Duration::from_secs(1)).call(&calls.concat(), calls.len()).await?;
    if answer.error().is_some() { Err(ProbeError::Unknown) } else { Ok(answer.messages) }
}

/// A query that has run without the session's `statement_timeout` shows 0 for it. The first row then has the true value.
fn with_own_timeout(mut rows: Vec<Row>) -> Vec<Row> {
    if rows.first().is_some_and(|first| first.kind == "timeout_ms") {
        let own = rows.remove(0).text;
        let shown = rows.iter_mut().find(|row| row.kind == "setting" && row.name == b"statement_timeout");
        shown.into_iter().for_each(|row| row.value = own.clone().into_bytes());
    }
    rows
}

/// Waits for the end of a slow or dropped probe. After `Ok` the session can go on with this backend.
pub async fn settle(backend: &mut Backend, limit: Duration, to_client: &mut Vec<u8>) -> Result<(), ProbeError> {
    if !backend.is_calling() {
        return Ok(());
    }
    match accept(backend.finish_call(limit).await, to_client) {
        Ok(_) | Err(ProbeError::Unknown) => Ok(()),
        Err(why) => Err(why),
    }
}

fn accept(result: Result<Answer, CallError>, to_client: &mut Vec<u8>) -> Result<Answer, ProbeError> {
    let (answer, is_whole) = match result {
        Ok(answer) => (answer, true),
        Err(CallError::TooLarge(answer)) => (*answer, false),
        Err(CallError::Slow) => return Err(ProbeError::Slow),
        Err(CallError::Lost(error)) => return Err(ProbeError::Lost(error)),
        Err(CallError::Protocol(_)) => return Err(ProbeError::Lost(None)),
    };
    to_client.extend_from_slice(&answer.parameter_changes);
    to_client.extend_from_slice(&answer.notifications);
    if answer.status != b'I' || has_left_lock_timeout(&answer) {
        return Err(ProbeError::Lost(None));
    }
    if is_whole { Ok(answer) } else { Err(ProbeError::Unknown) }
}

/// Whether the call that sets `lock_timeout` has worked, and the call that takes it back has not.
fn has_left_lock_timeout(answer: &Answer) -> bool {
    let mut results = answer.iter().filter(|(kind, _)| *kind == b'V').map(|(_, body)| body.get(4..));
    let has_set = answer.messages.first() == Some(&b'V') && results.next() == Some(Some(LOCK_TIMEOUT));
    has_set && results.next().is_none()
}

/// NULL resets the setting.
fn set_lock_timeout(value: Option<&[u8]>) -> Vec<u8> {
    let arguments = encode_values(&[Some(b"lock_timeout"), value, Some(b"f")]);
    encode_message(b'F', &[&SET_CONFIG.to_be_bytes(), b"\0\0", &arguments, b"\0\0"])
}

fn encode_values(values: &[Option<&[u8]>]) -> Vec<u8> {
    let mut bytes = u16::try_from(values.len()).unwrap_or(u16::MAX).to_be_bytes().to_vec();
    for value in values {
        bytes.extend(value.map_or(-1, |value| i32::try_from(value.len()).unwrap_or(i32::MAX)).to_be_bytes());
        bytes.extend(value.unwrap_or_default());
    }
    bytes
}

/// The messages that run one statement, without Sync. They leave the unnamed statement and portal alone.
pub fn own_statement(sql: impl AsRef<[u8]>, values: &[&[u8]]) -> Vec<Vec<u8>> {
    let values = encode_values(&values.iter().copied().map(Some).collect::<Vec<_>>());
    vec![
        // An earlier Bind may have failed and left the statement behind.
        messages::close_statement(OWN_NAME),
        messages::parse(OWN_NAME, sql, &[]),
        encode_message(b'B', &[OWN_NAME, b"\0", OWN_NAME, b"\0\0\0", &values, b"\0\0"]),
        encode_message(b'E', &[OWN_NAME, b"\0\0\0\0\0"]),
        encode_message(b'C', &[b"P", OWN_NAME, b"\0"]),
        messages::close_statement(OWN_NAME),
    ]
}

/// Outside a transaction block, `SET LOCAL` would log a warning.
pub fn set_local(name: &str, value: &str) -> Vec<u8> {
    own_statement("SELECT pg_catalog.set_config($1, $2, true)", &[name.as_bytes(), value.as_bytes()]).concat()
}

/// Puts the text of an SQL file on one line, without its comments.
pub fn one_line(file: &str) -> String {
    file.lines().map(str::trim).filter(|line| !line.starts_with("--")).collect::<Vec<_>>().join(" ")
}

/// The elements of an array literal, each in hex.
pub fn hex_list<'a>(values: impl Iterator<Item = &'a [u8]>) -> String {
    let mut list = String::new();
    for value in values {
        list.push_str(if list.is_empty() { "\"" } else { ",\"" });
        let digits = value.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        list.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
        list.push('"');
    }
    list
}

/// A plain loop, because a value can have megabytes and the gateway serves no other session meanwhile.
fn read_hex(hex: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => byte - b'0',
        b'a'..=b'f' => byte - b'a' + 10,
        _ => u8::MAX,
    };
    let (mut rest, mut bytes) = (hex.as_bytes(), Vec::with_capacity(hex.len() / 2));
    while let [high, low, tail @ ..] = rest {
        let (high, low) = (digit(*high), digit(*low));
        if high | low > 15 {
            return None;
        }
        bytes.push((high << 4) | low);
        rest = tail;
    }
    rest.is_empty().then_some(bytes)
}

fn read_row(row: &[u8]) -> Option<Row> {
    let mut fields = std::str::from_utf8(row).ok()?.splitn(4, ',');
    Some(Row {
        kind: fields.next()?.to_string(),
        name: read_hex(fields.next()?)?,
        value: read_hex(fields.next()?)?,
        text: fields.next()?.to_string(),
    })
}

/// The rows have no character that XML escapes.
fn read_xml(xml: &[u8]) -> Option<Vec<Row>> {
    let table = std::str::from_utf8(xml).ok()?.trim_end().strip_suffix("</table>")?;
    table.split("<r>").skip(1).map(|row| read_row(row.split_once("</r>")?.0.as_bytes())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::messages::READY_IDLE;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn a_lock_timeout_that_was_not_taken_back_ends_the_backend() {
        let result = |value: &[u8]| [&encode_message(b'V', &[&[0, 0, 0, 5], value]), READY_IDLE].concat();
        let error = [&encode_message(b'E', &[b"C57014\0\0"]), READY_IDLE].concat();
        let is_lost = |parts: [&[u8]; 3]| {
            let answer = Answer { messages: parts.concat(), status: b'I', ..Answer::default() };
            matches!(accept(Ok(answer), &mut Vec::new()), Err(ProbeError::Lost(None)))
        };
        assert!(is_lost([&result(LOCK_TIMEOUT), READY_IDLE, &error]));
        assert!(!is_lost([&result(LOCK_TIMEOUT), &error, &result(b"200ms")]));
        assert!(!is_lost([&error, READY_IDLE, &result(LOCK_TIMEOUT)]));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(30), ..ProptestConfig::default() })]

        #[test]
        fn values_survive_the_answer_and_a_cut_answer_is_refused(
            values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..5),
            cut in any::<prop::sample::Index>(),
            damage in any::<u8>(),
        ) {
            let hex = |value: &[u8]| hex_list(std::iter::once(value)).replace('"', "");
            let rows: Vec<_> = values.iter().map(|value| format!("<row>\n  <r>k,,{},1 2</r>\n</row>\n", hex(value))).collect();
            let mut xml = format!("<table xmlns:xsi=\"x\">\n\n{}</table>", rows.concat()).into_bytes();
            let read: Vec<_> = read_xml(&xml).unwrap().into_iter().map(|row| row.value).collect();
            prop_assert_eq!(&read, &values);
            let at = cut.index(xml.len());
            prop_assert!(read_xml(&xml[..at]).is_none());
            xml[at] = damage;
            prop_assert!(read_xml(&xml).is_none_or(|rows| rows.len() <= values.len() + 1));
        }
    }
}
