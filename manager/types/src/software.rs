//! The extensions, libraries and locales that a host has and that a cluster uses.
//! Every member's host needs them installed, because replication copies only the databases.

use crate::ids::ClusterId;
use crate::position::{Bytes, Epoch};
use crate::spec::ClusterSpec;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use crate::settings::{library_key, library_names};
pub use crate::spec::locale::locale_key;

/// The most names of each kind in a report. If a host has more, its list is incomplete, and nothing counts as missing.
pub const NAMES_MAX: usize = 2000;

/// The settings that name libraries which Postgres loads at the start of the server or of a session.
pub const PRELOADING: [&str; 3] = ["shared_preload_libraries", "session_preload_libraries", "local_preload_libraries"];

/// The software on a host, and the software used by the clusters that it leads. A node reports it when it changes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SoftwareSeen {
    /// The Postgres installations, by major version.
    #[serde(default)]
    pub postgres: BTreeMap<u16, Installation>,
    /// The host's locales, normalised by [`locale_key`]. Empty if they could not be listed.
    #[serde(default)]
    pub locales: BTreeSet<String>,
    #[serde(default)]
    pub used: BTreeMap<ClusterId, SoftwareUsed>,
    /// The host's total memory, if the node reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
    /// `None` from a node of an earlier version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containers: Option<ContainersSeen>,
    /// One sentence for each Postgres installation that new clusters do not get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passed_over: Vec<String>,
}

/// A node's report on its ability to run containers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ContainersSeen {
    /// The host's CPU architecture as OCI names it.
    pub architecture: String,
    /// Why the node cannot run containers. `None` if it has started one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Whether the node can run microVMs. `None` if its `node.toml` does not ask for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vms: Option<Result<(), String>>,
    /// The digests of the images that are unpacked on its disk.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub images: BTreeSet<String>,
    /// The last failure to fetch each missing image, by digest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failures: BTreeMap<String, String>,
}

/// The extensions and libraries of one Postgres installation. An empty list means that it could not be read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Installation {
    /// Extensions, each with the version that `CREATE EXTENSION` takes.
    #[serde(default)]
    pub extensions: BTreeMap<String, String>,
    /// The library names, normalised by [`library_key`].
    #[serde(default)]
    pub libraries: BTreeSet<String>,
    /// The names of the files in `tsearch_data`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub text_search_files: BTreeSet<String>,
}

/// The extensions, libraries and locales that any database of a cluster uses.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SoftwareUsed {
    /// The epoch in which the leader's node last listed the extensions, libraries and locales that the cluster uses.
    #[serde(default)]
    pub epoch: Epoch,
    #[serde(default)]
    pub extensions: BTreeMap<String, String>,
    #[serde(default)]
    pub libraries: BTreeSet<String>,
    #[serde(default)]
    pub locales: BTreeSet<String>,
    /// The files in `tsearch_data` that the users' own text search dictionaries read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub text_search_files: BTreeSet<String>,
}

/// The most missing packages that a message names. The others are only counted.
const LACKING_NAMED_MAX: usize = 5;

/// Something that a cluster uses and a host does not have.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lacking {
    Extension { name: String, version: String, has: Option<String> },
    Library { name: String },
    Locale { name: String },
    TextSearchFile { name: String },
}

impl fmt::Display for Lacking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Extension { name, version, has: None } if version.is_empty() => write!(f, "extension {name}"),
            Self::Extension { name, version, has: None } => write!(f, "extension {name} {version}"),
            Self::Extension { name, version, has: Some(has) } => {
                write!(f, "extension {name} {version} (it has {has})")
            }
            Self::Library { name } => write!(f, "library {name}"),
            Self::Locale { name } => write!(f, "locale {name}"),
            Self::TextSearchFile { name } => write!(f, "text search file {name}"),
        }
    }
}

impl SoftwareUsed {
    /// The software that a new cluster needs according to its spec alone.
    pub fn of_new(spec: &ClusterSpec) -> Self {
        let named = PRELOADING.iter().filter_map(|name| spec.setting(name)).flat_map(library_names);
        let asked = spec.databases.values().flat_map(|database| &database.extensions);
        let locales = spec.databases.values().filter_map(|database| database.locale.as_deref());
        // Postgres does not start with a locale in these that its host lacks.
        let set = ["lc_monetary", "lc_numeric", "lc_time"].into_iter().filter_map(|name| spec.setting(name));
        let locales = locales.chain(set.filter(|locale| !locale.is_empty()));
        Self {
            epoch: Epoch::default(),
            // Require each extension with an empty version string, which matches any version that a host has installed.
            extensions: asked.map(|name| (name.clone(), String::new())).collect(),
            libraries: named.collect(),
            locales: locales.chain([spec.locale_choice().locale()]).map(locale_key).collect(),
            text_search_files: BTreeSet::new(),
        }
    }

    /// Adds the extensions, libraries and locales of `other` to those of `self`.
    pub fn and(mut self, other: &Self) -> Self {
        self.extensions.extend(other.extensions.iter().map(|(name, version)| (name.clone(), version.clone())));
        self.libraries.extend(other.libraries.iter().cloned());
        self.locales.extend(other.locales.iter().cloned());
        self.text_search_files.extend(other.text_search_files.iter().cloned());
        self
    }
}

impl SoftwareSeen {
    /// The software that a member of this major version would lack on this host. Incomplete lists are not compared.
    pub fn lacks(&self, major: u16, used: &SoftwareUsed) -> Vec<Lacking> {
        self.postgres.get(&major).unwrap_or(&Installation::default()).lacks(&self.locales, used)
    }
}

impl Installation {
    pub(crate) fn lacks(&self, locales: &BTreeSet<String>, used: &SoftwareUsed) -> Vec<Lacking> {
        let is_whole = |listed: usize| (1..NAMES_MAX).contains(&listed);
        let mut lacking = Vec::new();
        if is_whole(self.extensions.len()) {
            lacking.extend(used.extensions.iter().filter_map(|(name, version)| {
                let has = self.extensions.get(name);
                let serves = has.is_some_and(|has| !is_newer(version, has));
                (!serves).then(|| Lacking::Extension {
                    name: name.clone(),
                    version: version.clone(),
                    has: has.cloned(),
                })
            }));
        }
        if is_whole(self.libraries.len()) {
            let missing = used.libraries.difference(&self.libraries);
            lacking.extend(missing.map(|name| Lacking::Library { name: name.clone() }));
        }
        if is_whole(self.text_search_files.len()) {
            let missing = used.text_search_files.difference(&self.text_search_files);
            lacking.extend(missing.map(|name| Lacking::TextSearchFile { name: name.clone() }));
        }
        if is_whole(locales.len()) {
            let missing = used.locales.difference(locales).filter(|name| !is_built_in(name));
            lacking.extend(missing.map(|name| Lacking::Locale { name: name.clone() }));
        }
        lacking
    }
}

/// Lists the missing software for a message. `None` if nothing is missing.
pub fn named(lacking: &[Lacking]) -> Option<String> {
    let names: Vec<String> = lacking.iter().take(LACKING_NAMED_MAX).map(ToString::to_string).collect();
    let more = match lacking.len().saturating_sub(LACKING_NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!names.is_empty()).then(|| format!("{}{more}", names.join(", ")))
}

/// Compares numeric versions such as `3.10.2`. A non-numeric version is never newer or older.
fn is_newer(one: &str, than: &str) -> bool {
    let numbers = |version: &str| version.split('.').map(|part| part.parse::<u64>().ok()).collect::<Option<Vec<_>>>();
    numbers(one).zip(numbers(than)).is_some_and(|(one, than)| one > than)
}

fn is_built_in(locale: &str) -> bool {
    locale == "C" || locale == "POSIX"
}

/// Lets serde read and write an `Arc<SoftwareSeen>` as the plain value.
pub(crate) mod shared {
    use super::{Arc, Deserialize, Serialize};
    use serde::{Deserializer, Serializer};

    pub fn serialize<T: Serialize, S: Serializer>(seen: &Option<Arc<T>>, to: S) -> Result<S::Ok, S::Error> {
        seen.as_deref().serialize(to)
    }
    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Option<Arc<T>>, D::Error> {
        Ok(Option::<T>::deserialize(from)?.map(Arc::new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> SoftwareSeen {
        let installation = Installation {
            extensions: [("hstore".to_string(), "1.8".to_string()), ("postgis".into(), "3.10.0".into())].into(),
            libraries: ["hstore", "postgis-3"].map(String::from).into(),
            text_search_files: ["english.stop".to_string()].into(),
        };
        let locales = ["C.utf8", "de_DE.utf8"].map(String::from).into();
        SoftwareSeen { postgres: [(15, installation)].into(), locales, ..SoftwareSeen::default() }
    }
    fn lacks(used: &SoftwareUsed) -> Vec<String> {
        host().lacks(15, used).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_first_are_named_and_the_rest_counted() {
        let lacking: Vec<Lacking> = (1..8).map(|number| Lacking::Library { name: number.to_string() }).collect();
        assert_eq!(named(&[]), None);
        assert_eq!(named(&lacking[..2]).as_deref(), Some("library 1, library 2"));
        assert!(named(&lacking).is_some_and(|all| all.ends_with("library 5 and 2 more")));
    }

    #[test]
    fn a_host_lacks_software_that_is_used_and_not_installed() {
        let extension = |name: &str, version: &str| SoftwareUsed {
            extensions: [(name.to_string(), version.to_string())].into(),
            ..SoftwareUsed::default()
        };
        assert_eq!(lacks(&extension("hstore", "1.4")), Vec::<String>::new(), "older ones are served");
        assert_eq!(lacks(&extension("postgis", "3.9.1")), Vec::<String>::new(), "numbers, not text");
        assert_eq!(lacks(&extension("postgis", "3.11.0")), ["extension postgis 3.11.0 (it has 3.10.0)"]);
        assert_eq!(lacks(&extension("vector", "0.8.0")), ["extension vector 0.8.0"]);
        let used = SoftwareUsed {
            libraries: ["$libdir/hstore", "pgaudit.so"].map(library_key).into(),
            locales: ["de_DE.UTF-8", "fr_FR.UTF-8", "C"].map(locale_key).into(),
            ..SoftwareUsed::default()
        };
        assert_eq!(lacks(&used), ["library pgaudit", "locale fr_FR.utf8"]);
        let text_search_files = ["english.stop", "en_us.dict"].map(String::from).into();
        assert_eq!(lacks(&SoftwareUsed { text_search_files, ..Default::default() }), ["text search file en_us.dict"]);
        // If a host's list of installed software could not be read, no software counts as missing there.
        assert_eq!(SoftwareSeen::default().lacks(15, &used), []);
        assert_eq!(host().lacks(16, &used).len(), 1, "only the locale");
    }

    #[test]
    fn a_new_cluster_uses_what_its_settings_load() {
        let mut spec = ClusterSpec::named("app");
        spec.settings
            .insert("Shared_Preload_Libraries".into(), " pg_stat_statements, \"$libdir/auto_explain\",".into());
        let used = SoftwareUsed::of_new(&spec);
        assert_eq!(Vec::from_iter(&used.libraries), ["auto_explain", "pg_stat_statements"]);
        assert_eq!(lacks(&used), ["library auto_explain", "library pg_stat_statements"]);
        let more = used.and(&SoftwareUsed { locales: ["it_IT.utf8".to_string()].into(), ..SoftwareUsed::default() });
        assert_eq!((more.libraries.len(), more.locales.len()), (2, 2));
    }

    #[test]
    fn locales_of_one_meaning_have_one_name() {
        for (name, key) in [
            ("de_DE.UTF-8", "de_DE.utf8"),
            ("de_DE.utf8", "de_DE.utf8"),
            ("de_DE.ISO-8859-15@euro", "de_DE.iso885915@euro"),
            ("C.UTF-8", "C.utf8"),
            ("POSIX", "POSIX"),
        ] {
            assert_eq!(locale_key(name), key);
        }
    }
}
