//! Compares the cluster with the old primary again, after the writes have moved. This time the member itself says what it runs.

use super::context::{Adoption, Before, refused, within};
use super::old_servers;
use pgstead_cli::adoption::{Difference, compare_running};
use pgstead_cli::{Failure, Screen};
use pgstead_replication::remote::Remote;
use std::time::Duration;

/// A new leader has its timeline's history to archive at once.
const ARCHIVE_PATIENCE: Duration = Duration::from_secs(30);
const HAS_ARCHIVED: &str = "SELECT last_archived_time > pg_postmaster_start_time() FROM pg_stat_archiver";

impl Adoption<'_> {
    /// The differences that the operator has not accepted.
    pub async fn find_surprises(&self, before: Before, screen: &mut Screen<'_>) -> Result<Vec<Difference>, Failure> {
        let view = self.client.cluster(self.name).await?;
        let own = self.own_member(&view).ok_or_else(|| refused("this host has no member"))?;
        let socket = self.layout.run().join(own.id.short()).join(format!(".s.PGSQL.{}", view.ports.postgres));
        let member = Remote::connect_to_member(&socket).await.map_err(|why| Failure::failed(why.to_string()))?;
        // The API hides the command. A change of it was named before the first host.
        let command = before.running.archive_command().filter(|_| view.spec.archive_command().is_some());
        let command = command.map(str::to_string);
        let mut after = old_servers::describe(&member).await?;
        let leads = !member.is_in_recovery().await.map_err(old_servers::unusable)?;
        if !leads {
            after.logical_slots.clear();
        }
        let mut found = compare_running(before.running, after, command.as_deref(), &view.spec.clients);
        found.retain(|difference| !before.accepted.contains(&difference.name));
        if let Some(ports) = before.ports
            && !self.has_old_ports().await?
        {
            let (name, port, checks) = (self.name, ports.postgres, ports.checks.unwrap_or(0));
            let remedy =
                format!("run `pgstead balancer enable --cluster {name} --host-port {port} --health-port {checks}`");
            found.push(Difference::new("port", "the old ports are closed", remedy));
        }
        if !leads {
            let remedy = format!("run `pgstead cluster switchover {} --to {}`", self.name, own.name);
            let problem =
                "another host leads, so its archiving is not checked, and the old primary's logical slots are gone";
            found.push(Difference::new("leader", problem, remedy));
        }
        let has_archived = async || match old_servers::value(&member, HAS_ARCHIVED).await?.as_str() {
            "t" => Ok(()),
            _ => Err(refused("the new leader has archived nothing yet")),
        };
        if leads && command.is_some() && within(ARCHIVE_PATIENCE, screen, has_archived).await.is_err() {
            let remedy =
                format!("`pgstead logs {}` shows its errors; the backup tool may need the new paths", self.name);
            found.push(Difference::new("archive", "archive_command has not succeeded on the new leader", remedy));
        }
        Ok(found)
    }
}
