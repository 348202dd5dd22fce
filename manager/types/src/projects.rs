//! A project's quotas, and the arithmetic that holds its clusters' specs against them. Quotas only refuse growth.

use crate::position::Bytes;
use crate::spec::ClusterSpec;
use crate::spec_values::{from_text, size};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// Limits the projects' part of the record to a few megabytes.
pub const PROJECTS_MAX: usize = 1000;
/// No deployment comes near this size, and sums below it cannot overflow.
const QUOTA_SIZE_MAX: Bytes = Bytes(1 << 60);

/// The limits of one project. An absent limit allows any amount.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Quotas {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clusters: Option<u16>,
    /// Limits the sum of `members` × `memory`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<QuotaSize>,
    /// Limits the sum of `members` × (`volume_limit` + `wal_volume_size`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<QuotaSize>,
    /// No cluster may begin to run as a plain process. It needs the format version [`crate::record::OPERATOR`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
}

/// One change of the projects. It needs the format version [`crate::record::CONSOLE`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum ProjectChange {
    Create {
        name: String,
        quotas: Quotas,
    },
    /// Replaces all quotas. They may be lower than the project's usage.
    SetQuotas {
        name: String,
        quotas: Quotas,
    },
    /// Deletes a project without clusters, and revokes its tokens.
    Delete {
        name: String,
    },
}

/// The amounts that clusters count against quotas. A spec without `memory` or `volume_limit` counts nothing for that key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    pub clusters: u32,
    pub memory: Bytes,
    pub storage: Bytes,
}

impl Usage {
    pub fn of(spec: &ClusterSpec) -> Self {
        // Autoscaling counts with its upper bounds, as `volume_limit` does. Growth then never takes a project over its quotas.
        let members = spec.members.saturating_add(spec.warm).saturating_add(spec.autoscale.readers_max());
        let all_members = |each: u64| Bytes(each.saturating_mul(members.into()));
        let [data, wal] = [spec.volume_limit, spec.wal_volume_size].map(|size| size.map_or(0, |size| size.0.0));
        let memory =
            spec.autoscale.memory.map(|bounds| bounds.max).or(spec.memory_max()).map_or(0, |memory| memory.0.0);
        Self { clusters: 1, memory: all_members(memory), storage: all_members(data.saturating_add(wal)) }
    }

    pub fn plus(self, other: Self) -> Self {
        Self {
            clusters: self.clusters.saturating_add(other.clusters),
            memory: Bytes(self.memory.0.saturating_add(other.memory.0)),
            storage: Bytes(self.storage.0.saturating_add(other.storage.0)),
        }
    }
}

impl Quotas {
    pub fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    /// The keys that these quotas count, and that the spec does not set.
    pub fn missing_keys(&self, spec: &ClusterSpec) -> Vec<&'static str> {
        let memory = (self.memory.is_some() && spec.memory.is_none()).then_some("memory");
        let storage = (self.storage.is_some() && spec.volume_limit.is_none()).then_some("volume_limit");
        memory.into_iter().chain(storage).collect()
    }

    pub fn lacks_isolation(&self, spec: &ClusterSpec) -> bool {
        self.isolated && !spec.is_isolated()
    }

    /// Refuses a plain process, unless the cluster was one in this project already. `before` is `None` for a new cluster.
    pub fn check_isolation(&self, before: Option<&ClusterSpec>, after: &ClusterSpec) -> Result<(), String> {
        let is_older = before.is_some_and(|before| before.project == after.project && !before.is_isolated());
        if is_older || !self.lacks_isolation(after) {
            return Ok(());
        }
        Err(format!(
            "project {} allows only isolated clusters, and {} would run as a plain process; give it the runtime \
             container or vm, as with `--runtime container`. A fork takes the runtime from its source",
            after.project_name(),
            after.name
        ))
    }

    /// Describes the first amount that grows from `before` to `after`, and ends above its quota.
    pub fn exceeded(&self, before: Usage, after: Usage) -> Option<String> {
        let clusters = self.clusters.filter(|quota| after.clusters > before.clusters.max((*quota).into()));
        let clusters = clusters.map(|quota| format!("{} clusters, and its quota is {quota}", after.clusters));
        let size = |what: &str, quota: Option<QuotaSize>, before: Bytes, after: Bytes| {
            let quota = quota.filter(|quota| after > before.max(quota.0))?;
            Some(format!("{} of {what}, and its quota is {quota}", QuotaSize(after)))
        };
        clusters
            .or_else(|| size("memory", self.memory, before.memory, after.memory))
            .or_else(|| size("storage", self.storage, before.storage, after.storage))
    }
}

/// Events hold this text, so it must be the same in every version.
impl fmt::Display for Quotas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let set = [
            self.clusters.map(|quota| format!("clusters = {quota}")),
            self.memory.map(|quota| format!("memory = {quota}")),
            self.storage.map(|quota| format!("storage = {quota}")),
            self.isolated.then(|| "isolated = true".to_string()),
        ];
        let set: Vec<String> = set.into_iter().flatten().collect();
        if set.is_empty() { f.write_str("none") } else { f.write_str(&set.join(", ")) }
    }
}

/// A quota of memory or storage, such as `64GB`, in whole MB.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct QuotaSize(pub Bytes);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text:?} is not a size for a quota; expected one in MB, GB or TB such as 64GB, up to 1048576TB")]
pub struct BadQuotaSize {
    text: String,
}

impl FromStr for QuotaSize {
    type Err = BadQuotaSize;
    fn from_str(text: &str) -> Result<Self, BadQuotaSize> {
        let size = size::parse(text).filter(|size| *size <= QUOTA_SIZE_MAX);
        size.map(Self).ok_or_else(|| BadQuotaSize { text: text.chars().take(80).collect() })
    }
}
impl fmt::Display for QuotaSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == Bytes(0) { f.write_str("0MB") } else { size::write(self.0, f) }
    }
}
impl Serialize for QuotaSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for QuotaSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = from_text::read(deserializer, "a size with its unit in quotes, such as \"64GB\"")?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn every_member_counts_with_its_memory_and_both_volumes() {
        let spec = json!({ "name": "app", "memory": "2GB", "volume_limit": "10GB", "wal_volume_size": "4GB" });
        let usage = Usage::of(&from_value(spec).unwrap());
        assert_eq!(usage, Usage { clusters: 1, memory: Bytes(6 << 30), storage: Bytes(42 << 30) });
    }

    #[test]
    fn only_an_amount_that_grows_can_exceed_its_quota() {
        let quotas: Quotas = from_value(json!({ "clusters": 1, "memory": "4GB" })).unwrap();
        let usage = |clusters, gb: u64| Usage { clusters, memory: Bytes(gb << 30), storage: Bytes(u64::MAX) };
        assert_eq!(quotas.exceeded(usage(0, 0), usage(1, 4)), None);
        assert_eq!(quotas.exceeded(usage(3, 9), usage(3, 8)), None);
        assert_eq!(quotas.exceeded(usage(3, 4), usage(3, 5)).unwrap(), "5GB of memory, and its quota is 4GB");
        assert_eq!(quotas.exceeded(usage(1, 1), usage(2, 2)).unwrap(), "2 clusters, and its quota is 1");
    }

    #[test]
    fn a_size_survives_its_text_and_a_bad_one_is_refused() {
        for text in ["0MB", "1536MB", "64GB", "1048576TB"] {
            assert_eq!(text.parse::<QuotaSize>().unwrap().to_string(), text);
        }
        for text in ["", "64", "-1GB", "GB", "1048577TB", "99999999999999999TB", "6ä"] {
            assert!(text.parse::<QuotaSize>().is_err(), "{text}");
        }
        assert!(from_value::<Quotas>(json!({ "memory": 64 })).unwrap_err().to_string().contains("64GB"));
    }
}
