//! The user's own `archive_command`. It is a setting of the spec, but it belongs to one cluster's history, so no copy inherits it.

use super::ClusterSpec;
use crate::settings::Settings;

/// It needs the format version [`crate::record::OPERATOR`].
pub const COMMAND: &str = "archive_command";

/// The slot with which every member keeps the WAL that the command has not archived yet.
pub const SLOT: &str = "pgstead_archive";

pub fn is_command(name: &str) -> bool {
    name.eq_ignore_ascii_case(COMMAND)
}

/// A blank command counts as none. Postgres would keep all WAL for it.
pub fn command_in(settings: &Settings) -> Option<&str> {
    let (_, command) = settings.iter().find(|(name, _)| is_command(name))?;
    Some(command.as_str()).filter(|command| !command.trim().is_empty())
}

/// The settings for another cluster, which must not write into this one's archive.
pub fn without_command(settings: &Settings) -> Settings {
    let mut settings = settings.clone();
    settings.retain(|name, _| !is_command(name));
    settings
}

impl ClusterSpec {
    pub fn archive_command(&self) -> Option<&str> {
        command_in(&self.settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_turns_archiving_on_and_needs_the_newest_hosts() {
        let with = |command: &str| ClusterSpec {
            settings: [("Archive_Command".to_string(), command.to_string())].into(),
            ..ClusterSpec::named("app")
        };
        let spec = with("cp %p /archive/%f");
        spec.check().unwrap();
        assert_eq!(spec.effective_settings()["archive_mode"], "on");
        assert!(spec.formats_needed().iter().any(|needed| needed.form == crate::formats::OPERATOR));
        assert!(without_command(&spec.settings).is_empty());
        assert!(!with(" ").effective_settings().contains_key("archive_mode"));
    }
}
