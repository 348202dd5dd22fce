//! Activates and deactivates logical volumes, which creates and removes their devices. A thin pool has hidden data and metadata sub-volumes
//! with devices of their own. LVM activates neither the pool nor its thin volumes while a sub-volume is active without the pool.

use crate::client::{Lvm, LvmError};
use crate::report::{self, BadReport};
use crate::valid_names::{GroupName, LvPath};

const COLUMNS: &str = "lv_name,lv_parent,lv_attr";

impl Lvm {
    /// Activates a logical volume. If LVM refuses because sub-volumes of an inactive pool are still active, deactivates them and tries
    /// again.
    /// Such sub-volumes remain if the pool's activation or deactivation was interrupted, or if a program was reading the pool's metadata.
    pub async fn activate(&self, path: &LvPath) -> Result<(), LvmError> {
        let change =
            || self.change("lvchange").args(["--ignoreactivationskip", "--activate", "y"]).arg(path.to_string());
        let Err(refused) = self.run(&path.group, change()).await else { return Ok(()) };
        // If listing the sub-volumes fails too, return the error of the failed activation: the operator needs that error most.
        let listed = self.report("lvs", COLUMNS, &["--all", path.group.as_str()]).await;
        let orphaned = listed.ok().and_then(|text| orphaned_sub_volumes(&text).ok()).unwrap_or_default();
        if orphaned.is_empty() {
            return Err(refused);
        }
        for part in orphaned {
            tracing::warn!(group = %path.group, part, "a part of a pool was left active without the pool; removing its device");
            self.deactivate_named(&path.group, &part).await?;
        }
        self.run(&path.group, change()).await
    }

    /// Deactivates a logical volume, which removes its device. LVM refuses while the device is open.
    pub async fn deactivate(&self, path: &LvPath) -> Result<(), LvmError> {
        self.deactivate_named(&path.group, path.name.as_str()).await
    }

    async fn deactivate_named(&self, group: &GroupName, name: &str) -> Result<(), LvmError> {
        self.run(group, self.change("lvchange").args(["--activate", "n"]).arg(format!("{group}/{name}"))).await
    }
}

/// Returns the sub-volumes that are active while their thin pool is not. Read-only sub-volumes are left out: LVM makes the device read-only
/// when an operator activates a sub-volume for a repair.
fn orphaned_sub_volumes(text: &str) -> Result<Vec<String>, BadReport> {
    let rows = report::rows(text, "lv")?;
    // In `lv_attr`, index 1 is the permission and index 4 the state (lvs(8)). A device that exists without a table has state X.
    let attr =
        |row: &report::Row, index: usize| row.text("lv_attr").and_then(|attr| attr.as_bytes().get(index).copied());
    let is_active = |row: &report::Row| attr(row, 4) != Some(b'-');
    let is_idle_pool = |row: &report::Row| attr(row, 0) == Some(b't') && !is_active(row);
    let idle_pool = |name: &str| rows.iter().any(|row| row.text("lv_name") == Some(name) && is_idle_pool(row));
    let is_orphaned = |row: &&report::Row| {
        row.text("lv_parent").is_some_and(idle_pool) && is_active(row) && attr(row, 1) != Some(b'R')
    };
    // LVM prints the names of hidden volumes in brackets.
    let name = |row: &report::Row| row.text("lv_name").map(|name| name.trim_matches(['[', ']']).to_string());
    Ok(rows.iter().filter(is_orphaned).filter_map(name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report_of(pool: &str, data: &str, metadata: &str) -> String {
        let row = |name: &str, parent: &str, attr: &str| {
            format!(r#"{{"lv_name":"{name}", "lv_parent":"{parent}", "lv_attr":"{attr}"}}"#)
        };
        let rows = [
            row("ballast", "", "-wi-------"),
            row("[lvol0_pmspare]", "", "ewi-------"),
            row("pool", "", pool),
            row("[pool_tdata]", "pool", data),
            row("[pool_tmeta]", "pool", metadata),
        ];
        format!(r#"{{"report": [{{"lv": [{}]}}]}}"#, rows.join(","))
    }

    #[test]
    fn active_sub_volumes_of_an_inactive_pool_are_orphaned_unless_read_only() {
        let left = |pool, data, metadata| orphaned_sub_volumes(&report_of(pool, data, metadata)).unwrap();
        assert_eq!(left("twi-aotz--", "Twi-ao----", "ewi-ao----"), [""; 0]);
        assert_eq!(left("twi---tz--", "Twi-------", "ewi-------"), [""; 0]);
        assert_eq!(left("twi---tz--", "Twi-a-----", "ewi-a-----"), ["pool_tdata", "pool_tmeta"]);
        assert_eq!(left("twi---tz--", "Twi-------", "ewi-XX----"), ["pool_tmeta"]);
        assert_eq!(left("twi---tz--", "Twi-------", "eRi-a-----"), [""; 0]);
        assert_eq!(left("rwi-------", "iwi-a-----", "ewi-a-----"), [""; 0], "of a mirror, which is no pool");
    }
}
