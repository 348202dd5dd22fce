//! Reads a client's first packets by hand: no IO, no allocation beyond the packet, no panic on any input.
//! Layout: a 4-byte length that counts itself, a 4-byte code or version, then the body.

use super::session_options::{BadOption, SessionOptions};
use super::wire::{CANCEL_REQUEST, Fatal, GSSENC_REQUEST, SSL_REQUEST, TUNNEL_REQUEST};
use pgstead_types::NodeId;
use pgstead_types::settings::is_on;

/// Postgres' own limit (`MAX_STARTUP_PACKET_LENGTH`); a larger one is no client of ours.
pub const PACKET_BYTES_MAX: usize = 10_000;
/// The first byte of a TLS handshake record: a client of Postgres 17 or later that skips SSLRequest.
pub const TLS_HANDSHAKE_BYTE: u8 = 0x16;
/// Postgres cuts the names of the role and the database to this length.
const NAME_BYTES_MAX: usize = 63;
/// Protocol 3.2 allows cancel keys up to this.
pub const CANCEL_SECRET_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    Ssl,
    GssEncryption,
    Cancel(CancelKey),
    Startup(Startup),
    /// The gateway of this node or edge opens a tunnel. TLS follows at once, and has to prove the id.
    Tunnel(NodeId),
}

pub fn tunnel_request(caller: NodeId) -> Vec<u8> {
    [&24u32.to_be_bytes()[..], &TUNNEL_REQUEST.to_be_bytes(), caller.as_uuid().as_bytes()].concat()
}

/// The key in a CancelRequest: a process id and its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct CancelKey {
    pub pid: u32,
    pub secret: Vec<u8>,
}

impl std::fmt::Debug for CancelKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CancelKey {{ pid: {}, secret: {} bytes }}", self.pid, self.secret.len())
    }
}

/// A StartupMessage, forwarded as it came but for [`CLIENT_PARAMETERS`] and the gateway's own options.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Startup {
    pub packet: Vec<u8>,
    /// `user` and `database` are the names that Postgres will use, so rules mean the same here and there.
    pub user: String,
    pub database: String,
    /// The client asks for physical replication. Logical replication does not count, because it names a database.
    pub streams_wal: bool,
    /// The client asks for physical or logical replication.
    pub is_replication: bool,
    /// Empty if the client gave none.
    pub application_name: String,
    pub options: SessionOptions,
}

impl Startup {
    /// The packet without `application_name`. Clients with equal ones start with equal settings.
    pub fn pool_key(&self) -> Vec<u8> {
        self.edit(b"application_name", None)
    }

    /// The same request, with a packet that has these parameters and none of the client's.
    pub fn with_only(&self, parameters: &[(&str, &str)]) -> Self {
        let mut packet = self.packet[..self.packet.len().min(8)].to_vec();
        for (name, value) in parameters {
            push_parameter(&mut packet, name.as_bytes(), value.as_bytes());
        }
        Self { packet: seal(packet), ..self.clone() }
    }

    /// The packet with one parameter removed or set. A set one comes last, so it overrides `options`.
    pub fn edit(&self, name: &[u8], value: Option<&[u8]>) -> Vec<u8> {
        let (head, mut rest) = self.packet.split_at(self.packet.len().min(8));
        let mut packet = head.to_vec();
        while let (Ok(known), Ok(value)) = (take_text(&mut rest), take_text(&mut rest)) {
            if known != name {
                push_parameter(&mut packet, known, value);
            }
        }
        if let Some(value) = value {
            push_parameter(&mut packet, name, value);
        }
        seal(packet)
    }
}

fn push_parameter(packet: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    packet.extend([name, b"\0", value, b"\0"].into_iter().flatten());
}

/// Adds the closing zero byte, and writes the length.
fn seal(mut packet: Vec<u8>) -> Vec<u8> {
    packet.push(0);
    let length = u32::try_from(packet.len()).expect("it is hardly longer than the client's, whose length is bounded");
    packet[..4].copy_from_slice(&length.to_be_bytes());
    packet
}

/// Words of connection strings that mean something to libpq alone. Drivers that do not know them, such as asyncpg and pgx,
/// take them for settings of the server, which then refuses the connection. None of them is one.
const CLIENT_PARAMETERS: [&[u8]; 7] = [
    b"connect_timeout",
    b"keepalives",
    b"keepalives_idle",
    b"keepalives_interval",
    b"keepalives_count",
    b"load_balance_hosts",
    b"target_session_attrs",
];

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Malformed {
    #[error("invalid length of start-up packet: {0} bytes")]
    Length(u32),
    #[error("unsupported frontend protocol {major}.{minor}: this gateway speaks 3.x")]
    Version { major: u16, minor: u16 },
    #[error("invalid start-up packet: its parameters do not end where they should")]
    Parameters,
    #[error("this gateway takes no PROXY header from this address; `pgstead balancer show` lists the balancers")]
    ProxyHeader,
    #[error("invalid cancel request")]
    Cancel,
    #[error("unexpected {0} at this point of the connection")]
    OutOfPlace(&'static str),
    #[error(transparent)]
    Option(#[from] BadOption),
}

impl From<Malformed> for Fatal {
    fn from(why: Malformed) -> Self {
        let code = match why {
            Malformed::Version { .. } => "0A000",
            Malformed::Option(_) => "22023",
            _ => "08P01",
        };
        Self::new(code, why.to_string())
    }
}

/// How many bytes follow the 4-byte length word.
pub fn try_body_length(word: [u8; 4]) -> Result<usize, Malformed> {
    if super::proxy_header::begins(word) {
        return Err(Malformed::ProxyHeader);
    }
    let length = u32::from_be_bytes(word);
    let bytes = usize::try_from(length).map_err(|_| Malformed::Length(length))?;
    if !(8..=PACKET_BYTES_MAX).contains(&bytes) {
        return Err(Malformed::Length(length));
    }
    Ok(bytes - 4)
}

/// A whole packet, its length word included.
pub fn try_parse(packet: &[u8]) -> Result<Request, Malformed> {
    let (word, rest) = packet.split_first_chunk::<4>().ok_or(Malformed::Length(0))?;
    if try_body_length(*word)? != rest.len() {
        return Err(Malformed::Length(u32::from_be_bytes(*word)));
    }
    let (code, body) = rest.split_first_chunk::<4>().ok_or(Malformed::Length(u32::from_be_bytes(*word)))?;
    match u32::from_be_bytes(*code) {
        SSL_REQUEST if body.is_empty() => Ok(Request::Ssl),
        GSSENC_REQUEST if body.is_empty() => Ok(Request::GssEncryption),
        CANCEL_REQUEST => try_parse_cancel(body).map(Request::Cancel),
        TUNNEL_REQUEST => {
            let id = <[u8; 16]>::try_from(body).map_err(|_| Malformed::Length(u32::from_be_bytes(*word)))?;
            Ok(Request::Tunnel(NodeId::from_u128(u128::from_be_bytes(id))))
        }
        version if version >> 16 == 3 => try_parse_startup(packet, body).map(Request::Startup),
        version => Err(Malformed::Version { major: (version >> 16) as u16, minor: (version & 0xffff) as u16 }),
    }
}

fn try_parse_cancel(body: &[u8]) -> Result<CancelKey, Malformed> {
    let (pid, secret) = body.split_first_chunk::<4>().ok_or(Malformed::Cancel)?;
    if !(4..=CANCEL_SECRET_BYTES_MAX).contains(&secret.len()) {
        return Err(Malformed::Cancel);
    }
    Ok(CancelKey { pid: u32::from_be_bytes(*pid), secret: secret.to_vec() })
}

fn try_parse_startup(packet: &[u8], body: &[u8]) -> Result<Startup, Malformed> {
    // Postgres requires the closing zero byte. A client that omits it may be speaking another protocol.
    let mut rest = body.strip_suffix(&[0]).ok_or(Malformed::Parameters)?;
    let (mut user, mut database, mut application_name) = (None, None, None);
    let (mut streams_wal, mut is_logical) = (false, false);
    let (mut options, mut own) = (SessionOptions::default(), Vec::new());
    let mut forwarded = packet[..8].to_vec();
    while !rest.is_empty() {
        let name = take_text(&mut rest)?;
        let value = take_text(&mut rest)?;
        match name {
            b"user" => user = Some(value),
            b"database" => database = Some(value),
            b"application_name" => application_name = Some(value),
            b"replication" => {
                (streams_wal, is_logical) = (std::str::from_utf8(value).is_ok_and(is_on), value == b"database");
            }
            _ => {}
        }
        if name == b"options" {
            match options.take_from(value)? {
                Some(others) if others.is_empty() => {}
                others => push_parameter(&mut forwarded, name, others.as_deref().unwrap_or(value)),
            }
        } else if SessionOptions::owns(name) {
            own.push((name, value));
        } else if !CLIENT_PARAMETERS.contains(&name) {
            push_parameter(&mut forwarded, name, value);
        }
    }
    // As in Postgres, a parameter of its own overrides `options`.
    for (name, value) in own {
        options.set(name, value)?;
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(NAME_BYTES_MAX)]).into_owned();
    let user = user.map(text).unwrap_or_default();
    let database = database.filter(|name| !name.is_empty()).map(text).unwrap_or_else(|| user.clone());
    let application_name = application_name.map(text).unwrap_or_default();
    let is_replication = streams_wal || is_logical;
    Ok(Startup { packet: seal(forwarded), user, database, streams_wal, is_replication, application_name, options })
}

fn take_text<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let end = rest.iter().position(|byte| *byte == 0).ok_or(Malformed::Parameters)?;
    let (text, tail) = rest.split_at(end);
    *rest = &tail[1..];
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn packet(code: u32, body: &[u8]) -> Vec<u8> {
        let mut bytes = u32::try_from(body.len() + 8).unwrap().to_be_bytes().to_vec();
        bytes.extend(code.to_be_bytes());
        bytes.extend(body);
        bytes
    }

    #[test]
    fn knows_every_kind_of_first_packet() {
        assert_eq!(try_parse(&packet(SSL_REQUEST, &[])), Ok(Request::Ssl));
        assert_eq!(try_parse(&packet(GSSENC_REQUEST, &[])), Ok(Request::GssEncryption));
        let caller = NodeId::from_u128(7);
        assert_eq!(try_parse(&tunnel_request(caller)), Ok(Request::Tunnel(caller)));
        let cancel = try_parse(&packet(CANCEL_REQUEST, &[0, 0, 0, 7, 1, 2, 3, 4])).unwrap();
        assert_eq!(cancel, Request::Cancel(CancelKey { pid: 7, secret: vec![1, 2, 3, 4] }));
        let bytes = packet(3 << 16, b"user\0ann\0database\0app\0options\0\0\0");
        let Request::Startup(startup) = try_parse(&bytes).unwrap() else { panic!("not a start-up message") };
        assert_eq!((startup.user.as_str(), startup.database.as_str()), ("ann", "app"));
        assert_eq!(startup.packet, bytes);
    }

    fn startup(parameters: &[u8]) -> Startup {
        let Ok(Request::Startup(startup)) = try_parse(&packet(3 << 16, parameters)) else {
            panic!("not a start-up message")
        };
        startup
    }

    #[test]
    fn words_that_only_clients_know_are_not_forwarded() {
        let sent = startup(b"user\0ann\0connect_timeout\x0010\0geqo\0off\0keepalives_idle\x0060\0\0");
        assert_eq!(sent.packet, packet(3 << 16, b"user\0ann\0geqo\0off\0\0"));
    }

    #[test]
    fn the_gateways_options_are_read_and_not_forwarded() {
        let sent = startup(b"pgstead.max_lag\x002s\0user\0ann\0options\0-c pgstead.max_lag=1s -c geqo=off\0\0");
        assert_eq!(sent.packet, packet(3 << 16, b"user\0ann\0options\0-c geqo=off\0\0"));
        assert_eq!(sent.options.max_lag, Some(std::time::Duration::from_secs(2)));
        let sent = startup(b"user\0ann\0options\0--pgstead.pool=transaction\0\0");
        assert_eq!(sent.packet, packet(3 << 16, b"user\0ann\0\0"));
        let refusal = try_parse(&packet(3 << 16, b"user\0ann\0pgstead.pol\0session\0\0")).unwrap_err();
        assert_eq!(Fatal::from(refusal).code, "22023");
    }

    #[test]
    fn only_the_application_name_is_left_out_of_the_pool_key() {
        let named = startup(b"user\0ann\0application_name\0web\0geqo\0\0\0");
        assert_eq!(named.application_name, "web");
        assert_eq!(named.pool_key(), packet(3 << 16, b"user\0ann\0geqo\0\0\0"));
        let edited = named.edit(b"user", Some(b"bob"));
        assert_eq!(edited, packet(3 << 16, b"application_name\0web\0geqo\0\0user\0bob\0\0"));
    }

    #[test]
    fn names_are_read_as_postgres_reads_them() {
        let sent = startup(b"user\0bob\0user\0ann\0database\0\0\0");
        assert_eq!((sent.user.as_str(), sent.database.as_str()), ("ann", "ann"));
        let sent = startup(format!("user\0{0}\0database\0{0}\0\0", "n".repeat(70)).as_bytes());
        assert_eq!((sent.user, sent.database), ("n".repeat(63), "n".repeat(63)));
    }

    #[test]
    fn streaming_is_told_from_logical_replication() {
        for (value, streams) in [("true", true), ("Yes", true), ("on", true), ("1", true), ("t", true)]
            .into_iter()
            .chain(["database", "false", "off", "0", "o", ""].map(|value| (value, false)))
        {
            let parameters = [b"user\0ann\0replication\0", value.as_bytes(), b"\0\0"].concat();
            assert_eq!(startup(&parameters).streams_wal, streams, "{value}");
            assert_eq!(startup(&parameters).is_replication, streams || value == "database", "{value}");
        }
    }

    #[test]
    fn takes_cancel_keys_of_protocol_3_2_up_to_256_bytes() {
        let body = |secret: usize| [vec![0, 0, 0, 7], vec![9; secret]].concat();
        assert!(matches!(try_parse(&packet(CANCEL_REQUEST, &body(256))), Ok(Request::Cancel(_))));
        assert_eq!(try_parse(&packet(CANCEL_REQUEST, &body(257))), Err(Malformed::Cancel));
        assert_eq!(try_parse(&packet(CANCEL_REQUEST, &body(3))), Err(Malformed::Cancel));
        assert!(matches!(try_parse(&packet(196_610, b"user\0ann\0\0")), Ok(Request::Startup(_))));
    }

    #[test]
    fn refuses_what_is_not_a_start_up_packet() {
        assert_eq!(try_body_length([0, 0, 0, 7]), Err(Malformed::Length(7)));
        assert_eq!(try_body_length(*b"GET "), Err(Malformed::Length(0x4745_5420)));
        assert_eq!(try_parse(&packet(2 << 16, &[0])), Err(Malformed::Version { major: 2, minor: 0 }));
        assert_eq!(try_parse(&packet(3 << 16, b"user\0ann\0")), Err(Malformed::Parameters));
        assert_eq!(try_parse(&packet(3 << 16, b"user\0")), Err(Malformed::Parameters));
        assert_eq!(try_parse(&packet(3 << 16, &[])), Err(Malformed::Parameters));
    }

    proptest! {
        #[test]
        fn never_panics_on_any_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = try_parse(&bytes);
        }

        #[test]
        fn never_panics_on_framed_bytes(code in prop_oneof![
            Just(3u32 << 16), Just(196_610), Just(CANCEL_REQUEST), Just(SSL_REQUEST), Just(TUNNEL_REQUEST), any::<u32>(),
        ], body in proptest::collection::vec(prop_oneof![Just(0u8), any::<u8>()], 0..400)) {
            if let Ok(Request::Startup(startup)) = try_parse(&packet(code, &body)) {
                prop_assert!(startup.packet.len() <= PACKET_BYTES_MAX);
            }
        }

        #[test]
        fn accepts_no_length_beyond_the_limit(word in any::<[u8; 4]>()) {
            if let Ok(length) = try_body_length(word) {
                prop_assert!((4..=PACKET_BYTES_MAX - 4).contains(&length));
            }
        }
    }
}
