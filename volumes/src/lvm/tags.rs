//! The names and LVM tags of pgstead's logical volumes. A node that has lost all its own files rebuilds its inventory from them.

use crate::lvm::FileSystemKind;
use crate::snapshot::{NewSnapshot, Snapshot};
use crate::volume::{NewVolume, Owner, Volume, VolumeTags};
use crate::volume_names::{Entry, Prefixes};
use pgstead_lvm::{LogicalVolume, LvName, Tag};
use pgstead_types::{Bytes, NodeId, SnapshotId, VolumeId, WallTime};
use std::collections::BTreeSet;
use std::path::Path;
use std::str::FromStr;

/// The tag that marks a logical volume as pgstead's.
const OURS: &str = "pgstead";
/// The format version of the tags. A volume with an unknown version is not touched. Volumes with separate WAL have version 2, because a
/// build that knows no WAL volumes would mount only the data.
const FORMAT: &str = "1";
const FORMAT_WITH_WAL: &str = "2";

/// The key of the tag in which a data volume names its separate WAL volume.
const WAL: &str = "wal";
/// The tag that marks a logical volume as a WAL volume.
const IS_WAL: &str = "pgstead.part=wal";

/// The tag that marks the ballast volume, which only reserves space.
const BALLAST: &str = "pgstead.ballast";

pub fn of_ballast() -> BTreeSet<Tag> {
    [OURS, BALLAST].map(|text| text.parse().expect("it is a tag that LVM takes")).into()
}
pub fn is_ballast(lv: &LogicalVolume) -> bool {
    lv.tags.iter().any(|tag| tag.as_str() == BALLAST)
}

/// The prefix of the volume group's tag that names the owning node.
pub const NODE: &str = "pgstead.node=";

pub fn of_node(id: NodeId) -> Tag {
    format!("{NODE}{id}").parse().expect("an id makes a tag that LVM takes")
}
pub fn nodes(of_group: &BTreeSet<Tag>) -> impl Iterator<Item = &str> {
    of_group.iter().filter_map(|tag| tag.as_str().strip_prefix(NODE))
}

/// The key of the tag with the number of a volume's current LUKS key. Only encrypted volumes have this tag.
const KEY: &str = "luks_key";

/// The file system and encryption of a logical volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Layout {
    pub file_system: FileSystemKind,
    /// The number of the volume's current LUKS key, or `None` if the volume is not encrypted.
    pub key: Option<u32>,
}

const NAMES: Prefixes = Prefixes { volume: "vol-", unfinished: "new-", trash: "trash-" };

/// Classifies a logical volume by its name. Unfinished volumes and trash count only if they have pgstead's tag.
/// A `vol-` name counts without the tag too, so that the volume is reported for an operator to inspect.
pub fn entry(volume: &LogicalVolume) -> Option<Entry> {
    let entry = NAMES.parse(volume.name.as_str())?;
    let is_ours = volume.tags.iter().any(|tag| tag.as_str() == OURS);
    (is_ours || matches!(entry, Entry::Volume(_))).then_some(entry)
}

fn name(text: String) -> LvName {
    text.parse().expect("a UUID with a prefix is a name that LVM takes")
}
pub fn volume_name(id: VolumeId) -> LvName {
    name(NAMES.volume(id))
}
pub fn unfinished_name(id: VolumeId) -> LvName {
    name(NAMES.unfinished(id))
}
pub fn trash_name(id: VolumeId, number: u32) -> LvName {
    name(NAMES.trash(id, number))
}

/// Returns an unused name for a new WAL volume. Trash with the same volume id may still have WAL volumes.
pub fn free_wal_name(all: &[LogicalVolume], id: VolumeId) -> LvName {
    let numbered = (2..).map(|number| name(format!("wal-{id}-{number}")));
    let mut names = std::iter::once(name(format!("wal-{id}"))).chain(numbered);
    let free = names.find(|name| !all.iter().any(|lv| lv.name == *name));
    free.expect("numbers do not run out before pools do")
}
/// Returns the name for the snapshot of a WAL volume.
pub fn snapshot_wal_name(id: SnapshotId) -> LvName {
    name(format!("wal-{id}"))
}

/// Returns the name of the separate WAL volume that the tags of a volume or snapshot refer to, if any.
pub fn wal_of(lv: &LogicalVolume) -> Result<Option<LvName>, Unreadable> {
    let says = |tag: &Tag| tag.as_str().strip_prefix("pgstead.").is_some_and(|rest| rest.starts_with("wal="));
    lv.tags.iter().any(says).then(|| parsed(lv, WAL)).transpose()
}
pub fn is_wal(lv: &LogicalVolume) -> bool {
    lv.tags.iter().any(|tag| tag.as_str() == IS_WAL)
}
/// Returns the id of the volume that this logical volume holds, or is a WAL volume or a snapshot of.
pub fn volume_of(lv: &LogicalVolume) -> Option<VolumeId> {
    parsed(lv, "volume").ok()
}

const SNAPSHOT: &str = "snap-";
/// The name prefix of a snapshot whose WAL volume is not yet snapshotted, or not yet checked against the data.
const UNFINISHED_SNAPSHOT: &str = "newsnap-";

pub fn snapshot_name(id: SnapshotId) -> LvName {
    name(format!("{SNAPSHOT}{id}"))
}
pub fn unfinished_snapshot_name(id: SnapshotId) -> LvName {
    name(format!("{UNFINISHED_SNAPSHOT}{id}"))
}
pub fn is_unfinished_snapshot(lv: &LogicalVolume) -> bool {
    lv.name.as_str().starts_with(UNFINISHED_SNAPSHOT) && lv.tags.iter().any(|tag| tag.as_str() == OURS)
}

/// Recognises a finished snapshot of pgstead's. Returns its id, and its origin's id if that tag is readable.
pub fn snapshot_entry(lv: &LogicalVolume) -> Option<(SnapshotId, Option<VolumeId>)> {
    let rest = lv.name.as_str().strip_prefix(SNAPSHOT)?;
    let id = rest.parse::<SnapshotId>().ok().filter(|id| id.to_string() == rest)?;
    lv.tags.iter().any(|tag| tag.as_str() == OURS).then(|| (id, parsed(lv, "volume").ok()))
}

/// Returns the tags for a new snapshot.
pub fn for_snapshot(
    new: &NewSnapshot,
    of: &Volume,
    created: WallTime,
    layout: Layout,
    wal: &WalLocation,
) -> BTreeSet<Tag> {
    let like = NewVolume { id: of.id, tags: of.tags, size: of.size, wal_size: None, owner: of.owner };
    let mut tags = for_volume(&like, created, layout, wal);
    let texts = [
        Some(format!("pgstead.snapshot={}", new.id)),
        Some(format!("pgstead.why={}", new.why)),
        new.expires.map(|at| format!("pgstead.expires_unix_ms={}", at.0)),
    ];
    tags.extend(
        texts.into_iter().flatten().map(|text| text.parse().expect("ids and numbers make tags that LVM takes")),
    );
    tags
}

/// Reads the tags of a snapshot, whose name the caller has parsed as `id`.
pub fn read_snapshot(lv: &LogicalVolume, id: SnapshotId) -> Result<Snapshot, Unreadable> {
    let of: VolumeId = parsed(lv, "volume")?;
    let named: SnapshotId = parsed(lv, "snapshot")?;
    if named != id {
        return Err(Unreadable(format!("its tags belong to snapshot {named}")));
    }
    let (volume, _) = read(lv, of, Path::new(""))?;
    let expires = match value(lv, "expires_unix_ms") {
        Err(_) if !lv.tags.iter().any(|tag| tag.as_str().starts_with("pgstead.expires")) => None,
        _ => Some(WallTime(parsed(lv, "expires_unix_ms")?)),
    };
    Ok(Snapshot {
        id,
        of,
        tags: volume.tags,
        why: parsed(lv, "why")?,
        created: volume.created,
        expires,
        size: volume.size.unwrap_or(lv.size),
    })
}

/// Reads a snapshot's origin, the owner of its files, and its file system and encryption.
pub fn read_snapshot_layout(lv: &LogicalVolume, id: SnapshotId) -> Result<(VolumeId, Owner, Layout), Unreadable> {
    let snapshot = read_snapshot(lv, id)?;
    read(lv, snapshot.of, Path::new("")).map(|(volume, layout)| (snapshot.of, volume.owner, layout))
}

/// Where a logical volume's WAL is stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WalLocation {
    /// The WAL is in the same file system as the data.
    WithData,
    /// The WAL is in the named logical volume.
    Separate(LvName),
    /// This logical volume is itself a WAL volume.
    IsWalVolume,
}

impl WalLocation {
    pub fn separate(name: Option<LvName>) -> Self {
        name.map_or(Self::WithData, Self::Separate)
    }
}

/// Returns the tags for a new volume.
pub fn for_volume(new: &NewVolume, created: WallTime, layout: Layout, wal: &WalLocation) -> BTreeSet<Tag> {
    let VolumeTags { deployment, cluster, member } = new.tags;
    let Owner { uid, gid } = new.owner;
    let (format, wal_tag) = match wal {
        WalLocation::WithData => (FORMAT, None),
        WalLocation::Separate(name) => (FORMAT_WITH_WAL, Some(format!("pgstead.{WAL}={name}"))),
        WalLocation::IsWalVolume => (FORMAT_WITH_WAL, Some(IS_WAL.to_string())),
    };
    let texts = [
        OURS.to_string(),
        format!("pgstead.format={format}"),
        format!("pgstead.volume={}", new.id),
        format!("pgstead.deployment={deployment}"),
        format!("pgstead.cluster={cluster}"),
        format!("pgstead.member={member}"),
        format!("pgstead.owner={uid}:{gid}"),
        format!("pgstead.created_unix_ms={}", created.0),
        format!("pgstead.fs={}", layout.file_system.as_str()),
    ];
    let tags = texts.into_iter().chain(wal_tag);
    let tags = tags.map(|text| text.parse().expect("ids, names and numbers make tags that LVM takes"));
    tags.chain(layout.key.map(key_tag)).collect()
}

pub fn key_tag(number: u32) -> Tag {
    format!("pgstead.{KEY}={number}").parse().expect("a number makes a tag that LVM takes")
}

/// Reads the tags that a key rotation needs: the id of the volume to lock, and the file system and encryption. Returns `None` unless the
/// logical volume is one of pgstead's complete volumes, removed volumes or snapshots.
pub fn read_encrypted(lv: &LogicalVolume) -> Result<Option<(VolumeId, Layout)>, Unreadable> {
    let id = match (entry(lv), snapshot_entry(lv)) {
        (Some(Entry::Unfinished(_)), _) | (None, None) => return Ok(None),
        (Some(Entry::Volume(id) | Entry::Trash(id)), _) => id,
        (None, Some((_, of))) => of.ok_or_else(|| Unreadable("tag pgstead.volume cannot be read".to_string()))?,
    };
    read(lv, id, Path::new("")).map(|(_, layout)| Some((id, layout)))
}

/// Why the tags of a logical volume do not describe the volume that its name promises.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unreadable(pub String);

/// Reads the tags of a volume, whose name the caller has parsed as `id`. `path` is the volume's directory when it is mounted.
pub fn read(lv: &LogicalVolume, id: VolumeId, path: &Path) -> Result<(Volume, Layout), Unreadable> {
    let format = value(lv, "format")?;
    if format != FORMAT && format != FORMAT_WITH_WAL {
        return Err(Unreadable(format!("its tags have format {format}, expected {FORMAT} or {FORMAT_WITH_WAL}")));
    }
    let of: VolumeId = parsed(lv, "volume")?;
    if of != id {
        return Err(Unreadable(format!("its tags are those of volume {of}")));
    }
    let owner = value(lv, "owner")?;
    let owner = owner
        .split_once(':')
        .and_then(|(uid, gid)| Some(Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()? }))
        .ok_or_else(|| Unreadable(format!("tag pgstead.owner is {owner:?}, expected uid:gid")))?;
    let encrypted = lv.tags.iter().any(|tag| tag.as_str().starts_with(&format!("pgstead.{KEY}")));
    let key = encrypted.then(|| parsed(lv, KEY)).transpose()?;
    let layout = Layout { file_system: parsed(lv, "fs")?, key };
    let volume = Volume {
        id,
        tags: VolumeTags {
            deployment: parsed(lv, "deployment")?,
            cluster: parsed(lv, "cluster")?,
            member: parsed(lv, "member")?,
        },
        size: Some(Bytes(lv.size.0.saturating_sub(layout.overhead().0))),
        owner,
        created: WallTime(parsed(lv, "created_unix_ms")?),
        path: path.to_path_buf(),
        // Leave the field for the WAL volume empty. The caller sets it, because finding that volume needs the list of all logical volumes.
        wal: None,
    };
    Ok((volume, layout))
}

fn value<'a>(lv: &'a LogicalVolume, key: &str) -> Result<&'a str, Unreadable> {
    let of = |tag: &'a Tag| tag.as_str().strip_prefix("pgstead.")?.strip_prefix(key)?.strip_prefix('=');
    let mut found = lv.tags.iter().filter_map(of);
    match (found.next(), found.next()) {
        (Some(value), None) => Ok(value),
        (None, _) => Err(Unreadable(format!("tag pgstead.{key} is missing"))),
        (Some(_), Some(_)) => Err(Unreadable(format!("tag pgstead.{key} is there more than once"))),
    }
}

fn parsed<T: FromStr>(lv: &LogicalVolume, key: &str) -> Result<T, Unreadable> {
    let text = value(lv, key)?;
    text.parse().map_err(|_| Unreadable(format!("tag pgstead.{key} is {text:?}, which cannot be read")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_lvm::{Health, Kind};
    use pgstead_types::{ClusterId, DeploymentId, MemberId};

    fn new() -> NewVolume {
        NewVolume {
            id: VolumeId::from_u128(7),
            tags: VolumeTags {
                deployment: DeploymentId::from_u128(1),
                cluster: ClusterId::from_u128(2),
                member: MemberId::from_u128(3),
            },
            size: Some(Bytes(1 << 30)),
            wal_size: None,
            owner: Owner { uid: 105, gid: 106 },
        }
    }

    fn lv(name: LvName, tags: BTreeSet<Tag>) -> LogicalVolume {
        LogicalVolume {
            group: "g".parse().unwrap(),
            name,
            uuid: "u".into(),
            kind: Kind::Other,
            size: Bytes(1 << 30),
            tags,
            active: true,
            open: false,
            read_only: false,
            skips_activation: false,
            health: Health::Fine,
            device_number: None,
        }
    }

    #[test]
    fn a_volume_is_read_back_from_its_tags() {
        let layout = Layout { file_system: FileSystemKind::Xfs, key: None };
        let tags = for_volume(&new(), WallTime(1_795_000_000_123), layout, &WalLocation::WithData);
        let lv = lv(volume_name(new().id), tags);
        assert_eq!(entry(&lv), Some(Entry::Volume(new().id)));
        let (volume, found) = read(&lv, new().id, Path::new("/m")).unwrap();
        assert_eq!(
            (volume.id, volume.tags, volume.owner, volume.size),
            (new().id, new().tags, new().owner, new().size)
        );
        assert_eq!((volume.created, found), (WallTime(1_795_000_000_123), layout));
    }

    #[test]
    fn an_encrypted_volume_names_its_key_and_is_smaller_than_its_device() {
        let layout = Layout { file_system: FileSystemKind::Ext4, key: Some(3) };
        let mut lv = lv(volume_name(new().id), for_volume(&new(), WallTime(1), layout, &WalLocation::WithData));
        lv.size = layout.with_overhead(Bytes(1 << 30));
        let (volume, found) = read(&lv, new().id, Path::new("/m")).unwrap();
        assert_eq!((volume.size, found), (new().size, layout));
        assert_eq!(read_encrypted(&lv), Ok(Some((new().id, layout))));
        lv.name = trash_name(new().id, 1);
        assert_eq!(read_encrypted(&lv), Ok(Some((new().id, layout))));
        lv.name = unfinished_name(new().id);
        assert_eq!(read_encrypted(&lv), Ok(None));
        lv.name = volume_name(new().id);
        lv.tags.remove(&key_tag(3));
        lv.tags.insert("pgstead.luks_key=x".parse().unwrap());
        assert!(read(&lv, new().id, Path::new("/m")).unwrap_err().0.contains("luks_key"));
        assert!(read_encrypted(&lv).is_err());
    }

    #[test]
    fn a_volume_names_its_wal_volume_which_is_not_listed_itself() {
        let layout = Layout { file_system: FileSystemKind::Ext4, key: None };
        let name = free_wal_name(&[], new().id);
        let data =
            lv(volume_name(new().id), for_volume(&new(), WallTime(1), layout, &WalLocation::Separate(name.clone())));
        let wal = lv(name.clone(), for_volume(&new(), WallTime(1), layout, &WalLocation::IsWalVolume));
        assert_eq!((wal_of(&data), is_wal(&data)), (Ok(Some(name.clone())), false));
        assert_eq!((wal_of(&wal), is_wal(&wal), volume_of(&wal)), (Ok(None), true, Some(new().id)));
        assert_eq!((entry(&wal), snapshot_entry(&wal), read_encrypted(&wal)), (None, None, Ok(None)));
        // A removed WAL volume that is still in the trash keeps its name, so a new WAL volume for the same volume id gets the suffix `-2`.
        assert_eq!(free_wal_name(&[wal], new().id).as_str(), format!("{name}-2"));
        let within = lv(volume_name(new().id), for_volume(&new(), WallTime(1), layout, &WalLocation::WithData));
        assert_eq!(wal_of(&within), Ok(None));
    }

    #[test]
    fn an_error_names_the_invalid_tag() {
        let layout = Layout { file_system: FileSystemKind::Ext4, key: None };
        let whole = for_volume(&new(), WallTime(1), layout, &WalLocation::WithData);
        let with = |without: &str, more: &str| {
            let mut tags: BTreeSet<Tag> =
                whole.iter().filter(|tag| !tag.as_str().starts_with(without)).cloned().collect();
            tags.extend(more.parse::<Tag>());
            read(&lv(volume_name(new().id), tags), new().id, Path::new("/m")).unwrap_err().0
        };
        assert!(with("pgstead.member", "").contains("pgstead.member is missing"));
        assert!(with("pgstead.member", "pgstead.member=x").contains("cannot be read"));
        assert!(with("none", "pgstead.owner=1:1").contains("more than once"));
        assert!(with("pgstead.format", "pgstead.format=3").contains("format 3"));
        assert!(with("pgstead.volume", &format!("pgstead.volume={}", VolumeId::from_u128(9))).contains("of volume"));
        assert!(with("pgstead.fs", "pgstead.fs=ntfs").contains("ntfs"));
    }

    #[test]
    fn a_name_says_what_it_stands_for_and_only_with_our_tag() {
        let id = VolumeId::from_u128(0xab);
        assert_eq!(NAMES.parse(unfinished_name(id).as_str()), Some(Entry::Unfinished(id)));
        assert_eq!(NAMES.parse(trash_name(id, 12).as_str()), Some(Entry::Trash(id)));
        assert_eq!(NAMES.parse("root"), None);
        assert_eq!(NAMES.parse(&format!("vol-{}", id.to_string().to_uppercase())), None, "a second spelling");
        assert_eq!(entry(&lv(unfinished_name(id), BTreeSet::new())), None);
        assert_eq!(entry(&lv(trash_name(id, 1), BTreeSet::new())), None);
        let bare = lv(volume_name(id), BTreeSet::new());
        assert_eq!(entry(&bare), Some(Entry::Volume(id)));
        assert!(read(&bare, id, Path::new("/m")).is_err(), "it is seen, and never used");
    }
}
