//! Validated names for LVM's command line. For example, a name that begins with a dash is refused, because LVM would read it as an option.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// The longest name of a volume group or logical volume. The device mapper joins both names, doubles their dashes, and allows 127 bytes.
const NAME_BYTES_MAX: usize = 60;
/// LVM's own limit for a tag.
const TAG_BYTES_MAX: usize = 1024;

/// Substrings that LVM reserves for the names of its hidden volumes. The list is from `lib/misc/lvm-string.c`, which is the same in 2.03.16
/// and 2.03.31. The list in lvm(8) is incomplete.
const RESERVED_PARTS: [&str; 17] = [
    "_cdata", "_cmeta", "_corig", "_cpool", "_cvol", "_wcorig", "_mimage", "_mlog", "_rimage", "_rmeta", "_tdata",
    "_tmeta", "_vdata", "_imeta", "_iorig", "_pmspare", "_vorigin",
];

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{name:?} cannot be {what}: {why}")]
pub struct BadName {
    what: &'static str,
    name: String,
    why: &'static str,
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $check:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub struct $name(String);

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl FromStr for $name {
            type Err = BadName;
            fn from_str(text: &str) -> Result<Self, BadName> {
                $check(text)?;
                Ok(Self(text.to_string()))
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name!(
    /// The name of a volume group.
    GroupName,
    check_group
);
name!(
    /// The name of a logical volume, without its volume group.
    LvName,
    check_volume
);
name!(
    /// A label that LVM stores with a logical volume or volume group, in its metadata on the disks.
    Tag,
    check_tag
);

/// A logical volume's full name, `group/volume`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LvPath {
    pub group: GroupName,
    pub name: LvName,
}

impl LvPath {
    /// Returns the path of the volume's device, which exists while the volume is active.
    pub fn device(&self) -> PathBuf {
        // The name under /dev/mapper exists even without udev. The links under /dev/<group> may not.
        let double = |name: &str| name.replace('-', "--");
        PathBuf::from(format!("/dev/mapper/{}-{}", double(self.group.as_str()), double(self.name.as_str())))
    }
}
impl fmt::Display for LvPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.group, self.name)
    }
}

fn check_group(text: &str) -> Result<(), BadName> {
    check_name("a volume group's name", text)
}

fn check_volume(text: &str) -> Result<(), BadName> {
    let bad = |why| BadName { what: "a logical volume's name", name: text.to_string(), why };
    check_name("a logical volume's name", text)?;
    if text.starts_with("snapshot") || text.starts_with("pvmove") {
        return Err(bad("LVM reserves names with this prefix"));
    }
    if RESERVED_PARTS.iter().any(|part| text.contains(part)) {
        return Err(bad("LVM reserves names that contain this string"));
    }
    Ok(())
}

fn check_name(what: &'static str, text: &str) -> Result<(), BadName> {
    let bad = |why| BadName { what, name: text.chars().take(200).collect(), why };
    if text.is_empty() || text.len() > NAME_BYTES_MAX {
        return Err(bad("expected 1 to 60 characters"));
    }
    if text == "." || text == ".." || text.starts_with('-') {
        return Err(bad("it must not begin with a dash, nor be `.` or `..`"));
    }
    if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+_.-".contains(&byte)) {
        return Err(bad("expected ASCII letters, digits and + _ . -"));
    }
    Ok(())
}

fn check_tag(text: &str) -> Result<(), BadName> {
    let bad = |why| BadName { what: "a tag", name: text.chars().take(200).collect(), why };
    if text.is_empty() || text.len() > TAG_BYTES_MAX {
        return Err(bad("expected 1 to 1024 characters"));
    }
    if text.starts_with('-') {
        return Err(bad("it must not begin with a dash"));
    }
    if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_+.-/=!:&#".contains(&byte)) {
        return Err(bad("expected ASCII letters, digits and _ + . - / = ! : & #"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_would_be_options_or_lvms_own_are_refused() {
        for bad in ["", "-y", "..", "a b", "vol_tdata", "lvol0_pmspare", "snapshot1", "ü", "a/b", &"x".repeat(61)] {
            assert!(bad.parse::<LvName>().is_err(), "{bad:?}");
        }
        for bad in ["fast_cpool", "fast_cvol", "data_wcorig", "data_iorig"] {
            assert!(bad.parse::<LvName>().is_err(), "{bad:?}");
        }
        for bad in ["", "-y", "a,b", "a b", "@x", "ü"] {
            assert!(bad.parse::<Tag>().is_err(), "{bad:?}");
        }
        assert!("pgs-0192.a_b+c".parse::<LvName>().is_ok());
        assert!("pgstead.created=2026-11-22T12:00:00.000Z".parse::<Tag>().is_ok());
    }

    #[test]
    fn a_device_is_found_by_the_mappers_name() {
        let path = LvPath { group: "pgs-nvme".parse().unwrap(), name: "vol-1".parse().unwrap() };
        assert_eq!(path.to_string(), "pgs-nvme/vol-1");
        assert_eq!(path.device(), PathBuf::from("/dev/mapper/pgs--nvme-vol--1"));
    }

    proptest::proptest! {
        #[test]
        fn no_name_that_passes_could_be_taken_for_an_option_or_for_two_words(text in "\\PC{0,70}") {
            for name in [text.parse::<GroupName>().map(|n| n.0), text.parse::<LvName>().map(|n| n.0), text.parse::<Tag>().map(|n| n.0)] {
                let Ok(name) = name else { continue };
                proptest::prop_assert!(!name.starts_with('-') && !name.contains([' ', ',', '@', '\n']));
            }
        }
    }
}
