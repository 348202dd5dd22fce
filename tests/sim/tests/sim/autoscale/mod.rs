//! Autoscaling under traces of load. `--nocapture` prints the changes and the overload of each.

mod limits;
mod traces;
mod world;
