//! Logical volumes as `lvs` reports them: thin pools, thin volumes, snapshots and all other kinds.

use crate::report::{self, BadReport, Percent, Row};
use crate::valid_names::{GroupName, LvName, LvPath, Tag};
use pgstead_types::Bytes;
use std::collections::BTreeSet;
use std::fmt;

/// The columns that [`LogicalVolume`] is read from.
pub(crate) const COLUMNS: &str = "lv_name,vg_name,lv_uuid,lv_attr,lv_size,lv_metadata_size,pool_lv,origin,data_percent,\
    metadata_percent,lv_tags,lv_active_locally,lv_device_open,lv_health_status,lv_when_full,thin_id,lv_kernel_major,\
    lv_kernel_minor,chunk_size,lv_layout,lv_skip_activation,lv_check_needed";

/// One logical volume. The hidden sub-volumes of thin pools are not listed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogicalVolume {
    pub group: GroupName,
    pub name: LvName,
    pub uuid: String,
    pub kind: Kind,
    /// For a thin volume this is the virtual size, regardless of how much is allocated.
    pub size: Bytes,
    pub tags: BTreeSet<Tag>,
    pub active: bool,
    /// The volume's device is open, for example because it is mounted or a program reads it.
    pub open: bool,
    pub read_only: bool,
    /// The activation skip flag is set, as by default on snapshots. LVM activates the volume only with `--ignoreactivationskip`.
    pub skips_activation: bool,
    pub health: Health,
    /// The major and minor number of the volume's device, while the volume is active.
    pub device_number: Option<(u32, u32)>,
}

/// The type of a logical volume, with the fields that only this type has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kind {
    /// LVM reports the two usage percentages only while the thin pool is active.
    ThinPool {
        data_used: Option<Percent>,
        metadata_used: Option<Percent>,
        metadata_size: Bytes,
        chunk: Bytes,
        when_full: WhenFull,
        /// The pool zeroes each chunk that it gives to a volume. Otherwise the unwritten part of a chunk keeps its old contents.
        zeroes: bool,
    },
    Thin {
        pool: LvName,
        /// The volume of which this volume is a snapshot, as long as that origin exists.
        origin: Option<LvName>,
        /// The thin device id within the pool, by which `thin_delta` identifies the volume.
        thin_id: u64,
        data_used: Option<Percent>,
    },
    Other,
}

/// What a full thin pool does with writes that need new blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WhenFull {
    /// The full thin pool fails writes at once.
    Error,
    /// The full thin pool queues writes for a minute, and then fails them.
    Queue,
}

/// The health of a logical volume as LVM reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Health {
    Fine,
    /// The thin pool has no free data blocks. Writes that need new blocks fail or are queued.
    OutOfData,
    /// The thin pool's metadata is read-only until it is repaired.
    MetadataReadOnly,
    /// The kernel has flagged the thin pool's metadata as needing `thin_check` before further use.
    NeedsCheck,
    /// Some of the volume's physical volumes are missing.
    Partial,
    /// The thin pool or volume has failed, and must be deactivated and repaired.
    Failed,
    /// A health status that pgstead does not know, as LVM printed it in the column `lv_health_status`.
    Other(String),
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fine => "fine",
            Self::OutOfData => "out of data space",
            Self::MetadataReadOnly => "its metadata is read-only",
            Self::NeedsCheck => "its metadata needs a check",
            Self::Partial => "some of its disks are missing",
            Self::Failed => "failed",
            Self::Other(text) => text,
        })
    }
}

impl LogicalVolume {
    pub fn path(&self) -> LvPath {
        LvPath { group: self.group.clone(), name: self.name.clone() }
    }

    /// Returns whether this is a thin volume in the given thin pool.
    pub fn is_in_pool(&self, pool: &LvName) -> bool {
        matches!(&self.kind, Kind::Thin { pool: of, .. } if of == pool)
    }

    /// Parses an `lvs` report. Volumes whose names are not a valid [`LvName`] belong to LVM or other software, and are left out.
    pub(crate) fn read_all(text: &str) -> Result<Vec<Self>, BadReport> {
        report::rows(text, "lv")?.iter().map(Self::read).filter_map(Result::transpose).collect()
    }

    fn read(row: &Row) -> Result<Option<Self>, BadReport> {
        let (Ok(group), Ok(name)) = (row.required("vg_name")?.parse(), row.required("lv_name")?.parse()) else {
            return Ok(None);
        };
        let attr = row.required("lv_attr")?.as_bytes();
        let attr = |index: usize| attr.get(index).copied().unwrap_or(b'-');
        let layout = row.words("lv_layout")?;
        let is = |word: &str| layout.iter().any(|listed| listed == word);
        let kind = if is("thin") && is("pool") {
            Kind::ThinPool {
                data_used: row.percent("data_percent")?,
                metadata_used: row.percent("metadata_percent")?,
                metadata_size: row.bytes("lv_metadata_size")?,
                chunk: row.bytes("chunk_size")?,
                when_full: match row.text("lv_when_full") {
                    Some("error") => WhenFull::Error,
                    _ => WhenFull::Queue,
                },
                zeroes: attr(7) == b'z',
            }
        } else if is("thin") {
            let pool = row.required("pool_lv")?.parse();
            match (pool, row.number("thin_id")?) {
                (Ok(pool), Some(thin_id)) => Kind::Thin {
                    pool,
                    origin: row.text("origin").and_then(|name| name.parse().ok()),
                    thin_id,
                    data_used: row.percent("data_percent")?,
                },
                _ => Kind::Other,
            }
        } else {
            Kind::Other
        };
        let number = |column| Ok(row.number(column)?.and_then(|number| u32::try_from(number).ok()));
        Ok(Some(Self {
            group,
            name,
            uuid: row.required("lv_uuid")?.to_string(),
            kind,
            size: row.bytes("lv_size")?,
            tags: row.tags("lv_tags")?,
            active: row.is_set("lv_active_locally"),
            open: row.is_set("lv_device_open"),
            // The permission is read from `lv_attr`, because LVM's permission column says "unknown" for an inactive volume.
            read_only: matches!(attr(1), b'r' | b'R'),
            skips_activation: row.is_set("lv_skip_activation"),
            health: health(row, attr(8)),
            device_number: number("lv_kernel_major")?.zip(number("lv_kernel_minor")?),
        }))
    }
}

fn health(row: &Row, attr: u8) -> Health {
    match row.text("lv_health_status") {
        Some("failed") => Health::Failed,
        // If LVM says both that a thin pool's metadata needs a check and that it is read-only, report the check. Such metadata is always
        // read-only, and extending it would not help.
        _ if row.is_set("lv_check_needed") => Health::NeedsCheck,
        Some("out_of_data") => Health::OutOfData,
        Some("metadata_read_only") => Health::MetadataReadOnly,
        Some("needs_check") => Health::NeedsCheck,
        Some("partial") => Health::Partial,
        Some(other) => Health::Other(other.to_string()),
        // Some LVM versions report a volume's health, such as a failure or a full thin pool, only in `lv_attr` (lvs(8)).
        None => match attr {
            b'F' => Health::Failed,
            b'D' => Health::OutOfData,
            b'M' => Health::MetadataReadOnly,
            b'p' => Health::Partial,
            _ => Health::Fine,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Known {
        whole: &'static str,
        full: &'static str,
        missing: &'static str,
    }
    const KNOWN: [Known; 2] = [
        Known {
            whole: include_str!("../tests/reports/2.03.16/lvs.json"),
            full: include_str!("../tests/reports/2.03.16/lvs-full.json"),
            missing: include_str!("../tests/reports/2.03.16/lvs-missing.json"),
        },
        Known {
            whole: include_str!("../tests/reports/2.03.31/lvs.json"),
            full: include_str!("../tests/reports/2.03.31/lvs-full.json"),
            missing: include_str!("../tests/reports/2.03.31/lvs-missing.json"),
        },
    ];

    fn named<'a>(volumes: &'a [LogicalVolume], name: &str) -> &'a LogicalVolume {
        volumes.iter().find(|volume| volume.name.as_str() == name).unwrap()
    }

    #[test]
    fn volumes_are_read_from_the_reports_of_several_versions() {
        for known in KNOWN {
            let volumes = LogicalVolume::read_all(known.whole).unwrap();
            let names: Vec<_> = volumes.iter().map(|volume| volume.name.as_str()).collect();
            assert_eq!(names, ["plain", "fork-1", "pool", "snap-1", "vol-1", "vol-2"], "hidden parts are left out");
            assert_eq!(named(&volumes, "plain").kind, Kind::Other);
            let pool = named(&volumes, "pool");
            let Kind::ThinPool { data_used, metadata_size, chunk, when_full, .. } = &pool.kind else {
                panic!("{pool:?}")
            };
            assert!(data_used.is_some_and(|used| (1200..1400).contains(&used.hundredths())), "{data_used:?}");
            assert_eq!((*metadata_size, *chunk, *when_full), (Bytes(4 << 20), Bytes(65_536), WhenFull::Error));
            let vol = named(&volumes, "vol-1");
            assert!(vol.active && vol.open && !vol.read_only && vol.is_in_pool(&pool.name));
            assert_eq!(vol.tags.len(), 2);
            assert_eq!((vol.size, vol.device_number), (Bytes(2 << 30), Some((253, 4))));
            let snapshot = named(&volumes, "snap-1");
            assert!(snapshot.read_only && snapshot.skips_activation && !snapshot.active && !snapshot.open);
            assert!(
                matches!(&snapshot.kind, Kind::Thin { origin: Some(origin), thin_id: 3, .. } if *origin == vol.name)
            );
            let inactive = named(&volumes, "vol-2");
            assert!(!inactive.active && !inactive.open && inactive.device_number.is_none());
            assert!(matches!(inactive.kind, Kind::Thin { data_used: None, .. }));
            assert!(volumes.iter().all(|volume| volume.health == Health::Fine));
        }
    }

    #[test]
    fn metadata_that_needs_a_check_is_not_only_read_only() {
        let says = |word: &str| format!("\"lv_health_status\":\"{word}\"");
        for known in KNOWN {
            let read_only = known.full.replace(&says("out_of_data"), &says("metadata_read_only"));
            let to_check = says("metadata_read_only") + ", \"lv_check_needed\":\"check needed\"";
            let checked = read_only.replace(&says("metadata_read_only"), &to_check);
            for (text, health) in [(read_only, Health::MetadataReadOnly), (checked, Health::NeedsCheck)] {
                let volumes = LogicalVolume::read_all(&text).unwrap();
                assert_eq!(named(&volumes, "pool").health, health);
            }
        }
    }

    #[test]
    fn a_pool_says_whether_it_zeroes_new_chunks() {
        for known in KNOWN {
            for (attr, expected) in [("twi-aotz--", true), ("twi-aot---", false)] {
                let volumes = LogicalVolume::read_all(&known.whole.replace("twi-aotz--", attr)).unwrap();
                let pool = named(&volumes, "pool");
                assert!(matches!(pool.kind, Kind::ThinPool { zeroes, .. } if zeroes == expected), "{pool:?}");
            }
        }
    }

    #[test]
    fn a_full_pool_says_so() {
        for known in KNOWN {
            let volumes = LogicalVolume::read_all(known.full).unwrap();
            let pool = named(&volumes, "pool");
            assert_eq!(pool.health, Health::OutOfData);
            assert!(matches!(&pool.kind, Kind::ThinPool { data_used: Some(used), .. } if *used == Percent::whole(100)));
        }
    }

    #[test]
    fn volumes_on_a_missing_disk_are_partial() {
        for known in KNOWN {
            let volumes = LogicalVolume::read_all(known.missing).unwrap();
            assert_eq!(named(&volumes, "vol-1").health, Health::Partial);
            assert_eq!(named(&volumes, "plain").health, Health::Fine);
        }
    }
}
