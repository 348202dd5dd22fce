//! Tests moving data: upgrades, imports, standby clusters and links.

mod import;
mod upgrade;
mod upgrade_bed;
mod upgrade_faults;
