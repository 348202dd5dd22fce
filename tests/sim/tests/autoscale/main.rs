//! Autoscaling under traces of load. `--nocapture` prints the figures of decision 0116.

mod limits;
mod traces;
mod world;
