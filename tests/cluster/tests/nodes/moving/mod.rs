//! Tests moving data: upgrades, imports, standby clusters and links.

mod followers;
mod handovers;
mod import;
mod links;
mod minor_upgrades;
mod repository_standbys;
mod upgrade;
mod upgrade_backups;
mod upgrade_bed;
mod upgrade_faults;
mod upgrade_online;
