//! `pgstead repository`, `pgstead backup` and `pgstead cluster restore`, as they are typed.

use super::WaitArgs;
use super::time_forms::moment;
use crate::exit::Failure;
use crate::secret_file;
use clap::{Args, Subcommand};
use jiff::tz::TimeZone;
use pgstead_api::SpecChange;
use pgstead_api::backups::RestoreBody;
use pgstead_types::backups::{
    BackupSchedule, Credentials, DrillSchedule, Location, LossId, Moment, RecoveryKey, RecoveryWindow,
};
use pgstead_types::memory::MemoryWanted;
use pgstead_types::{BackupId, Lsn, WallTime};
use std::collections::BTreeSet;
use std::io::BufRead;
use std::path::PathBuf;

#[derive(Subcommand, Clone, Debug)]
pub enum RepositoryCommands {
    /// Add a repository, and create it if none exists at the URL
    #[command(
        after_help = "Without --recovery-key-file the command asks for the key of an existing repository. For a new one it shows a key, and asks you to type it back.\n\n\
        Examples:\n  pgstead repository add near --url /mnt/backups\n  \
        pgstead repository add far --url s3://backups/prod --credentials-file far.toml --recovery-key-file far.key"
    )]
    Add {
        /// The name that clusters use for it
        name: String,
        #[command(flatten)]
        location: LocationArgs,
        /// The access key cannot delete. Run `pgstead backup expire` elsewhere, with a key that can
        #[arg(long)]
        append_only: bool,
    },
    /// Change the access key or the certificates of a repository, and keep the rest. It needs no recovery key
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true)
        .args(["credentials_file", "host_credentials_file", "ca_file", "append_only"]))]
    Update {
        name: String,
        #[command(flatten)]
        access: AccessArgs,
        /// Whether the access key cannot delete
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        append_only: Option<bool>,
    },
    /// Write the objects FORMAT and FORMAT.copy again if they are missing or damaged. They hold the key of all backups
    Repair {
        name: String,
        /// Also check that this recovery key opens the repository. A file, or - for standard input
        #[arg(long, value_name = "FILE")]
        recovery_key_file: Option<PathBuf>,
    },
    /// Print a new recovery key, for --recovery-key-file
    NewKey,
    /// List repositories
    List,
    /// Show a repository and the clusters that it holds
    Show { name: String },
    /// Check that every host can write, read and delete a small object, and that the key object is intact. An
    /// append-only repository must refuse the deletion
    Check { name: String },
    /// Forget a repository. Its files stay, and only its recovery key opens them again
    Remove {
        name: String,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args, Clone, Debug)]
pub struct LocationArgs {
    /// An absolute path that every host has mounted, s3://bucket/prefix, gs://bucket/prefix, or azure://account/container/prefix.
    /// Preview: S3, Google Cloud and Azure
    #[arg(long)]
    pub url: String,
    /// The URL of a store other than the public cloud's
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,
    /// The region of an S3 bucket [default: us-east-1]
    #[arg(long)]
    pub region: Option<String>,
    /// Name the bucket in the host name (bucket.s3.example.com), and not in the path
    #[arg(long)]
    pub virtual_hosted: bool,
    #[command(flatten)]
    pub access: AccessArgs,
    /// A file with the recovery key, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub recovery_key_file: Option<PathBuf>,
    /// Use no recovery key: anybody who can read the repository can read the data
    #[arg(long, conflicts_with = "recovery_key_file")]
    pub no_encryption: bool,
}

#[derive(Args, Clone, Debug)]
pub struct AccessArgs {
    /// A file with access_key_id, secret_access_key and perhaps session_token; for Azure with account_name, and account_key or
    /// sas_token; for Google a service account's key file. - is standard input. It is read once
    #[arg(long, value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// The absolute path of such a file beside node.toml on every host. It is read for each request, so another program can renew the key.
    /// The file may instead name a command, as credential_process
    #[arg(long, value_name = "PATH", conflicts_with = "credentials_file")]
    pub host_credentials_file: Option<String>,
    /// Trust only the certificates in this PEM file for the store: its CA, or its self-signed certificate. `none` trusts
    /// the host's certificates
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

impl AccessArgs {
    pub fn read_credentials(&self, input: &mut dyn BufRead) -> Result<Option<Credentials>, Failure> {
        self.credentials_file.as_ref().map(|path| secret_file::read("--credentials-file", path, input)).transpose()
    }

    /// The file's text, or the word `none`.
    pub fn read_ca(&self, input: &mut dyn BufRead) -> Result<Option<String>, Failure> {
        match &self.ca_file {
            Some(path) if path.as_os_str() == "none" => Ok(Some("none".into())),
            path => path.as_ref().map(|path| secret_file::read_pem("--ca-file", path, input)).transpose(),
        }
    }
}

impl LocationArgs {
    /// Reads the files that the options name.
    pub fn read(&self, input: &mut dyn BufRead) -> Result<(Location, Option<RecoveryKey>), Failure> {
        let location = Location {
            url: self.url.clone(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            credentials: self.access.read_credentials(input)?,
            host_credentials_file: self.access.host_credentials_file.clone(),
            virtual_hosted: self.virtual_hosted,
            ca_pem: self.access.read_ca(input)?.filter(|pem| pem != "none"),
            ..Location::default()
        };
        location.place().map_err(Failure::usage)?;
        Ok((
            location,
            self.recovery_key_file
                .as_ref()
                .map(|path| secret_file::read("--recovery-key-file", path, input))
                .transpose()?,
        ))
    }
}

/// The part of `pgstead backup` that asks the API.
#[derive(Subcommand, Clone, Debug)]
pub enum BackupCommands {
    /// Take a backup now. It reads and stores the pages that have changed since the last one
    Create {
        #[command(flatten)]
        of: ArchiveArgs,
        /// Read from this member [default: a standby]
        #[arg(long)]
        member: Option<String>,
        /// Read and store every page. With --member it also accepts that this member has lost pages
        #[arg(long)]
        full: bool,
    },
    /// List backups and restorable time ranges, even for a deleted cluster
    List(ArchiveArgs),
    /// Show one backup, and the spec that a restore begins with
    Show {
        #[command(flatten)]
        of: ArchiveArgs,
        /// The id of the backup [default: the newest]
        backup: Option<BackupId>,
    },
    /// Find the transactions that dropped, truncated or rewrote tables, or deleted or updated many rows
    #[command(after_help = "Names are case-sensitive. The cluster may have been deleted.\n\n\
        Example:\n  pgstead backup find app --table orders --since 2h")]
    Find(FindArgs),
    /// Read all backups and all WAL, even of a deleted cluster, and report what is damaged
    Verify(ArchiveArgs),
    /// Keep a backup until you undo that. Retention never deletes it
    Keep {
        #[command(flatten)]
        of: ArchiveArgs,
        /// The id of the backup, as `pgstead backup list` shows it
        backup: BackupId,
        /// Leave the backup to retention again
        #[arg(long)]
        undo: bool,
    },
    /// Delete backups at once, with the WAL that only they need. It works on a full store
    Remove(RemoveArgs),
    /// Create a restore point, for a restore with --named
    Mark {
        /// Name or id
        cluster: String,
        /// Lower-case letters, digits and hyphens
        name: String,
    },
    /// Restore to a random moment or a target, check every table and b-tree, start Postgres once, and delete the copy
    Drill {
        #[command(flatten)]
        of: ArchiveArgs,
        #[command(flatten)]
        target: TargetArgs,
        /// Start from this backup, with any target [default: the newest one before the target]
        #[arg(long, value_name = "ID")]
        from_backup: Option<BackupId>,
        #[command(flatten)]
        settings: SettingArgs,
        /// A file with one SELECT, run as the cluster's owner. It must return a row, and every value must be true
        #[arg(long, value_name = "FILE")]
        sql: Option<PathBuf>,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Args, Clone, Debug)]
pub struct FindArgs {
    #[command(flatten)]
    pub of: ArchiveArgs,
    /// Only this table and its partitions, by any name that it has had, such as orders or sales.orders
    #[arg(long, value_name = "NAME")]
    pub table: Option<String>,
    /// Only this schema
    #[arg(long, value_name = "NAME")]
    pub schema: Option<String>,
    /// Only this database
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// Only commits from this time on: an age such as 2h, a local date, or a time as for `cluster restore --at`
    #[arg(long, value_name = "TIME", value_parser = super::since::parse)]
    pub since: Option<WallTime>,
    /// Only commits up to this time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = super::since::parse)]
    pub until: Option<WallTime>,
    /// List deletes and updates of at least this many rows of a table. Fewer than 10 need --table and --since [default: 1000, or half of a smaller table]
    #[arg(long, value_name = "N")]
    pub min_rows: Option<u64>,
    /// List at most this many transactions, newest first
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub limit: usize,
}

#[derive(Args, Clone, Debug)]
pub struct RemoveArgs {
    #[command(flatten)]
    pub of: ArchiveArgs,
    /// The backups, as `pgstead backup list` shows them
    #[arg(value_name = "ID", required_unless_present = "expired")]
    pub ids: Vec<BackupId>,
    /// Delete all that the cluster's policy no longer keeps, without the 24 hours of grace
    #[arg(long, conflicts_with = "ids")]
    pub expired: bool,
    /// Allow the removal of the last good backup, or of the last one that reaches the newest state
    #[arg(long, conflicts_with = "expired")]
    pub including_last: bool,
    /// Show what would be deleted and what stays restorable, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub yes: bool,
}

#[derive(Args, Clone, Debug)]
pub struct ArchiveArgs {
    /// Name or id
    pub cluster: String,
    /// Only this repository [default: each of the cluster's]
    #[arg(long)]
    pub repository: Option<String>,
}

#[derive(Args, Clone, Debug)]
#[group(id = "target", multiple = false)]
pub struct TargetArgs {
    /// Restore to this time, such as "2026-12-15 14:03:20+01", "14:03 CET" or "10 minutes ago". Without a zone it is local time; without a date it is today
    #[arg(long, value_name = "TIME", value_parser = |text: &str| moment(text, WallTime::now(), &TimeZone::system()))]
    pub at: Option<Moment>,
    /// Restore to this WAL position, such as 16/B374D848
    #[arg(long, value_name = "LSN")]
    pub position: Option<Lsn>,
    /// Restore to just after the commit of this transaction
    #[arg(long, value_name = "XID")]
    pub transaction: Option<u64>,
    /// Restore to just before the commit of this transaction
    #[arg(long, value_name = "XID")]
    pub before_transaction: Option<u64>,
    /// Restore to just before this loss, by its id from `pgstead backup find`
    #[arg(long, value_name = "LOSS")]
    pub before: Option<LossId>,
    /// Restore to the newest restore point of this name
    #[arg(long, value_name = "POINT")]
    pub named: Option<String>,
    /// Restore to the end of this backup
    #[arg(long, value_name = "ID")]
    pub backup: Option<BackupId>,
}

impl TargetArgs {
    /// A request with this target and nothing else.
    pub fn body(&self) -> RestoreBody {
        let Self { at, position, transaction, before_transaction, before, named, backup } = self.clone();
        RestoreBody {
            at: at.map(|at| at.to_string()),
            position,
            transaction,
            before_transaction,
            before,
            named,
            backup,
            ..RestoreBody::default()
        }
    }
}

#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    /// The cluster that was backed up, by name or id. It may have been deleted
    pub source: String,
    /// The name of the new cluster
    pub name: String,
    #[command(flatten)]
    pub target: TargetArgs,
    /// Restore to the newest state. This is the default
    #[arg(long, conflicts_with = "target")]
    pub latest: bool,
    /// Start from this backup, with any target [default: the newest one before the target]
    #[arg(long, value_name = "ID")]
    pub from_backup: Option<BackupId>,
    /// Restore from this repository [default: one that reaches the target]
    #[arg(long)]
    pub repository: Option<String>,
    /// Number of members, including the leader: 1 to 7 [default: 1]
    #[arg(long, value_name = "N")]
    pub members: Option<u8>,
    /// Roles other than the owner keep the passwords that they have in the backup
    #[arg(long)]
    pub keep_passwords: bool,
    #[command(flatten)]
    pub settings: SettingArgs,
    /// Memory for each member, such as 8GB; or none [default: the source's]
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<MemoryWanted>,
    #[command(flatten)]
    pub runtime: super::runtime::RuntimeArgs,
    /// Changes to the source's spec, in TOML or JSON; other options override them. A settings table replaces all settings
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Show the plan and the settings, check both, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Changes to the Postgres settings of a restore's source.
#[derive(Args, Clone, Debug)]
pub struct SettingArgs {
    /// Use this Postgres setting instead of the source's; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = super::common::setting)]
    pub set: Vec<(String, String)>,
    /// Leave out this Postgres setting of the source; may be repeated
    #[arg(long, value_name = "NAME")]
    pub unset: Vec<String>,
}

impl SettingArgs {
    /// Adds the options to `change`. `None` if nothing is changed, so that a controller of version 0.2.0 accepts the request.
    pub fn over(&self, mut change: SpecChange) -> Option<SpecChange> {
        let set = self.set.iter().map(|(name, value)| (name, Some(value.clone())));
        for (name, value) in set.chain(self.unset.iter().map(|name| (name, None))) {
            change.settings.retain(|held, _| !held.eq_ignore_ascii_case(name));
            change.settings.insert(name.clone(), value);
        }
        Some(change).filter(|change| *change != SpecChange::default())
    }
}

#[derive(Args, Clone, Debug)]
pub struct BackupPolicyArgs {
    /// Send WAL and backups to these repositories, such as near,far; or none
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub repository: Vec<String>,
    /// Say false if the cluster needs no backups. That silences the finding no_backups [new clusters: true]
    #[arg(long, value_name = "BOOL")]
    pub backups_needed: Option<bool>,
    /// How often backups are taken and which are kept, such as "daily keep 14d, weekly keep 8w" or "daily at 02:00 keep 14d" (UTC). Units: min (or m), h, d, w, mo, y [new clusters: daily keep 14d]
    #[arg(long, value_name = "SCHEDULE")]
    pub backups: Option<BackupSchedule>,
    /// How far back point-in-time recovery reaches, in min (or m), h, d, w, mo or y [new clusters: 7d]
    #[arg(long, value_name = "TIME")]
    pub recovery_window: Option<RecoveryWindow>,
    /// How often to run a test restore, such as weekly [new clusters: off]
    #[arg(long, value_name = "INTERVAL")]
    pub drills: Option<DrillSchedule>,
    /// New standbys get their data from this repository instead of the leader; or none
    #[arg(long, value_name = "REPOSITORY")]
    pub build_from: Option<String>,
}

impl BackupPolicyArgs {
    /// `None` where the option is not given.
    pub fn repositories(&self) -> Option<BTreeSet<String>> {
        let names = self.repository.iter().map(|name| name.trim().to_string()).filter(|name| name != "none");
        (!self.repository.is_empty()).then(|| names.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_offset_is_local_unless_it_came_twice() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = WallTime::parse("2026-12-15T20:00:00Z").unwrap();
        for text in ["14:03", "2026-12-15 14:03", "2026-12-15 15:03:00+02"] {
            assert_eq!(moment(text, now, &zone).unwrap().to_string(), "2026-12-15T13:03:00Z");
        }
        for text in ["2026-10-25 02:30", "14:03+05", "2026-12-15", "yesterday"] {
            assert!(moment(text, now, &zone).unwrap_err().contains("offset"), "{text}");
        }
    }
}
