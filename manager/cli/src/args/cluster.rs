//! `pgstead cluster`, as it is typed.

use super::certificates::CertificateCommands;
use super::create::CreateArgs;
use super::spec_keys::{SpecKeyArgs, for_running_cluster};
use super::time_forms::moment;
use super::{ConnectionArgs, PasswordArgs, RestoreArgs, TargetArgs, WaitArgs};
use clap::{Args, Subcommand, ValueEnum};
use jiff::tz::TimeZone;
use pgstead_api::parse_duration;
use pgstead_types::record::KEEP_DEFAULT;
use pgstead_types::settings::RestartWhen;
use pgstead_types::{SnapshotId, WallTime};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Clone, Debug)]
pub enum ClusterCommands {
    /// Create a cluster and wait until it accepts connections
    #[command(after_help = "Examples:\n  pgstead cluster create app\n  pgstead cluster create app --members 5 \
        --sync-replicas 2 --set max_connections=200\n  pgstead cluster create app --file app.toml")]
    Create {
        #[command(flatten)]
        args: CreateArgs,
        /// Create a standby cluster of a cluster in another deployment, with the directory from `pgstead follower add`
        #[arg(long, value_name = "DIRECTORY", conflicts_with = "follow_repository")]
        follow: Option<std::path::PathBuf>,
        /// Create a standby cluster that fetches its source's WAL from a repository, such as far/app. It takes over the source's spec
        #[arg(long, value_name = "REPOSITORY/CLUSTER")]
        follow_repository: Option<String>,
        /// Stay this far behind the source, such as 4h. The cluster has one member, unless you give --members
        #[arg(long, value_name = "TIME", value_parser = pgstead_api::parse_duration, requires = "follow_repository")]
        delay: Option<std::time::Duration>,
    },
    /// Stop a cluster's writes, so that a follower can be promoted with every commit
    Demote(super::follower::DemoteArgs),
    /// Make a demoted cluster follow its successor, or give a standby cluster new credentials
    Follow(super::follower::FollowArgs),
    /// Create a cluster from another cluster's current data or from a snapshot, and wait until it accepts connections.
    /// The fork has its own passwords, certificates and timelines. It has no replication slots, and its subscriptions
    /// do not run
    #[command(
        after_help = "Examples:\n  pgstead cluster fork app app-test\n  pgstead cluster fork app app-test --member app-2 \
        --members 3\n  pgstead cluster fork app yesterday --snapshot 0193…"
    )]
    Fork(ForkArgs),
    /// Copy a running Postgres server into a new cluster, which follows it until `cluster promote`
    #[command(after_help = "Examples:\n  pgstead cluster import app --from-file source.uri --dry-run\n  \
        pgstead cluster import app --from-file source.uri --allow-superuser admin\n  pgstead cluster import app --finish")]
    Import {
        #[command(flatten)]
        import: super::ImportArgs,
        #[command(flatten)]
        create: CreateArgs,
    },
    /// Preview. Take over this host's server of a Patroni cluster, or a plain one, without copying its data. Run it as root on each host,
    /// standbys first
    #[command(
        after_help = "Examples:\n  pgstead cluster adopt app --from-file old.uri --patroni /etc/patroni/config.yml --dry-run\n  \
        pgstead cluster adopt app --from-file old.uri --patroni /etc/patroni/config.yml --stop-source 'systemctl disable --now patroni'"
    )]
    Adopt(super::AdoptArgs),
    /// Make a standby cluster take writes, as soon as its source has stopped; no commit is lost
    #[command(after_help = "Examples:\n  pgstead cluster promote app\n  \
        pgstead cluster promote app --stop-source 'ssh db1 sudo systemctl stop postgresql'\n  pgstead cluster promote app --cancel")]
    Promote(super::PromoteArgs),
    /// Compare all rows of an imported or linked cluster with those of its source
    Verify {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
    /// Restore backups into a new cluster, to any point in time, and wait until it accepts connections
    #[command(after_help = "Examples:\n  pgstead cluster restore app app-tuesday --at \"2026-12-15 14:03:20+01\"\n  \
        pgstead cluster restore app app-copy --latest --members 3 --dry-run")]
    Restore(RestoreArgs),
    /// Preview. Undo an accident in the running cluster, or bring tables, a schema or a database back from the backups by name.
    /// --undo changes the damaged rows in place. A recovery by name overwrites nothing. Without options, show the last recovery
    #[command(after_help = "Examples:\n  pgstead cluster recover app --undo 2-4913A10 --dry-run\n  \
        pgstead cluster recover app --table orders --before-drop\n  \
        pgstead cluster recover app --table orders --at 14:03 --as orders_old")]
    Recover(super::RecoverArgs),
    /// Roll a cluster back to a snapshot, or to any point in time in its backups. A new cluster with the same number of
    /// members takes over its name, connection strings and passwords. The old cluster serves clients until then.
    /// Afterwards it is kept under another name and accepts no clients. Only the old cluster has the data written after
    /// the rollback target
    #[command(
        after_help = "Examples:\n  pgstead cluster rollback app --to 0193…\n  pgstead cluster rollback app --at 14:03\n  pgstead cluster rollback app --undo\n  pgstead cluster \
        rollback app --cancel"
    )]
    Rollback(RollbackArgs),
    /// Upgrade a cluster to a newer version of Postgres. The upgrade is rehearsed on a fork first. Writes pause for
    /// seconds, the gateways' connection strings stay, and the old cluster is kept. Without options, show the last upgrade
    #[command(
        after_help = "Examples:\n  pgstead cluster upgrade app --to 17 --rehearse\n  pgstead cluster upgrade app \
        --to 17 --max-pause 15s\n  pgstead cluster upgrade app --undo --accept-loss"
    )]
    Upgrade(super::UpgradeArgs),
    /// List clusters
    List {
        /// List only the clusters of this project
        #[arg(long, value_name = "PROJECT")]
        project: Option<String>,
    },
    /// Show one cluster and explain its state
    Show {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
    /// Pause a cluster: no failover, and no other work that nobody has asked for
    #[command(after_help = "Examples:\n  pgstead cluster pause app --for 2h\n  pgstead cluster resume app")]
    Pause {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        #[command(flatten)]
        args: super::pause::PauseArgs,
    },
    /// End a cluster's pause, also if the whole deployment is paused
    Resume {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
    /// Stop a cluster that has no session, until its next login
    Sleep {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
    /// Start a sleeping cluster before a client needs it
    Wake {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
    /// Delete a cluster: it is stopped, and can be undeleted for a day
    #[command(after_help = "Examples:\n  pgstead cluster delete app\n  pgstead cluster undelete app\n  \
        pgstead cluster delete app --purge")]
    Delete {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        /// How long the cluster can be undeleted, up to 90d
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = KEEP_DEFAULT, conflicts_with = "now")]
        keep: Duration,
        /// Remove all its data immediately. This also works on a cluster that is already deleted
        #[arg(long = "purge", alias = "now")]
        now: bool,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Bring a deleted cluster back as it was
    Undelete {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change a running cluster: Postgres settings, the number of members, how many standbys a commit needs, sizes of volumes and more
    #[command(after_help = "Examples:\n  pgstead cluster update app --set work_mem=64MB --unset jit --dry-run\n  \
        pgstead cluster update app --set shared_buffers=4GB --restart now\n  pgstead cluster update app --members 5 --sync-replicas 2\n  \
        pgstead cluster update app --durability available\n  pgstead cluster update app --slot-wal-budget 20GB\n  pgstead cluster update app --volume-size 400GB --volume-limit 1TB\n  \
        pgstead cluster update app --file app.toml --create")]
    Update(UpdateArgs),
    /// Restart every member, standbys first, one at a time
    Restart {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        /// Restart in the cluster's next maintenance window
        #[arg(long, conflicts_with_all = ["no_wait", "timeout"])]
        in_window: bool,
        /// Do not wait for open transactions; their sessions end
        #[arg(long, conflicts_with_all = ["in_window", "cancel"])]
        now: bool,
        /// Say whether the restart would begin, list the sessions that would end, and change nothing
        #[arg(long, conflicts_with_all = ["in_window", "cancel", "no_wait", "timeout"])]
        dry_run: bool,
        /// Cancel the running restart, or else the one that is waiting for the maintenance window
        #[arg(long, conflicts_with_all = ["in_window", "no_wait", "timeout"])]
        cancel: bool,
        /// Accepted for scripts; this command asks nothing
        #[arg(long, hide = true)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Make a planned change of leader; no acknowledged commit is lost
    #[command(
        after_help = "Examples:\n  pgstead cluster switchover app --dry-run\n  pgstead cluster switchover app --to \
        app-2 --at 2026-11-29T02:00:00Z\n  pgstead cluster switchover app --in-window\n  pgstead cluster switchover app --undo"
    )]
    Switchover(SwitchoverArgs),
    /// Force a member to lead when too few members are reachable to rule out data loss. Shows what may be lost, and
    /// proceeds only with --accept-loss
    Failover(FailoverArgs),
    /// Print connection strings, with the password
    #[command(
        after_help = "Examples:\n  pgstead cluster connection app\n  pgstead cluster connection app --save /etc/app/db\n  \
        pgstead cluster connection app --format jdbc --ca-file /etc/app/ca.pem\n  pgstead cluster connection app --format env \
        --endpoint read-only\n  pgstead cluster connection app --role reporter --database shop"
    )]
    Connection(ConnectionArgs),
    /// Set, show and remove your own certificate for the cluster's server names
    #[command(subcommand)]
    Certificate(CertificateCommands),
    /// Preview. Show the rules for clients and the open sessions with their real addresses, or say whether one client is admitted
    #[command(
        after_help = "Examples:\n  pgstead cluster clients app\n  pgstead cluster clients app --from 10.1.2.3 --role etl"
    )]
    Clients(super::ClientsArgs),
    /// Show the sessions at the gateways, and why one is pinned or cannot move; or end a session
    #[command(after_help = "Examples:\n  pgstead cluster sessions app\n  pgstead cluster sessions app --end n1-4711")]
    Sessions(super::SessionsArgs),
    /// Give a role a new password, or record one that was changed by SQL
    #[command(
        after_help = "Examples:\n  pgstead cluster password app --rotate\n  pgstead cluster password app --role reporter --rotate\n  \
        pgstead cluster password app --take-over"
    )]
    Password(PasswordArgs),
}

#[derive(Args, Clone, Debug)]
pub struct SwitchoverArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// The member to promote [default: the closest standby]
    #[arg(long, value_name = "MEMBER")]
    pub to: Option<String>,
    /// Show everything that blocks it and the sessions that would end, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Start at this time, such as 02:00 or "2026-12-15 02:00+01". Without an offset it is local time; without a date it
    /// is the next such time. The switchover is abandoned if it cannot start within 5 minutes
    #[arg(long, value_name = "TIME", value_parser = |text: &str| next_moment(text, WallTime::now(), &TimeZone::system()))]
    #[arg(conflicts_with_all = ["dry_run", "timeout"])]
    pub at: Option<String>,
    /// Start only within the cluster's next maintenance window
    #[arg(long, conflicts_with_all = ["at", "dry_run", "timeout"])]
    pub in_window: bool,
    /// Cancel the switchover that is under way, unless its leader has begun to stop; or else the scheduled one
    #[arg(long, conflicts_with_all = ["to", "at", "in_window", "undo", "overrule", "dry_run", "timeout"])]
    pub cancel: bool,
    /// Switch back to the member that led before the last switchover
    #[arg(long, conflicts_with = "to")]
    pub undo: bool,
    /// Proceed despite warnings, such as long transactions that would be aborted
    #[arg(long = "accept-loss", alias = "overrule")]
    pub overrule: bool,
    /// Do not wait for open transactions; their sessions end
    #[arg(long, conflicts_with_all = ["at", "in_window", "cancel"])]
    pub now: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
pub struct FailoverArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// The member to promote: the reachable member whose WAL is furthest ahead
    #[arg(long, value_name = "MEMBER", required_unless_present = "cancel")]
    pub to: Option<String>,
    /// Cancel a forced failover that still waits for its leader
    #[arg(long, conflicts_with_all = ["to", "accept_data_loss", "timeout"])]
    pub cancel: bool,
    /// Accept the loss of acknowledged commits that only the missing members have
    #[arg(long = "accept-loss", alias = "accept-data-loss")]
    pub accept_data_loss: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
pub struct ForkArgs {
    /// The cluster to fork, by name or id
    #[arg(value_name = "SOURCE")]
    pub source: String,
    /// The name of the new cluster
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Fork the current data of this member [default: the leader]
    #[arg(long, value_name = "MEMBER", conflicts_with = "snapshot")]
    pub member: Option<String>,
    /// Fork this snapshot (see `pgstead snapshot list`)
    #[arg(long, value_name = "SNAPSHOT")]
    pub snapshot: Option<SnapshotId>,
    /// Number of members: 1 to 7. The first is created on the node that has the data. The others start from snapshots of the
    /// source's standbys if possible, and are otherwise copied from the first [default: 1]
    #[arg(long, value_name = "N")]
    pub members: Option<u8>,
    /// Keep the source's passwords for roles other than the owner. Otherwise only the owner and the roles in the spec
    /// can log in
    #[arg(long)]
    pub keep_passwords: bool,
    /// Give the fork a new system identifier, for tools that use it to tell clusters apart
    #[arg(long)]
    pub new_system_identifier: bool,
    /// Fork a delayed replica as its source was at this time, such as "2026-12-15 14:03:20+01"
    #[arg(long, value_name = "TIME", conflicts_with_all = ["snapshot", "new_system_identifier"])]
    #[arg(value_parser = |text: &str| moment(text, WallTime::now(), &TimeZone::system()))]
    pub at: Option<pgstead_types::backups::Moment>,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("where").required(true)    .args(["to", "undo", "cancel", "at", "position", "transaction", "before_transaction", "before", "named", "backup"]))]
pub struct RollbackArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Roll back to this snapshot (see `pgstead snapshot list`)
    #[arg(long, value_name = "SNAPSHOT")]
    pub to: Option<SnapshotId>,
    #[command(flatten)]
    pub target: TargetArgs,
    /// Restore from this repository [default: one that reaches the target]
    #[arg(long, conflicts_with_all = ["to", "undo", "cancel"])]
    pub repository: Option<String>,
    /// Start from this backup, with any target [default: the newest one before the target]
    #[arg(long, value_name = "ID", conflicts_with_all = ["to", "undo", "cancel"])]
    pub from_backup: Option<pgstead_types::BackupId>,
    /// Show the plan of the rollback, or the changes of the spec that --undo makes, and change nothing
    #[arg(long, conflicts_with = "cancel")]
    pub dry_run: bool,
    /// Swap back to the cluster that the last rollback kept. The current cluster is then kept aside, with the data
    /// written since the rollback
    #[arg(long)]
    pub undo: bool,
    /// Cancel a rollback in progress. The cluster is unchanged, and its replacement is deleted
    #[arg(long, conflicts_with_all = ["keep_as", "no_wait", "timeout", "yes"])]
    pub cancel: bool,
    /// Keep the current cluster under this name [default: its name with -kept or -undone]
    #[arg(long, value_name = "NAME")]
    pub keep_as: Option<String>,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args = for_running_cluster)]
pub struct UpdateArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    #[command(flatten)]
    pub keys: SpecKeyArgs,
    /// Remove all server names
    #[arg(long, conflicts_with = "server_names")]
    pub no_server_names: bool,
    /// Place new members in any region
    #[arg(long, conflicts_with = "regions")]
    pub any_region: bool,
    /// Reset a Postgres setting to its default; may be repeated
    #[arg(long, value_name = "NAME")]
    pub unset: Vec<String>,
    #[command(flatten)]
    pub consent: super::runtime::RuntimeConsentArgs,
    /// When to restart members, one at a time, for settings that need a restart, a runtime or an image: now, or in-window for
    /// the next maintenance window. Otherwise those changes wait for `pgstead cluster restart`
    #[arg(long, value_name = "WHEN")]
    pub restart: Option<RestartAsked>,
    /// A spec in TOML or JSON; other options override it. Omitted fields are unchanged, but a settings table replaces
    /// all settings
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Create the cluster if it does not exist. With this option the command is safe to repeat from the start
    #[arg(long)]
    pub create: bool,
    /// Do not ask before snapshots are deleted
    #[arg(long)]
    pub yes: bool,
    /// Show what would change and what needs a restart, and change nothing
    #[arg(long, conflicts_with_all = ["no_wait", "timeout"])]
    pub dry_run: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// When members are restarted for their settings.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartAsked {
    Now,
    InWindow,
}

impl RestartAsked {
    pub fn when(self) -> RestartWhen {
        match self {
            RestartAsked::Now => RestartWhen::Now,
            RestartAsked::InWindow => RestartWhen::InWindow,
        }
    }
}

/// In RFC 3339. A time of day that is over today means tomorrow.
fn next_moment(text: &str, now: WallTime, zone: &TimeZone) -> Result<String, String> {
    let today = moment(text, now, zone)?;
    let tomorrow = || moment(text, now.plus(Duration::from_secs(24 * 3600)), zone);
    Ok(if today < now.into() { tomorrow()? } else { today }.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_is_the_next_such_time() {
        let (now, zone) = (WallTime::parse("2026-11-26T12:00:00Z").unwrap(), TimeZone::fixed(jiff::tz::offset(1)));
        let next = |text| next_moment(text, now, &zone).unwrap();
        assert_eq!([next("02:00"), next("14:00")], ["2026-11-27T01:00:00Z", "2026-11-26T13:00:00Z"]);
        assert_eq!(next("2026-11-25T02:00:00Z"), "2026-11-25T02:00:00Z", "the API refuses a date in the past");
    }
}
