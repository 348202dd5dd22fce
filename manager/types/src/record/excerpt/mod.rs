//! The part of the record that a worker holds, and the stream that keeps it current (`docs/decisions/0118-keepers-and-workers.md`).
//!
//! An excerpt is a [`super::Record`] at one revision. Its *common part* is the same on all workers and has no secret: the nodes, the
//! settings and the directory. Its *own part* has the clusters with a volume on the worker. `parts` selects both, `feed` finds their
//! changes on a keeper, `wire` has the messages, and `apply` uses them on the worker.

mod apply;
mod feed;
mod parts;
mod wire;

pub use apply::UnusableUpdate;
pub use feed::{Feed, Subscriber};
pub use wire::{
    BEAT_EVERY, BadFrame, CommonChange, ControllerSeen, FRAME_BYTES_MAX, FrameKind, FrameReader, Mark, OwnChange, PATH,
    Subscription, Update, frame,
};
