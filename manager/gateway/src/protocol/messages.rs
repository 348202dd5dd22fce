//! Builds the messages that the gateway sends as a client or as a server, and reads a member's answers. Texts are bytes, because a
//! session's encoding need not be UTF-8. A parser returns `None` for a malformed body.
//! Shapes: <https://www.postgresql.org/docs/current/protocol-message-formats.html>.

use super::startup::CancelKey;
use super::wire::{Fatal, encode_message, error_field, split_message};
use std::fmt;

pub type Oid = u32;

pub const SYNC: &[u8] = b"S\0\0\0\x04";
pub const TERMINATE: &[u8] = b"X\0\0\0\x04";
pub const AUTHENTICATION_OK: &[u8] = b"R\0\0\0\x08\0\0\0\0";
/// ReadyForQuery outside a transaction.
pub const READY_IDLE: &[u8] = b"Z\0\0\0\x05I";

/// A Query. It destroys the unnamed statement, and is answered up to one ReadyForQuery.
#[cfg(test)]
pub fn query(sql: impl AsRef<[u8]>) -> Vec<u8> {
    encode_message(b'Q', &[sql.as_ref(), b"\0"])
}

pub fn parse(statement: impl AsRef<[u8]>, sql: impl AsRef<[u8]>, types: &[Oid]) -> Vec<u8> {
    let oids: Vec<u8> = types.iter().flat_map(|oid| oid.to_be_bytes()).collect();
    encode_message(b'P', &[statement.as_ref(), b"\0", sql.as_ref(), b"\0", &count(types.len()), &oids])
}

/// Binds a statement to the unnamed portal. Values and results are in text format.
pub fn bind(statement: impl AsRef<[u8]>, values: &[&[u8]]) -> Vec<u8> {
    encode_message(b'B', &[b"\0", statement.as_ref(), b"\0\0\0", &encode_values(values), b"\0\0"])
}

/// Runs the unnamed portal to its end.
pub fn execute() -> Vec<u8> {
    encode_message(b'E', &[b"\0\0\0\0\0"])
}

/// Parse, Bind and Execute of the unnamed statement, without Sync.
#[cfg(test)]
pub fn statement(sql: impl AsRef<[u8]>, values: &[&[u8]]) -> Vec<u8> {
    [parse("", sql, &[]), bind("", values), execute()].concat()
}

pub fn describe_statement(statement: impl AsRef<[u8]>) -> Vec<u8> {
    encode_message(b'D', &[b"S", statement.as_ref(), b"\0"])
}

pub fn close_statement(statement: impl AsRef<[u8]>) -> Vec<u8> {
    encode_message(b'C', &[b"S", statement.as_ref(), b"\0"])
}

/// A FunctionCall with arguments and result in text format. It is answered up to one ReadyForQuery.
pub fn function_call(function: Oid, arguments: &[&[u8]]) -> Vec<u8> {
    encode_message(b'F', &[&function.to_be_bytes(), b"\0\0", &encode_values(arguments), b"\0\0"])
}

pub fn parameter_status(name: &[u8], value: &[u8]) -> Vec<u8> {
    encode_message(b'S', &[name, b"\0", value, b"\0"])
}

pub fn backend_key_data(key: &CancelKey) -> Vec<u8> {
    encode_message(b'K', &[&key.pid.to_be_bytes(), &key.secret])
}

/// A list that is too long for the protocol gets a wrong count. Postgres then refuses the message.
fn count(items: usize) -> [u8; 2] {
    u16::try_from(items).unwrap_or(u16::MAX).to_be_bytes()
}

fn encode_values(values: &[&[u8]]) -> Vec<u8> {
    let mut bytes = count(values.len()).to_vec();
    for value in values {
        bytes.extend(i32::try_from(value.len()).unwrap_or(i32::MAX).to_be_bytes());
        bytes.extend(*value);
    }
    bytes
}

/// The type and body of each whole message in `bytes`.
pub fn each_message(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (kind, body, rest) = split_message(bytes)?;
        bytes = rest;
        Some((kind, body))
    })
}

/// Removes a text and its zero byte from the front.
pub fn take_text<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (text, tail) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
    *rest = &tail[1..];
    Some(text)
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*head)
}

/// The inner `None` is NULL.
fn take_value<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(i32::from_be_bytes(take(rest)?)) else { return Some(None) };
    let (value, tail) = rest.split_at_checked(length)?;
    *rest = tail;
    Some(Some(value))
}

/// The values of a DataRow. The inner `None` is NULL.
pub fn read_row(mut body: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    (0..u16::from_be_bytes(take(&mut body)?)).map(|_| take_value(&mut body)).collect()
}

/// The value of a FunctionCallResponse. The inner `None` is NULL.
pub fn read_function_result(mut body: &[u8]) -> Option<Option<&[u8]>> {
    take_value(&mut body)
}

/// The types in a ParameterDescription.
pub fn read_parameter_types(mut body: &[u8]) -> Option<Vec<Oid>> {
    (0..u16::from_be_bytes(take(&mut body)?)).map(|_| take(&mut body).map(Oid::from_be_bytes)).collect()
}

/// The name and value in a ParameterStatus.
pub fn read_parameter(mut body: &[u8]) -> Option<(&[u8], &[u8])> {
    Some((take_text(&mut body)?, take_text(&mut body)?))
}

/// The body of a member's ErrorResponse. Its text may quote a session's data, so `Debug` shows only the code.
#[derive(Clone, PartialEq, Eq)]
pub struct ServerError(pub Vec<u8>);

impl ServerError {
    pub fn field(&self, kind: u8) -> &[u8] {
        error_field(&self.0, kind).unwrap_or_default()
    }
    /// The SQLSTATE.
    pub fn code(&self) -> &str {
        std::str::from_utf8(self.field(b'C')).unwrap_or_default()
    }
    pub fn message(&self) -> String {
        String::from_utf8_lossy(self.field(b'M')).into_owned()
    }
    /// Whether the member closes the connection after this error.
    pub fn is_fatal(&self) -> bool {
        matches!(self.field(b'V'), b"FATAL" | b"PANIC")
    }
    /// The whole ErrorResponse message.
    pub fn encode(&self) -> Vec<u8> {
        encode_message(b'E', &[&self.0])
    }
}

impl From<Fatal> for ServerError {
    fn from(fatal: Fatal) -> Self {
        Self(fatal.encode().split_off(5))
    }
}

impl fmt::Debug for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServerError({})", self.code())
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message(), self.code())
    }
}

/// The settings that a backend reports by ParameterStatus, or that a client has been told. One allocation holds them all, as messages.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Parameters(Vec<u8>);

impl Parameters {
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        each_message(&self.0).filter_map(|(_, body)| read_parameter(body))
    }

    pub fn get(&self, name: impl AsRef<[u8]>) -> Option<&[u8]> {
        self.iter().find(|(known, _)| *known == name.as_ref()).map(|(_, value)| value)
    }

    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let mut start = 0;
        let old = each_message(&self.0).find_map(|(_, body)| {
            let range = start..start + 5 + body.len();
            start = range.end;
            read_parameter(body).is_some_and(|(known, _)| known == name).then_some(range)
        });
        let range = old.unwrap_or(self.0.len()..self.0.len());
        self.0.splice(range, parameter_status(name, value));
    }

    /// Takes the body of a ParameterStatus.
    pub fn note(&mut self, body: &[u8]) {
        if let Some((name, value)) = read_parameter(body) {
            self.set(name, value);
        }
    }

    /// One ParameterStatus for each setting.
    pub fn messages(&self) -> &[u8] {
        &self.0
    }

    /// The ParameterStatus messages for a client that has been told `before`.
    pub fn changes_since(&self, before: &Self) -> Vec<u8> {
        if self == before {
            return Vec::new();
        }
        let changed = self.iter().filter(|(name, value)| before.get(name) != Some(*value));
        changed.flat_map(|(name, value)| parameter_status(name, value)).collect()
    }

    pub fn is_standby(&self) -> bool {
        self.get("in_hot_standby") == Some(b"on".as_slice())
    }
}

impl fmt::Debug for Parameters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} parameters", self.iter().count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use postgres_protocol::message::frontend;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn requests_are_encoded_as_a_driver_encodes_them() {
        let mut theirs = BytesMut::new();
        frontend::query("select 1", &mut theirs).unwrap();
        frontend::parse("s", "select $1", [23], &mut theirs).unwrap();
        frontend::describe(b'S', "s", &mut theirs).unwrap();
        frontend::execute("", 0, &mut theirs).unwrap();
        frontend::close(b'S', "s", &mut theirs).unwrap();
        frontend::sync(&mut theirs);
        frontend::terminate(&mut theirs);
        let ours = [
            query("select 1"),
            parse("s", "select $1", &[23]),
            describe_statement("s"),
            execute(),
            close_statement("s"),
        ];
        assert_eq!([ours.concat().as_slice(), SYNC, TERMINATE].concat(), theirs.to_vec());
    }

    #[test]
    fn a_row_tells_null_from_an_empty_value() {
        let body = b"\0\x03\0\0\0\x01a\xff\xff\xff\xff\0\0\0\0";
        assert_eq!(read_row(body), Some(vec![Some(b"a".as_slice()), None, Some(b"".as_slice())]));
        assert!((0..body.len()).all(|length| read_row(&body[..length]).is_none()));
    }

    #[test]
    fn a_client_is_told_only_the_parameters_that_differ() {
        let mut before = Parameters::default();
        before.note(b"TimeZone\0UTC\0");
        before.note(b"in_hot_standby\0on\0");
        let mut after = before.clone();
        after.set(b"TimeZone", b"Asia/Tokyo");
        assert_eq!(after.changes_since(&before), parameter_status(b"TimeZone", b"Asia/Tokyo"));
        assert!(after.is_standby() && after.iter().count() == 2);
        after.set(b"TimeZone", b"UTC");
        assert_eq!(after, before);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(3), ..ProptestConfig::default() })]

        #[test]
        fn no_body_makes_a_parser_panic(body in prop::collection::vec(prop_oneof![Just(0u8), any::<u8>()], 0..40)) {
            let _ = (read_row(&body), read_function_result(&body), read_parameter_types(&body));
            Parameters::default().note(&body);
            prop_assert!(each_message(&body).count() <= body.len() / 5);
            let _ = ServerError(body).to_string();
        }
    }
}
