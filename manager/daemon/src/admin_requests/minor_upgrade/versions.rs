//! Chooses the version that a minor upgrade or its undo leads to. Pure.

use crate::host::kept_postgres::HostVersions;
use pgstead_types::record::minor_version::{MinorVersion, version_numbers};
use std::collections::BTreeMap;

/// The versions on the hosts of a cluster, by node name.
pub struct Hosts(pub BTreeMap<String, HostVersions>);

impl Hosts {
    /// The version that all hosts have installed.
    pub fn installed(&self) -> Result<String, String> {
        let first = self.0.values().next().and_then(|host| host.installed.clone());
        first.filter(|first| self.0.values().all(|host| host.installed.as_ref() == Some(first))).ok_or_else(|| {
            let each = self.0.iter().map(|(name, host)| {
                format!("{name} has {}", host.installed.as_deref().unwrap_or("a Postgres that does not run"))
            });
            format!("{}; install the same version on all hosts first", each.collect::<Vec<_>>().join(", "))
        })
    }

    /// The names of the hosts that cannot run `version`, if there are any.
    pub fn lacking(&self, version: &String) -> Option<String> {
        let lacks = |host: &HostVersions| !host.kept.contains(version) && host.installed.as_ref() != Some(version);
        let names: Vec<&str> = self.0.iter().filter(|(_, host)| lacks(host)).map(|(name, _)| name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// The version that the cluster ran before the installed one. A second undo goes no further back.
    pub fn previous(&self, minor: &MinorVersion, running: &[String]) -> Result<String, String> {
        let by_number = |version: &&String| version_numbers(version);
        let installed = self.0.values().filter_map(|host| host.installed.as_ref()).max_by_key(by_number);
        let is_older = |version: &&String| installed.is_none_or(|installed| by_number(version) < by_number(&installed));
        let still_running = running.iter().filter(is_older).min_by_key(by_number);
        let recorded = minor.upgraded.as_ref().filter(|(_, to)| Some(to) == installed).map(|(from, _)| from);
        let kept = self.0.values().flat_map(|host| &host.kept).filter(is_older).max_by_key(by_number);
        let remedy = "install the earlier packages, and run the command without --undo";
        let version = minor.pinned.as_ref().or(still_running).or(recorded).or(kept);
        let version = version.ok_or_else(|| format!("no host has a copy of an earlier minor version; {remedy}"))?;
        match self.lacking(version) {
            Some(names) => Err(format!("there is no copy of Postgres {version} on {names}; {remedy}")),
            None => Ok(version.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(each: &[(&str, &[&str])]) -> Hosts {
        let host = |(number, (installed, kept)): (usize, &(&str, &[&str]))| {
            let kept = kept.iter().map(ToString::to_string).collect();
            (format!("n{number}"), HostVersions { installed: Some(installed.to_string()), kept })
        };
        Hosts(each.iter().enumerate().map(host).collect())
    }

    #[test]
    fn an_undo_goes_to_the_version_that_the_cluster_ran() {
        let (hosts, mut minor) = (hosts(&[("15.11", &["15.8", "15.9", "15.10", "15.11"])]), MinorVersion::default());
        assert_eq!(hosts.previous(&minor, &["15.11".into()]).unwrap(), "15.10");
        minor.upgraded = Some(("15.8".into(), "15.11".into()));
        assert_eq!(hosts.previous(&minor, &["15.11".into()]).unwrap(), "15.8");
        assert_eq!(hosts.previous(&minor, &["15.11".into(), "15.9".into()]).unwrap(), "15.9");
    }

    #[test]
    fn an_undo_names_the_host_without_the_copy() {
        let refused = hosts(&[("15.11", &["15.10"]), ("15.11", &[])]).previous(&MinorVersion::default(), &[]);
        assert!(refused.unwrap_err().contains("15.10 on n1;"));
    }
}
