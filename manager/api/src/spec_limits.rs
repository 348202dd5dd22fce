//! Limits on the size of a spec. They apply to requests only: the record must still load and change specs that it stored without them.

use crate::spec_change::SpecChange;
use pgstead_types::objects::Roles;
use pgstead_types::spec::{ClusterSpec, OBJECTS_MAX};

/// Postgres has about 400 settings. Checking 1000 takes a second, and the time grows with the square of their number.
const SETTINGS_MAX: usize = 1000;
/// The limit for a setting's name and value together. The longest real values are lists of libraries, schemas or ciphers.
const SETTING_BYTES_MAX: usize = 16 * 1024;

/// Refuses a new spec that is too large. Call it before any other check, because those are slow on such a spec.
pub fn check_spec_size(spec: &ClusterSpec) -> Result<(), String> {
    check_count(spec.settings.len(), 0)?;
    spec.settings.iter().try_for_each(|(name, value)| check_setting(name, value))?;
    if let Some((name, hidden)) = spec.settings.iter().find(|(_, value)| *value == crate::HIDDEN) {
        return Err(format!("the setting {name:?} is {hidden}, but the cluster has no value to keep; give the value"));
    }
    check_roles(&spec.roles, &Roles::new())
}

impl SpecChange {
    /// Refuses a change that makes the spec `held` too large. Values that the cluster already has may stay.
    pub fn check_size(&self, held: &ClusterSpec) -> Result<(), String> {
        let is_new = |name: &String| !held.settings.contains_key(name);
        let added = self.settings.iter().filter(|(name, value)| value.is_some() && is_new(name)).count();
        let removed = self.settings.iter().filter(|(name, value)| value.is_none() && !is_new(name)).count();
        check_count(held.settings.len() + added - removed, held.settings.len())?;
        for (name, value) in &self.settings {
            if let Some(value) = value.as_ref().filter(|value| held.settings.get(name) != Some(*value)) {
                check_setting(name, value)?;
            }
        }
        self.roles.as_ref().map_or(Ok(()), |roles| check_roles(roles, &held.roles))
    }
}

fn check_count(count: usize, before: usize) -> Result<(), String> {
    match count > SETTINGS_MAX.max(before) {
        true => Err(format!("{count} settings are too many; expected at most {SETTINGS_MAX}")),
        false => Ok(()),
    }
}

fn check_setting(name: &str, value: &str) -> Result<(), String> {
    let (size, name) = (name.len() + value.len(), name.chars().take(80).collect::<String>());
    match size > SETTING_BYTES_MAX {
        true => Err(format!("the setting {name} has {size} bytes; expected at most {SETTING_BYTES_MAX}")),
        false => Ok(()),
    }
}

fn check_roles(roles: &Roles, before: &Roles) -> Result<(), String> {
    let mut changed = roles.iter().filter(|(name, role)| before.get(*name) != Some(*role));
    changed.try_for_each(|(_, role)| check_member_of(role.member_of.len()))
}

pub(crate) fn check_member_of(count: usize) -> Result<(), String> {
    match count > OBJECTS_MAX {
        true => Err(format!("member_of has {count} roles; expected at most {OBJECTS_MAX}: grant the others with SQL")),
        false => Ok(()),
    }
}
