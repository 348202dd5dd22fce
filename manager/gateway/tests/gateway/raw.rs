//! A client that says what it is told to, message by message: for pipelines, calls and protocol versions that the usual clients
//! do not speak.

use crate::world::{World, soon};
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub const PROTOCOL_3_0: u32 = 3 << 16;
/// Of Postgres 18; older servers answer that they speak 3.0.
pub const PROTOCOL_3_2: u32 = (3 << 16) + 2;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub kind: u8,
    pub body: Vec<u8>,
}

impl Message {
    /// A field of an error or a notice.
    pub fn field(&self, kind: u8) -> String {
        let found = self.body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[kind]));
        String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
    }

    /// The first value of a DataRow. NULL is empty.
    pub fn first_value(&self) -> String {
        let length = usize::try_from(i32::from_be_bytes(self.body[2..6].try_into().unwrap())).unwrap_or(0);
        String::from_utf8_lossy(&self.body[6..6 + length]).into_owned()
    }

    /// Whether it is an error with this SQLSTATE.
    pub fn is_error(&self, code: &str) -> bool {
        let field = format!("\0C{code}\0");
        self.kind == b'E' && self.body.windows(field.len()).any(|piece| piece == field.as_bytes())
    }
}

pub struct Raw {
    stream: TlsStream<TcpStream>,
    address: String,
    /// The process number and the secret for cancels.
    pub key: Vec<u8>,
}

impl Raw {
    /// Says the start-up packet; what the server says to it is still to be heard.
    pub async fn start(world: &World, address: &str, protocol: u32, parameters: &[(&str, &str)]) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&[0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f]).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'S');
        let connector = TlsConnector::from(std::sync::Arc::new(world.rustls_client()));
        let mut stream = connector.connect("127.0.0.1".try_into().unwrap(), stream).await.unwrap();
        let mut packet = protocol.to_be_bytes().to_vec();
        for text in parameters.iter().flat_map(|(name, value)| [name, value]) {
            packet.extend([text.as_bytes(), b"\0"].concat());
        }
        packet.push(0);
        stream.write_u32(u32::try_from(packet.len() + 4).unwrap()).await.unwrap();
        stream.write_all(&packet).await.unwrap();
        Self { stream, address: address.to_string(), key: Vec::new() }
    }

    /// A session that is ready.
    pub async fn connect(world: &World, address: &str) -> Self {
        let parameters = [("user", "postgres"), ("database", crate::postgres::TRUSTING)];
        let mut raw = Self::start(world, address, PROTOCOL_3_0, &parameters).await;
        let greeting = raw.hear_until_ready().await;
        raw.key = greeting.into_iter().find(|message| message.kind == b'K').expect("a key for cancels").body;
        raw
    }

    /// A session that is ready, after a login by SCRAM without channel binding.
    pub async fn log_in(world: &World, address: &str, parameters: &[(&str, &str)]) -> Self {
        let mut raw = Self::start(world, address, PROTOCOL_3_0, parameters).await;
        let mut scram = ScramSha256::new(crate::postgres::PASSWORD.as_bytes(), ChannelBinding::unsupported());
        raw.hear_authentication().await;
        let length = u32::try_from(scram.message().len()).unwrap().to_be_bytes();
        raw.say(&[(b'p', &[&b"SCRAM-SHA-256\0"[..], &length, scram.message()].concat())]).await;
        scram.update(&raw.hear_authentication().await).unwrap();
        raw.say(&[(b'p', scram.message())]).await;
        scram.finish(&raw.hear_authentication().await).unwrap();
        let greeting = raw.hear_until_ready().await;
        let key = greeting.iter().find(|message| message.kind == b'K');
        raw.key = key.unwrap_or_else(|| panic!("no key for cancels: {greeting:?}")).body.clone();
        raw
    }

    /// The data of the next Authentication message.
    pub async fn hear_authentication(&mut self) -> Vec<u8> {
        let message = self.hear().await.expect("the login goes on");
        assert_eq!(message.kind, b'R', "{}", String::from_utf8_lossy(&message.body));
        message.body[4..].to_vec()
    }

    /// The first value that a simple query returns. Panics at an error.
    pub async fn value(&mut self, sql: &str) -> String {
        let heard = self.query(sql).await;
        let error = heard.iter().find(|message| message.kind == b'E').map(|error| String::from_utf8_lossy(&error.body));
        assert!(error.is_none() && heard.last().is_some_and(|last| last.kind == b'Z'), "{sql}: {error:?}");
        heard.iter().find(|message| message.kind == b'D').map(Message::first_value).unwrap_or_default()
    }

    /// Waits for the end of the session without sending anything. Returns the last error as `code: message`.
    pub async fn hear_end(&mut self) -> String {
        let mut error = String::new();
        while let Some(message) = self.hear().await {
            if message.kind == b'E' {
                error = format!("{}: {}", message.field(b'C'), message.field(b'M'));
            }
        }
        error
    }

    /// Says all of these messages at once.
    pub async fn say(&mut self, messages: &[(u8, &[u8])]) {
        let mut bytes = Vec::new();
        for (kind, body) in messages {
            bytes.push(*kind);
            bytes.extend(u32::try_from(body.len() + 4).unwrap().to_be_bytes());
            bytes.extend(*body);
        }
        self.stream.write_all(&bytes).await.unwrap();
        // TLS keeps the end of a message that has filled the socket.
        self.stream.flush().await.unwrap();
    }

    /// The next message; `None` when there will be none any more.
    pub async fn hear(&mut self) -> Option<Message> {
        let hear = async {
            let kind = self.stream.read_u8().await.ok()?;
            let length = self.stream.read_u32().await.ok()? as usize;
            let mut body = vec![0; length - 4];
            self.stream.read_exact(&mut body).await.ok()?;
            Some(Message { kind, body })
        };
        soon("a message comes", hear).await
    }

    /// All messages up to a ReadyForQuery or the end.
    pub async fn hear_until_ready(&mut self) -> Vec<Message> {
        let mut heard = Vec::new();
        while let Some(message) = self.hear().await {
            let is_ready = message.kind == b'Z';
            heard.push(message);
            if is_ready {
                break;
            }
        }
        heard
    }

    /// Runs a simple query.
    pub async fn query(&mut self, sql: &str) -> Vec<Message> {
        self.say(&[(b'Q', format!("{sql}\0").as_bytes())]).await;
        self.hear_until_ready().await
    }

    /// Has the present request cancelled, and returns when that was done.
    pub async fn cancel(&self) {
        self.cancel_at(&self.address).await;
    }

    /// The same through another gateway or port.
    pub async fn cancel_at(&self, address: &str) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let length = u32::try_from(self.key.len() + 8).unwrap();
        let packet = [&length.to_be_bytes(), &80_877_102u32.to_be_bytes()[..], &self.key].concat();
        stream.write_all(&packet).await.unwrap();
        soon("the gateway closes the cancel's connection", stream.read_to_end(&mut Vec::new())).await.unwrap();
    }
}
