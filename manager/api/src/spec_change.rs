//! The body of a request that changes a cluster's spec.

use crate::runtime_consent::RuntimeConsent;
use crate::schema;
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::keys::*;
use pgstead_types::spec::members_of;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

macro_rules! apply {
    (plain, $asked:expr, $held:expr) => {
        if let Some(value) = &$asked {
            $held = value.clone().into();
        }
    };
    (special, $asked:expr, $held:expr) => {};
}

macro_rules! spec_change {
    ($(
        $(#[doc = $doc:tt])+ #[serde $serde:tt] $(#[schema $schema:tt])?
        $key:ident: $kind:ty $(= $default:expr)?, $may_change:ident $(since $format:ident)?
        $(=> $(#[doc = $change_doc:tt])+ $rule:ident $change:ty $(as $form:ty)?)?;
    )*) => {
        /// The fields to change. Omitted fields keep their values.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schema::ToSchema)]
        #[serde(deny_unknown_fields)]
        pub struct SpecChange {
            $($(
                $(#[doc = $change_doc])+
                #[serde(default, skip_serializing_if = "Option::is_none")]
                $(#[schema(value_type = Option<$form>)])?
                pub $key: Option<$change>,
            )?)*
            /// Postgres settings to change; `null` resets one to its default. Other settings are unchanged. The cluster's own
            /// Postgres checks the values before anything is recorded.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            pub settings: BTreeMap<String, Option<String>>,
            /// When to restart members, one at a time, for settings that need a restart: `now` or `in_window`. If absent, those
            /// settings wait for the next restart.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub restart: Option<RestartWhen>,
            /// Accepts an image with another C library or ICU. Indexes on text must be rebuilt afterwards.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub allow_collation_change: bool,
            /// Accepts that a change to `container` cuts subscriptions and foreign servers whose hosts are not in `egress`.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub allow_cut_connections: bool,
        }

        impl SpecChange {
            /// Adds the keys and settings of `other` that this change does not name.
            pub fn or(self, other: Self) -> Self {
                let mut settings = other.settings;
                settings.retain(|theirs, _| !self.settings.keys().any(|own| own.eq_ignore_ascii_case(theirs)));
                settings.extend(self.settings);
                Self { $($($key: Option::<$change>::or(self.$key, other.$key),)?)* settings, ..self }
            }

            fn apply_plain_keys_to(&self, spec: &mut ClusterSpec) {
                $($(apply!($rule, self.$key, spec.$key);)?)*
            }
        }
    };
}
pgstead_types::spec_keys!(spec_change);

impl SpecChange {
    /// Checks a new backup schedule. The stored schedule is always accepted again.
    pub fn check_schedule(&self, stored: &ClusterSpec) -> Result<(), String> {
        self.backups.iter().filter(|new| **new != stored.backups).try_for_each(BackupSchedule::check_new)
    }

    /// The number of members that the change asks for, directly or by `members_in`.
    pub fn members_asked(&self) -> Option<u8> {
        self.members.or_else(|| self.members_in.as_ref().and_then(members_of))
    }

    /// Applies only `runtime`, `image` and `egress`.
    fn apply_runtime_to(&self, spec: &mut ClusterSpec) {
        let (before, written) = (spec.environment(), spec.runtime);
        spec.egress = self.egress.clone().unwrap_or(std::mem::take(&mut spec.egress));
        match self.image.as_deref() {
            None => {}
            // The removal of an image must not end the isolation that the image implied.
            Some("none") => (spec.runtime, spec.image) = (Some(before.runtime), None),
            Some(name) => {
                spec.runtime = written.filter(|runtime| *runtime != Runtime::Process);
                spec.image = Some(name.to_string());
            }
        }
        // The default is not written, because older clients refuse a spec with the key.
        spec.runtime =
            self.runtime.or(spec.runtime).filter(|runtime| *runtime != Runtime::Process || spec.image.is_some());
        if spec.environment() == before {
            spec.runtime = written;
        }
    }

    pub fn consent(&self) -> RuntimeConsent {
        RuntimeConsent { collation_change: self.allow_collation_change, cut_connections: self.allow_cut_connections }
    }

    pub fn apply_to(&self, mut spec: ClusterSpec) -> ClusterSpec {
        self.apply_plain_keys_to(&mut spec);
        if let Some(project) = &self.project {
            spec.set_project(project);
        }
        spec.members = self.members_asked().unwrap_or(spec.members);
        // An asynchronous cluster waits for no standby, so its earlier `sync_replicas` is dropped.
        let before = spec.sync_replicas.filter(|_| spec.durability != Durability::Asynchronous);
        spec.sync_replicas = self.sync_replicas.or(before);
        spec.build_from = self.build_from.clone().or(spec.build_from).filter(|name| name != "none");
        spec.cpu = self.cpu.map_or(spec.cpu, |cpus| (cpus.0 > 0).then_some(cpus));
        spec.cpu_limit = self.cpu_limit.map_or(spec.cpu_limit, |cpus| (cpus.0 > 0).then_some(cpus));
        spec.weight = self.weight.map_or(spec.weight, |weight| (weight > 0).then_some(weight));
        self.apply_runtime_to(&mut spec);
        spec.memory = self.memory.map_or(spec.memory, |MemoryWanted(memory)| memory);
        if let Some(window) = &self.maintenance_window {
            spec.maintenance_window = Some(window.clone()).filter(|window| window != "none");
        }
        // A client may send a spec back as it has read it.
        for (name, value) in self.settings.iter().filter(|(_, value)| value.as_deref() != Some(crate::HIDDEN)) {
            // Postgres ignores the case of names.
            spec.settings.retain(|held, _| !held.eq_ignore_ascii_case(name));
            spec.settings.extend(value.clone().map(|value| (name.clone(), value)));
        }
        spec
    }
}
