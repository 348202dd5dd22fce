//! The messages between the daemon and a guest. A connection carries one request at a time, and closing it cancels that request.
//!
//! A guest keeps running when the daemon is upgraded. So requests, methods and optional fields are only added, as in the guard's protocol.

use crate::guard::StopMode;
use crate::instance::{
    EarlierLogins, InstanceConfig, InstanceError, ObjectsWanted, PasswordsSeen, Segment, Server, StartAs,
    TrustedIssuers,
};
use crate::user::RunAs;
use pgstead_types::report::DataSeen;
use pgstead_types::{Bytes, Lsn, MemberId, Position};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The guest's network is link-local, so that it hides none of the deployment's addresses. It exists only inside the monitor.
pub const NETWORK: (Ipv4Addr, u8) = (Ipv4Addr::new(169, 254, 77, 0), 24);
pub const ROUTER: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 2);
pub const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 3);
pub const GUEST: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 15);
/// Only root in the guest can listen on a port below 1024.
pub const REQUEST_PORT: u16 = 1;

/// Postgres has the same user in every guest, so a fork's files need no new owner.
pub const GUEST_USER: RunAs = RunAs { uid: 999, gid: 999 };
pub const GUEST_BINARY: &str = "/init";
pub const GUEST_IMAGE: &str = "/image";
/// The kernel's modules, whose names sort in the order of loading.
pub const GUEST_MODULES: &str = "/modules";

/// The serial numbers by which the guest finds its disks.
pub const BOOT_DISK: &str = "boot";
pub const IMAGE_DISK: &str = "image";
pub const DATA_DISK: &str = "data";

const MESSAGE_BYTES_MAX: usize = 8 << 20;
const BLOB_BYTES_MAX: usize = 64 << 20;
/// How much of a file one request reads or writes.
pub const CHUNK_BYTES: usize = 1 << 20;

/// The host has the data disk in this directory, and the guest mounts it under the same path.
pub fn volume_of(config: &InstanceConfig) -> &Path {
    config.data_dir.parent().unwrap_or(&config.data_dir)
}

/// The guest's directory for copies of its running Postgres. A boot empties it.
pub fn copies_of(config: &InstanceConfig) -> PathBuf {
    volume_of(config).join("copies")
}

/// The secrets of one boot. Any user of the host can reach the guest's port, or take it over after the guest has ended.
#[derive(Clone, Serialize, Deserialize)]
pub struct Keys {
    pub of_host: [u8; 32],
    /// The guest sends it only after it has received the host's.
    pub of_guest: [u8; 32],
}

/// Reads the other side's key, and compares it in constant time.
pub async fn expect_key(stream: &mut (impl AsyncRead + Unpin), expected: &[u8; 32]) -> io::Result<()> {
    let mut found = [0; 32];
    stream.read_exact(&mut found).await?;
    match found.iter().zip(expected).fold(0, |difference, (one, other)| difference | (one ^ other)) {
        0 => Ok(()),
        _ => Err(io::Error::other("it does not have the key of this boot")),
    }
}

/// The content of the boot disk.
#[derive(Serialize, Deserialize)]
pub struct Boot {
    pub keys: Keys,
    pub config: InstanceConfig,
    /// The size to which the data disk's file system grows.
    pub size: Bytes,
    /// See [`crate::slowness`].
    pub slowness: u32,
    /// The host's `/etc/hosts`, and its `/etc/resolv.conf` without the servers.
    pub hosts: String,
    pub resolver: String,
}

/// Orders the requests that change Postgres. The host may give up on one that the guest reads only later, for example after a freeze.
/// It must not take effect after a later request has been answered: a standby could then follow a leader against its promise.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Order {
    /// Only a request that changes Postgres has a number.
    pub number: Option<u64>,
    /// Every request with a lower number has ended or is refused before this one begins.
    pub floor: u64,
    /// The request runs to its end even if its connection closes.
    pub finishes: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub order: Order,
    pub ask: Ask,
}

/// All but `Method` have a part that the host does by itself, a blob, or an argument that the guest changes.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ask {
    Method {
        name: String,
        arguments: Value,
    },
    Configure(Box<InstanceConfig>),
    /// Sets the guest's clock. The answer comes after `wait`, or at once with `true` if Postgres has exited.
    Heartbeat {
        wall_ns: i64,
        wait: Duration,
    },
    Inspect {
        expected: Option<String>,
    },
    Probe,
    Runs,
    Generation,
    Start(StartAs),
    Stop {
        mode: StopMode,
        deadline: Duration,
    },
    /// Grows the file system.
    Grow {
        size: Bytes,
    },
    CheckStorage,
    RemoveOverrides(Server),
    CheckSelfContained,
    BeginRestore,
    DiscardPartial,
    ReplayRestored(Position),
    CompleteRestore,
    AdoptData {
        of: MemberId,
        identifier: Option<u64>,
    },
    AdoptSeed {
        of: MemberId,
    },
    /// The next request on this connection must be `EndBackup`.
    BeginBackup {
        after: Lsn,
    },
    EndBackup,
    CopyRunning {
        into: PathBuf,
        pool_free: Bytes,
    },
    ReadSegment {
        name: String,
    },
    InstallSegment {
        segment: Segment,
        own: Lsn,
    },
    EnsureObjects {
        wanted: ObjectsWanted,
        seen: PasswordsSeen,
        revision: u64,
    },
    /// Ends the sessions of other issuers, or without `trusted` those that the rules for clients refuse.
    EndSessions {
        trusted: Option<TrustedIssuers>,
        earlier: EarlierLogins,
    },
    ClientLogins,
    File(FileAsk),
    /// After the answer, the connection leads to Postgres' Unix socket.
    Tunnel,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileAsk {
    List(PathBuf),
    Kind(PathBuf),
    Read {
        path: PathBuf,
        offset: u64,
        bytes: usize,
    },
    /// A write at offset 0 replaces the file.
    Write {
        path: PathBuf,
        offset: u64,
    },
    EnsureDirectory(PathBuf),
    RemoveDirectory(PathBuf),
    Sync,
}

/// The answer to a [`FileAsk`] has this as its error.
#[derive(Serialize, Deserialize)]
pub struct FileFailure {
    pub is_not_found: bool,
    pub text: String,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum FileKind {
    File(u64),
    Directory,
    Other,
}

/// The answer to `Inspect`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Inspected {
    pub data: DataSeen,
    pub abandoned: Result<BTreeSet<u32>, String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Progress(u8),
    Done(Value),
    /// The request has not run.
    Refused(String),
}

pub fn to_value<T: Serialize>(value: &T) -> Result<Value, String> {
    pgstead_types::json::to_value(value).map_err(|error| error.to_string())
}

/// The error does not quote the value, which may be a secret, or very long.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    pgstead_types::json::from_value(&value).map_err(|_| format!("a message is no {}", std::any::type_name::<T>()))
}

pub fn failed(why: impl ToString) -> InstanceError {
    InstanceError::Vm { why: pgstead_types::text::shortened(&why.to_string()) }
}

/// A frame is two lengths, a message in JSON, and a blob.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize, blob: &[u8]) -> io::Result<()> {
    let mut frame = vec![0; 8];
    serde_json::to_writer(&mut frame, message)?;
    let lengths = [frame.len() - 8, blob.len()];
    check_lengths(lengths)?;
    frame[..8].copy_from_slice(lengths.map(|length| (length as u32).to_be_bytes()).as_flattened());
    stream.write_all(&frame).await?;
    stream.write_all(blob).await
}

pub async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let lengths = stream.read_u64().await?;
    let lengths = [(lengths >> 32) as usize, lengths as u32 as usize];
    check_lengths(lengths)?;
    let [mut message, mut blob] = lengths.map(|length| vec![0; length]);
    stream.read_exact(&mut message).await?;
    stream.read_exact(&mut blob).await?;
    Ok((message, blob))
}

fn check_lengths([message, blob]: [usize; 2]) -> io::Result<()> {
    match message <= MESSAGE_BYTES_MAX && blob <= BLOB_BYTES_MAX {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "a message has {message} and {blob} bytes; expected at most {MESSAGE_BYTES_MAX} and {BLOB_BYTES_MAX}"
        ))),
    }
}
