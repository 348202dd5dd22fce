//! What is claimed of pgstead, on real nodes with real Postgres and real faults. A file per kind of claim; every test waits
//! for conditions with a deadline and says what it saw when one passes.

mod addresses;
mod backups;
mod bad_input;
mod cascade;
mod cli;
mod clients;
mod daemon;
mod drills;
mod failover;
mod faults;
mod forks;
mod health;
mod hosts;
mod https;
mod io_limits;
mod kill_points;
mod leases;
mod logical;
mod members;
mod moves;
mod objects;
mod operator;
mod orphans;
mod placement;
mod planned;
mod pools;
mod rollback;
mod settings;
mod slots;
mod software;
mod stored;
mod support;
mod survival;
mod sync_set;
mod trash;
