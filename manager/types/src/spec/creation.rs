//! The choices that are fixed when a cluster is created: its major version, its locale, and the names of its database and owner.

use super::locale::LocaleChoice;
use super::names::{check_identifier, is_plain_identifier};
use super::objects::Kind;
use super::{ClusterSpec, SpecError};
use crate::majors;

impl ClusterSpec {
    pub fn locale_choice(&self) -> LocaleChoice<'_> {
        LocaleChoice { locale: self.locale.as_deref(), encoding: self.encoding.as_deref() }
    }

    /// Whether pgstead 0.2.0 would refuse the spec for its major version, locale, database or owner name, or an option of a role or
    /// database.
    pub fn has_newer_object_options(&self) -> bool {
        self.postgres.is_some()
            || !self.locale_choice().is_default()
            || !(is_plain_identifier(&self.database) && is_plain_identifier(&self.owner))
            || self.roles.values().any(|role| role.createdb.is_some())
            || self.databases.values().any(|database| !database.locale_choice().is_default())
    }

    pub(super) fn check_creation(&self) -> Result<(), SpecError> {
        check_identifier(Kind::Database, &self.database)?;
        check_identifier(Kind::Role, &self.owner)?;
        if let Some(major) = self.postgres.filter(|major| !majors::STORED.contains(major)) {
            let why =
                format!("{major} is not a supported major version; expected {} to {}", majors::OLDEST, majors::NEWEST);
            return Err(SpecError::OutOfBounds { key: "postgres", why });
        }
        self.locale_choice().check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clusters_own_names_follow_the_rule_for_all_databases_and_roles() {
        let spec = |database: &str, owner: &str| ClusterSpec {
            database: database.into(),
            owner: owner.into(),
            ..ClusterSpec::named("app")
        };
        for name in ["my-db", "pgadmin", "user", "MyUser"] {
            spec(name, name).check().unwrap();
            assert!(spec(name, "app").has_newer_object_options() && spec("app", name).has_newer_object_options());
        }
        assert!(!spec("app", "app").has_newer_object_options());
        for (database, owner) in [("template1", "app"), ("app", "postgres"), ("app", "pg_mine"), ("app", "pgstead_x")] {
            let refused = spec(database, owner).check().unwrap_err().to_string();
            assert!(refused.contains("Postgres'"), "{refused}");
        }
    }
}
