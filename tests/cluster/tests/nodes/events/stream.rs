//! A reader of server-sent events from one node.

use crate::https::Dialer;
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_api::client::Profile;
use pgstead_api::view::{BeatView, EventView};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// What a reader needs to reach one node. It does not borrow the testbed, so a test can kill daemons meanwhile.
#[derive(Clone)]
pub struct Source {
    dialer: Dialer,
    token: String,
}

#[derive(Debug)]
pub enum Message {
    Event(Box<EventView>),
    Beat(BeatView),
    /// `missed` or `end`, with its data.
    Other(String),
}

pub struct Stream {
    pub status: u16,
    lines: Lines<BufReader<TlsStream<TcpStream>>>,
}

impl Source {
    pub fn of(bed: &Bed, number: usize) -> anyhow::Result<Self> {
        let token = Profile::load(&bed.profile())?.token.expose().to_string();
        Ok(Self { dialer: Dialer::new(bed, number, None)?, token })
    }

    /// Opens a stream with HTTP/1.0, whose body has no chunks.
    pub async fn resume(&self, after: u64) -> anyhow::Result<Stream> {
        let stream = self.open(&format!("HTTP/1.0\r\nLast-Event-ID: {after}")).await?;
        ensure!(stream.status == 200, "the stream was refused with {}", stream.status);
        Ok(stream)
    }

    /// `rest` is the request's HTTP version, and may go on with headers.
    pub async fn open(&self, rest: &str) -> anyhow::Result<Stream> {
        let mut tls = self.dialer.connect().await?;
        let head =
            format!("GET /v1/events/stream {rest}\r\nHost: node\r\nAuthorization: Bearer {}\r\n\r\n", self.token);
        tls.write_all(head.as_bytes()).await?;
        let mut stream = Stream { status: 0, lines: BufReader::new(tls).lines() };
        stream.status = stream.line().await?.split(' ').nth(1).context("a status line")?.parse()?;
        while !stream.line().await?.is_empty() {}
        Ok(stream)
    }
}

impl Stream {
    async fn line(&mut self) -> anyhow::Result<String> {
        tokio::time::timeout(SOON, self.lines.next_line()).await??.context("the stream has ended")
    }

    pub async fn next(&mut self) -> anyhow::Result<Message> {
        let (mut kind, mut data) = (String::new(), String::new());
        loop {
            match self.line().await?.split_once(": ") {
                Some(("event", value)) => kind = value.to_string(),
                Some(("data", value)) => data = value.to_string(),
                Some(_) => {}
                None => break,
            }
        }
        Ok(match kind.as_str() {
            "" => Message::Event(serde_json::from_str(&data)?),
            "beat" => Message::Beat(serde_json::from_str(&data)?),
            _ => Message::Other(format!("{kind}: {data}")),
        })
    }

    /// Reads until `take` accepts a message.
    pub async fn until<T>(&mut self, what: &str, mut take: impl FnMut(Message) -> Option<T>) -> anyhow::Result<T> {
        let read = async {
            loop {
                if let Some(found) = take(self.next().await?) {
                    return anyhow::Ok(found);
                }
            }
        };
        tokio::time::timeout(SOON, read).await.with_context(|| format!("the stream did not tell {what}"))?
    }

    /// The first bytes after the head. On a WebSocket they are a frame.
    pub async fn first_bytes(&mut self) -> anyhow::Result<Vec<u8>> {
        Ok(tokio::time::timeout(SOON, self.lines.get_mut().fill_buf()).await??.to_vec())
    }
}
