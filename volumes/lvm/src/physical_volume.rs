//! Physical volumes as `pvs` reports them: the disks, partitions or loop devices that volume groups consist of.

use crate::report::{self, BadReport, Row};
use crate::valid_names::GroupName;
use pgstead_types::Bytes;
use std::path::PathBuf;

/// The columns that [`PhysicalVolume`] is read from.
pub(crate) const COLUMNS: &str = "pv_name,pv_uuid,vg_name,pv_size,pv_free,pv_missing";

/// One physical volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PhysicalVolume {
    /// The path of the physical volume's device, or `None` if the device is missing on this host.
    pub device: Option<PathBuf>,
    pub uuid: String,
    /// The volume group that uses this physical volume. `None` if there is none, or if the group's name is not a valid [`GroupName`].
    pub group: Option<GroupName>,
    /// The physical volume is in no volume group at all, not even one with an invalid name.
    pub is_free: bool,
    pub size: Bytes,
    pub free: Bytes,
}

impl PhysicalVolume {
    pub(crate) fn read_all(text: &str) -> Result<Vec<Self>, BadReport> {
        report::rows(text, "pv")?.iter().map(Self::read).collect()
    }

    fn read(row: &Row) -> Result<Self, BadReport> {
        let device = row.required("pv_name")?;
        // LVM prints `[unknown]` as the name of a missing device.
        let there = device.starts_with('/') && !row.is_set("pv_missing");
        Ok(Self {
            device: there.then(|| PathBuf::from(device)),
            uuid: row.required("pv_uuid")?.to_string(),
            group: row.text("vg_name").and_then(|name| name.parse().ok()),
            is_free: row.text("vg_name").is_none(),
            size: row.bytes("pv_size")?,
            free: row.bytes("pv_free")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_is_missing_has_no_path() {
        for text in [
            include_str!("../tests/reports/2.03.16/pvs-missing.json"),
            include_str!("../tests/reports/2.03.31/pvs-missing.json"),
        ] {
            let devices = PhysicalVolume::read_all(text).unwrap();
            assert_eq!(devices.len(), 3);
            let of: Vec<_> =
                devices.iter().filter(|d| d.group.as_ref().is_some_and(|g| g.as_str() == "pgs-nvme")).collect();
            assert_eq!(of.iter().filter(|device| device.device.is_none()).count(), 1);
            assert_eq!(of.iter().filter(|device| device.device.is_some()).count(), 1);
        }
        for text in
            [include_str!("../tests/reports/2.03.16/pvs.json"), include_str!("../tests/reports/2.03.31/pvs.json")]
        {
            assert!(PhysicalVolume::read_all(text).unwrap().iter().all(|device| device.device.is_some()));
        }
    }
}
