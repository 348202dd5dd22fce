//! Finds volume groups that are on this host's disks but that LVM omits from its reports. This explains why a configured group is missing.

use crate::client::{Lvm, LvmError};
use crate::report;
use crate::valid_names::GroupName;
use std::path::PathBuf;

/// Makes LVM scan the disks that its devices file or filters exclude. Older LVM versions warn about `use_devicesfile` but do not fail.
const ALL_DISKS: &str = r#"devices { use_devicesfile=0 filter=["a|.*|"] global_filter=["a|.*|"] }"#;

/// Why LVM ignores a volume group on this host. Each message tells the operator what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HiddenGroup {
    /// The volume group has another host's system ID. See lvmsystemid(7).
    #[error(
        "the volume group {group} belongs to another host: its system id is {system_id:?}, and this host's is \
         {own:?}. LVM does not use it here. If that host is permanently gone, or was this host under another name, \
         `vgchange -y --config 'global {{ system_id_source=\"lvmlocal\" }} local {{ system_id=\"{system_id}\" }}' \
         --systemid \"{own}\" {group}` assigns the group to this host"
    )]
    OfAnotherHost { group: GroupName, system_id: String, own: String },
    /// The volume group is shared between hosts. See lvmlockd(8).
    #[error(
        "the volume group {group} is shared between hosts through lvmlockd, expected a group that only this host \
         uses; to stop sharing it, run `vgchange --lock-type none {group}` on the last host that uses it"
    )]
    Shared { group: GroupName },
    /// The volume group is exported. See vgexport(8).
    #[error(
        "the volume group {group} was exported for another host with vgexport; to use it here, run `vgimport \
         {group}`"
    )]
    Exported { group: GroupName },
    /// LVM's devices file or a filter excludes the group's disks. See lvmdevices(8) and lvm.conf(5).
    #[error(
        "the volume group {group} is on {}, which LVM does not use on this host: the disk is not in /etc/lvm/devices/system.devices \
         (`lvmdevices --adddev <disk>` adds it), or a filter in lvm.conf leaves it out",
        listed(disks)
    )]
    OnUnusedDisks { group: GroupName, disks: Vec<PathBuf> },
}

fn listed(disks: &[PathBuf]) -> String {
    disks.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" and ")
}

impl Lvm {
    /// Says why a volume group on this host's disks is missing from LVM's reports. Returns `None` if no hidden group has this name.
    pub async fn hidden_group(&self, name: &GroupName) -> Result<Option<HiddenGroup>, LvmError> {
        let group = name.clone();
        let all = ["--foreign", "--shared"];
        let text = self.report("vgs", "vg_name,vg_systemid,vg_lock_type", &all).await?;
        let rows = report::rows(&text, "vg")?;
        if let Some(row) = rows.iter().find(|row| row.text("vg_name") == Some(name.as_str())) {
            return Ok(match (row.text("vg_systemid"), row.text("vg_lock_type")) {
                (Some(system_id), _) => Some(HiddenGroup::OfAnotherHost {
                    group,
                    system_id: system_id.to_string(),
                    own: self.system_id().await?,
                }),
                (None, Some("sanlock" | "dlm" | "idm")) => Some(HiddenGroup::Shared { group }),
                // The volume group is not hidden after all: it has appeared since the LVM report in which the caller missed it.
                (None, _) => None,
            });
        }
        let text = self.report_with_settings(ALL_DISKS, "pvs", "pv_name,vg_name", &all).await?;
        let rows = report::rows(&text, "pv")?;
        let of_it = rows.iter().filter(|row| row.text("vg_name") == Some(name.as_str()));
        let disks: Vec<PathBuf> = of_it.filter_map(|row| row.text("pv_name").map(PathBuf::from)).collect();
        Ok((!disks.is_empty()).then_some(HiddenGroup::OnUnusedDisks { group, disks }))
    }

    /// Returns this host's LVM system ID, or an empty string if the host has none.
    async fn system_id(&self) -> Result<String, LvmError> {
        let said = self.read_only_command("systemid").output().await?.stdout;
        Ok(said.split_once(':').map(|(_, id)| id.trim().to_string()).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::fake;

    fn message(hidden: Option<HiddenGroup>) -> String {
        hidden.map(|hidden| hidden.to_string()).unwrap_or_default()
    }

    #[tokio::test]
    async fn each_reason_for_a_hidden_volume_group_has_its_own_message() {
        let answer = r#"
            case "$*" in
            systemid) echo "  system ID: db1" ;;
            vgs*--foreign*) echo '{"report":[{"vg":[
                {"vg_name":"theirs", "vg_systemid":"db0", "vg_lock_type":""},
                {"vg_name":"shared", "vg_systemid":"", "vg_lock_type":"sanlock"}]}]}' ;;
            pvs*use_devicesfile=0*--foreign*) echo '{"report":[{"pv":[
                {"pv_name":"/dev/sdb", "vg_name":"away"}, {"pv_name":"/dev/sdc", "vg_name":""}]}]}' ;;
            *) exit 5 ;;
            esac"#;
        let lvm = fake::lvm(answer);
        let of = async |name: &str| message(lvm.hidden_group(&name.parse().unwrap()).await.unwrap());
        let theirs = of("theirs").await;
        assert!(theirs.contains("its system id is \"db0\", and this host's is \"db1\""), "{theirs}");
        assert!(theirs.contains(r#"local { system_id="db0" }' --systemid "db1" theirs`"#), "{theirs}");
        assert!(of("shared").await.contains("vgchange --lock-type none shared"));
        let away = of("away").await;
        assert!(away.contains("is on /dev/sdb,") && away.contains("lvmdevices --adddev"), "{away}");
        assert_eq!(of("none").await, "");
    }
}
