//! Records the passwords of a cluster's roles. A changed password is pending until the leader has set it in Postgres.
//! If Postgres has a different password and no change is pending, a user has changed it by SQL, and pgstead leaves it.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;
use crate::secret::Secret;
use crate::spec::CONSUMER_ROLE;
use crate::spec::objects::{Kind, check_object};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most roles per cluster whose passwords are recorded.
const KNOWN_MAX: usize = 1000;

/// The recorded password of one role.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PasswordHeld {
    pub password: Secret,
    /// The leader must still set this password in Postgres. If false, the role has it already, or a user has changed it by SQL.
    pub waits: bool,
}

impl ClusterRecord {
    /// The recorded password of a role, if any.
    pub fn password(&self, role: &str) -> Option<&Secret> {
        match role {
            CONSUMER_ROLE => self.secrets.consumer_password.as_ref(),
            role if role == self.spec.owner => Some(&self.secrets.owner_password),
            role => self.secrets.roles.known.get(role),
        }
    }

    /// The passwords that the leader maintains in Postgres. The password of `pgstead_consumer` is handled separately.
    pub fn passwords(&self) -> BTreeMap<String, PasswordHeld> {
        let owner = std::iter::once((&self.spec.owner, &self.secrets.owner_password));
        let all = self.secrets.roles.known.iter().chain(owner).filter(|(_, password)| !password.expose().is_empty());
        let held = |role: &String, password: &Secret| PasswordHeld {
            password: password.clone(),
            waits: self.secrets.roles.waiting.contains(role),
        };
        all.map(|(role, password)| (role.clone(), held(role, password))).collect()
    }

    /// Records a role's password, or forgets it if `password` is `None`. With `has_it`, the role has that password in Postgres already.
    pub(crate) fn change_password(
        &mut self,
        role: &str,
        password: Option<&Secret>,
        has_it: bool,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        if role == CONSUMER_ROLE {
            if self.secrets.consumer_password.is_none() || password.is_none() {
                return Err(conflict(
                    "there is no role for consumers; `logical_replication` in the spec creates or removes that role",
                ));
            }
            self.secrets.consumer_password = password.cloned();
        } else {
            check_object(Kind::Role, role).map_err(|error| conflict(error.to_string()))?;
            match password {
                Some(password) => self.set_password(role, password, has_it)?,
                None if role == self.spec.owner => return Err(conflict("the owner always has a password")),
                None => {
                    self.secrets.roles.waiting.remove(role);
                    if self.secrets.roles.known.remove(role).is_none() {
                        return Err(conflict(format!("no password of role {role} is recorded")));
                    }
                    return Ok(());
                }
            }
        }
        outcome.event(EventKind::PasswordChanged, format!("role {role} of {} has a new password", self.spec.name));
        Ok(())
    }

    pub(super) fn set_password(&mut self, role: &str, password: &Secret, has_it: bool) -> Result<(), Refusal> {
        let roles = &mut self.secrets.roles;
        if role == self.spec.owner {
            self.secrets.owner_password = password.clone();
        } else if roles.known.len() >= KNOWN_MAX && !roles.known.contains_key(role) {
            return Err(conflict(format!("passwords of {KNOWN_MAX} roles are recorded already; drop some roles")));
        } else {
            roles.known.insert(role.to_string(), password.clone());
        }
        match has_it {
            true => roles.waiting.remove(role),
            false => roles.waiting.insert(role.to_string()),
        };
        Ok(())
    }

    /// Records that the leader has set all pending passwords in Postgres.
    pub(crate) fn settle_passwords(&mut self) -> Result<(), Refusal> {
        match self.secrets.roles.waiting.is_empty() {
            true => Err(conflict("no password change is waiting for the leader")),
            false => {
                self.secrets.roles.waiting.clear();
                Ok(())
            }
        }
    }

    /// Copies the passwords of the cluster that this one replaces in a rollback, so that clients can keep their credentials.
    pub(crate) fn take_passwords_of(&mut self, other: &Self) -> Result<(), Refusal> {
        for (role, held) in other.passwords() {
            if self.password(&role) != Some(&held.password) {
                self.set_password(&role, &held.password, false)?;
            }
        }
        if self.secrets.consumer_password.is_some() && other.secrets.consumer_password.is_some() {
            self.secrets.consumer_password.clone_from(&other.secrets.consumer_password);
        }
        Ok(())
    }
}
