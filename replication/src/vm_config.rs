//! Describes the microVM of one member: its size, and the host's files that it boots from.

use crate::container::Container;
use pgstead_types::Bytes;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// How the guest's processor is provided.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Accel {
    Kvm,
    /// QEMU emulates the processor, which is many times slower.
    Tcg,
}

impl Accel {
    /// The factor for the time limits of a guest's answers.
    pub(crate) fn slowness(self) -> u32 {
        if self == Self::Tcg { 4 } else { 1 }
    }
}

/// What all microVMs of a node share.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VmHost {
    pub kernel: PathBuf,
    /// The directory with the kernel's `modules.dep`.
    pub modules: PathBuf,
    pub accel: Accel,
    /// Root's directory for the files that guests boot from.
    pub directory: PathBuf,
    /// The container around the monitor. It has the host's programs.
    pub container: Container,
}

/// A change takes effect at the next boot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VmConfig {
    pub host: VmHost,
    pub cpus: u32,
    /// The memory of the guest and its monitor together.
    pub memory: Bytes,
}
