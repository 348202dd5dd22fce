//! Drives rustls' unbuffered interface: records in, plain bytes out, and back. It does no I/O.
//! The buffered interface keeps 4 KiB for each connection, which would be most of an idle session's memory.

use crate::protocol::buffer;
use rustls::CommonState;
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus, WriteTraffic};
use std::io;
use tokio::io::ReadBuf;

/// The first guess at what encryption adds to the bytes. rustls says if it needs more.
const OVERHEAD_BYTES: usize = 64;

pub enum Connection {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

pub struct Records {
    connection: Connection,
    /// Read from the peer. rustls keeps positions in it, so only rustls decides what is removed.
    pub incoming: Vec<u8>,
    /// To be written to the peer.
    pub outgoing: Vec<u8>,
    /// Decrypted, and not yet read.
    pub plain: Vec<u8>,
    /// The peer has said that it sends no more.
    pub has_peer_closed: bool,
    failure: Option<rustls::Error>,
}

/// What to do once all whole records are processed.
#[derive(Clone, Copy)]
pub enum Then<'a> {
    Rest,
    Encrypt(&'a [u8]),
    Close,
}

enum Step {
    Again,
    Done,
    /// The connection is not open, so nothing can be encrypted.
    NotOpen,
}

/// The places where one step puts its results.
struct Outputs<'a, 'b> {
    outgoing: &'a mut Vec<u8>,
    reader: Option<&'a mut ReadBuf<'b>>,
    plain: &'a mut Vec<u8>,
    has_peer_closed: &'a mut bool,
}

impl Records {
    pub fn new(connection: Connection, incoming: Vec<u8>) -> Self {
        Self { connection, incoming, outgoing: Vec::new(), plain: Vec::new(), has_peer_closed: false, failure: None }
    }

    pub fn state(&self) -> &CommonState {
        match &self.connection {
            Connection::Server(connection) => connection,
            Connection::Client(connection) => connection,
        }
    }

    /// The error that has ended the connection, if there is one.
    pub fn check(&self) -> io::Result<()> {
        self.failure.clone().map_or(Ok(()), |why| Err(io::Error::new(io::ErrorKind::InvalidData, why)))
    }

    /// Processes all whole records. Plain bytes go to `reader` as far as they fit, and the rest to `plain`.
    /// After a failure, `outgoing` has the alert for the peer.
    pub fn advance(&mut self, reader: Option<&mut ReadBuf<'_>>, then: Then<'_>) -> io::Result<()> {
        let Self { connection, incoming, outgoing, plain, has_peer_closed, failure } = self;
        let mut outputs = Outputs { outgoing, reader, plain, has_peer_closed };
        let (mut used, mut is_open) = (0, true);
        // rustls must not look at bad records twice. It hands out a waiting alert before it looks at any.
        while failure.is_none() || connection.has_records_to_send() {
            let records = incoming.get_mut(used..).unwrap_or_default();
            let (discard, step) = match connection {
                Connection::Server(connection) => outputs.take(connection.process_tls_records(records), then),
                Connection::Client(connection) => outputs.take(connection.process_tls_records(records), then),
            };
            used += discard;
            match step {
                Ok(Step::Again) => {}
                Err(why) if failure.is_none() => *failure = Some(why),
                Ok(Step::Done) | Err(_) => break,
                Ok(Step::NotOpen) => {
                    is_open = false;
                    break;
                }
            }
        }
        incoming.drain(..used.min(incoming.len()));
        self.check()?;
        if is_open || matches!(then, Then::Rest) { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    }
}

impl Connection {
    fn has_records_to_send(&self) -> bool {
        match self {
            Self::Server(connection) => connection.wants_write(),
            Self::Client(connection) => connection.wants_write(),
        }
    }
}

impl Outputs<'_, '_> {
    /// Returns how many incoming bytes are used up.
    fn take<Side>(
        &mut self,
        status: UnbufferedStatus<'_, '_, Side>,
        then: Then<'_>,
    ) -> (usize, Result<Step, rustls::Error>) {
        let mut discard = status.discard;
        let step = status.state.and_then(|state| match state {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record?;
                    discard += record.discard;
                    self.put_plain(record.payload);
                }
                Ok(Step::Again)
            }
            ConnectionState::EncodeTlsData(mut data) => {
                append(self.outgoing, 0, |room| match data.encode(room) {
                    Err(EncodeError::InsufficientSize(short)) => Err(Some(short.required_size)),
                    encoded => encoded.map_err(|_| None),
                })?;
                Ok(Step::Again)
            }
            // `outgoing` keeps the order, so it counts as sent.
            ConnectionState::TransmitTlsData(data) => {
                data.done();
                Ok(Step::Again)
            }
            ConnectionState::PeerClosed => {
                *self.has_peer_closed = true;
                Ok(Step::Again)
            }
            ConnectionState::WriteTraffic(traffic) => self.write(traffic, then).map(|()| Step::Done),
            ConnectionState::BlockedHandshake | ConnectionState::Closed => Ok(Step::NotOpen),
            _ => Err(rustls::Error::General("early data is not accepted".into())),
        });
        (discard, step)
    }

    fn put_plain(&mut self, mut bytes: &[u8]) {
        if let Some(reader) = self.reader.as_mut().filter(|_| self.plain.is_empty()) {
            let (fits, rest) = bytes.split_at(bytes.len().min(reader.remaining()));
            reader.put_slice(fits);
            bytes = rest;
        }
        self.plain.extend_from_slice(bytes);
    }

    fn write<Side>(&mut self, mut traffic: WriteTraffic<'_, Side>, then: Then<'_>) -> Result<(), rustls::Error> {
        let needed = |why| match why {
            EncryptError::InsufficientSize(short) => Some(short.required_size),
            EncryptError::EncryptExhausted => None,
        };
        match then {
            Then::Rest => Ok(()),
            Then::Encrypt(bytes) => {
                buffer::lend(self.outgoing);
                append(self.outgoing, bytes.len() + OVERHEAD_BYTES, |room| traffic.encrypt(bytes, room).map_err(needed))
            }
            Then::Close => {
                append(self.outgoing, OVERHEAD_BYTES, |room| traffic.queue_close_notify(room).map_err(needed))
            }
        }
    }
}

/// Lets `write` fill room at the end of `outgoing`. It returns the bytes written, or the room that it needs, or `None` if it fails.
fn append(
    outgoing: &mut Vec<u8>,
    mut room_bytes: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, Option<usize>>,
) -> Result<(), rustls::Error> {
    let start = outgoing.len();
    loop {
        outgoing.resize(start + room_bytes, 0);
        let written = write(&mut outgoing[start..]);
        outgoing.truncate(start + written.unwrap_or(0));
        match written {
            Ok(_) => return Ok(()),
            Err(Some(needed)) if needed > room_bytes => room_bytes = needed,
            Err(_) => return Err(rustls::Error::EncryptError),
        }
    }
}
