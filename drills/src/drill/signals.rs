//! The signals that a drill can send, and the kinds of processes that can get them.

use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Every standard signal of Linux, by the name that `kill -l` gives it.
pub const SIGNALS: [(&str, Signal); 31] = [
    ("HUP", Signal::HUP),
    ("INT", Signal::INT),
    ("QUIT", Signal::QUIT),
    ("ILL", Signal::ILL),
    ("TRAP", Signal::TRAP),
    ("ABRT", Signal::ABORT),
    ("BUS", Signal::BUS),
    ("FPE", Signal::FPE),
    ("KILL", Signal::KILL),
    ("USR1", Signal::USR1),
    ("SEGV", Signal::SEGV),
    ("USR2", Signal::USR2),
    ("PIPE", Signal::PIPE),
    ("ALRM", Signal::ALARM),
    ("TERM", Signal::TERM),
    ("STKFLT", Signal::STKFLT),
    ("CHLD", Signal::CHILD),
    ("CONT", Signal::CONT),
    ("STOP", Signal::STOP),
    ("TSTP", Signal::TSTP),
    ("TTIN", Signal::TTIN),
    ("TTOU", Signal::TTOU),
    ("URG", Signal::URG),
    ("XCPU", Signal::XCPU),
    ("XFSZ", Signal::XFSZ),
    ("VTALRM", Signal::VTALARM),
    ("PROF", Signal::PROF),
    ("WINCH", Signal::WINCH),
    ("IO", Signal::IO),
    ("PWR", Signal::POWER),
    ("SYS", Signal::SYS),
];

/// One of [`SIGNALS`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SignalName(usize);

impl SignalName {
    pub fn signal(self) -> Signal {
        SIGNALS[self.0].1
    }

    /// The process may stand still until it gets SIGCONT.
    pub fn stops(self) -> bool {
        [Signal::STOP, Signal::TSTP, Signal::TTIN, Signal::TTOU].contains(&self.signal())
    }
}

impl TryFrom<String> for SignalName {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let name = text.strip_prefix("SIG").unwrap_or(&text);
        let place = SIGNALS.iter().position(|(known, _)| *known == name);
        place.map(Self).ok_or_else(|| format!("{text:?} is no signal; expected a name such as \"TERM\" or \"STOP\""))
    }
}

impl From<SignalName> for String {
    fn from(name: SignalName) -> Self {
        SIGNALS[name.0].0.to_string()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Process {
    Daemon,
    Gateway,
    Guard,
    Postmaster,
    Checkpointer,
    BackgroundWriter,
    /// One that serves a client of the built-in load.
    Backend,
    WalWriter,
    WalSender,
    AutovacuumLauncher,
    Startup,
    WalReceiver,
}

impl Process {
    pub const EVERYWHERE: [Self; 6] =
        [Self::Daemon, Self::Gateway, Self::Guard, Self::Postmaster, Self::Checkpointer, Self::BackgroundWriter];
    pub const OF_LEADER: [Self; 4] = [Self::Backend, Self::WalWriter, Self::WalSender, Self::AutovacuumLauncher];
    pub const OF_STANDBY: [Self; 2] = [Self::Startup, Self::WalReceiver];
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A signal to one process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sent {
    pub name: SignalName,
    pub process: Process,
}

impl fmt::Display for Sent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SIG{} to the {}", String::from(self.name), self.process)
    }
}
