//! The tests of the simulation, and the smaller worlds beside it. They are one program, because each program is linked separately.

mod autoscale;
mod link_jobs;
mod links;
mod mutants;
mod scenarios;
mod seeds;
mod upgrades;
mod volumes;
