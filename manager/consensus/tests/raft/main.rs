//! Tests of whole Raft groups: on tokio, and in simulated time. They are one program, because each program is linked separately.
#![allow(clippy::unwrap_used, reason = "the helpers of a test fail it as its body does")]

mod simulation;
mod support;
mod three_nodes;
mod witness;
