//! Records images, the users of isolated clusters, and changes of a cluster's runtime or image.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::images::{IMAGES_MAX, Image, ImageChange};
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::pending_requests::{PreviousEnvironment, Restart, Unproven};
use crate::record::{ClusterRecord, RIGHTS, RUNTIMES, Record};
use crate::software::{Lacking, SoftwareSeen, SoftwareUsed};
use crate::spec::{ClusterSpec, Environment, Runtime, check_name};
use crate::time::WallTime;
use std::collections::BTreeSet;

impl Record {
    pub(super) fn change_images(&mut self, at: WallTime, change: &ImageChange) -> Result<(), Refusal> {
        match change {
            ImageChange::Add(image) => {
                self.check_new_image(&image.name)?;
                let message = format!("image {} is {}, with Postgres {}", image.name, image.digest, image.version);
                let mut image = Image::clone(image);
                // A node of an older build would not keep them.
                if !self.has_format(RIGHTS) {
                    image.installation.text_search_files.clear();
                }
                self.images.insert(image.name.clone(), image);
                self.note(at, EventKind::ImageAdded, message, None, None);
            }
            ImageChange::Remove { name } => {
                let digest = self.image(name)?.digest.clone();
                let users: Vec<&str> = self.users_of_image(name).map(|cluster| &*cluster.spec.name).take(10).collect();
                if !users.is_empty() {
                    return Err(conflict(format!(
                        "image {name} is used by {}; give each another image, or delete it permanently",
                        users.join(", ")
                    )));
                }
                self.images.remove(name);
                self.note(at, EventKind::ImageRemoved, format!("image {name} ({digest}) removed"), None, None);
            }
        }
        Ok(())
    }

    /// Refuses a name under which no image could be added now.
    pub fn check_new_image(&self, name: &str) -> Result<(), Refusal> {
        check_name("image name", name).map_err(|error| conflict(error.to_string()))?;
        if name == "none" {
            return Err(conflict("`--image none` means no image; choose another name"));
        }
        if self.images.contains_key(&name.to_string()) {
            return Err(Refusal::Exists { what: "image".into(), name: name.to_string() });
        }
        if self.images.len() >= IMAGES_MAX {
            return Err(conflict(format!("a deployment holds at most {IMAGES_MAX} images; remove one first")));
        }
        Ok(())
    }

    pub fn image(&self, name: &str) -> Result<&Image, Refusal> {
        self.images.get(&name.to_string()).ok_or_else(|| not_found("image", name))
    }

    /// The image that the spec names, if the record has it.
    pub fn image_of(&self, spec: &ClusterSpec) -> Option<&Image> {
        self.images.get(spec.image.as_ref()?)
    }

    /// The clusters that run from the image, may go back to it, or are on their way to it. Deleted clusters count until they are gone.
    pub fn users_of_image<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ClusterRecord> {
        self.clusters.values().filter(move |cluster| {
            let previous = cluster.previous_environment().and_then(|previous| previous.image.as_ref());
            let minor = cluster.planned.minor.running().and_then(|upgrade| upgrade.image.as_ref());
            let major = self.running_upgrade_of(cluster.id).and_then(|upgrade| upgrade.image.as_ref());
            [cluster.spec.image.as_ref(), previous, minor, major].into_iter().flatten().any(|used| used == name)
        })
    }

    /// The software that a member with this spec would lack on `host`. With an image, the host's packages do not matter.
    pub fn lacks(&self, spec: &ClusterSpec, host: &SoftwareSeen, major: u16, used: &SoftwareUsed) -> Vec<Lacking> {
        self.image_of(spec).map_or_else(|| host.lacks(major, used), |image| image.lacks(used))
    }

    /// Refuses a spec whose image is unknown, or has another major version than the cluster's data.
    pub fn check_image(&self, spec: &ClusterSpec, major: Option<u16>) -> Result<(), Refusal> {
        let Some(name) = &spec.image else { return Ok(()) };
        let image = self.image(name).map_err(|_| {
            conflict(format!(
                "there is no image {name}; `pgstead image list` shows the images, and `pgstead image add` adds one"
            ))
        })?;
        match major.filter(|major| *major != image.major) {
            None => Ok(()),
            Some(major) => Err(conflict(format!(
                "image {name} has Postgres {}, and the cluster needs {major}; only `pgstead cluster upgrade --image` changes \
                 the major version",
                image.major
            ))),
        }
    }

    /// Checks the runtime keys of a new or changed cluster, and gives it a user if it needs one. Call it after every other check.
    pub(super) fn admit_runtime(&mut self, cluster: &mut ClusterRecord) -> Result<(), Refusal> {
        if !cluster.spec.names_runtime_keys() {
            return Ok(());
        }
        self.check_format(RUNTIMES)?;
        self.check_image(&cluster.spec, Some(cluster.postgres_major))?;
        if cluster.spec.is_isolated() && cluster.user.is_none() {
            self.users_given += 1;
            cluster.user = Some(self.users_given);
        }
        Ok(())
    }
}

impl ClusterRecord {
    /// The runtime and image to which members go back if they do not start with the spec's.
    pub fn previous_environment(&self) -> Option<&Environment> {
        Some(&self.unproven.as_ref()?.environment.as_ref()?.environment)
    }

    /// Gives the spec another runtime or image. The earlier ones are kept until every member runs with the new ones.
    pub(super) fn change_environment(
        &mut self,
        operation: OperationId,
        (runtime, image): (Option<Runtime>, Option<String>),
        outcome: &mut Outcome,
    ) {
        let (environment, revision) = (self.spec.environment(), self.revision + 1);
        let previous =
            PreviousEnvironment { environment: environment.clone(), egress: self.spec.egress.clone(), operation };
        (self.spec.runtime, self.spec.image) = (runtime, image);
        if self.spec.environment() == environment {
            return;
        }
        outcome.event(EventKind::RuntimeChanged, format!("{} (was {environment})", self.spec.environment()));
        let (before, memory) = (self.spec.settings.clone(), self.spec.memory);
        let unproven = self.unproven.get_or_insert(Unproven {
            before,
            memory,
            tuning: self.spec.tuning,
            revision,
            environment: None,
        });
        unproven.revision = revision;
        unproven.environment.get_or_insert(previous).operation = operation;
    }

    /// Goes back to the previous runtime, image and settings, and restarts the members in `switched`, which run with the new ones.
    pub(super) fn revert_environment(
        &mut self,
        member: MemberId,
        why: &str,
        switched: &BTreeSet<MemberId>,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let previous = self.unproven.as_ref().and_then(|unproven| unproven.environment.clone());
        let previous = previous.ok_or_else(|| conflict("every member runs with the current runtime and image"))?;
        let (name, failed, back) = (self.member_name(member), self.spec.environment(), previous.environment);
        self.go_back(format!("{name} does not run with {failed}, so {back} is back: {why}"), outcome)?;
        self.spec.runtime = Some(back.runtime).filter(|runtime| *runtime != Runtime::implied_by(back.image.as_ref()));
        self.spec.image = back.image;
        // Between two containers the list stays, because an admin may have changed it since.
        if !self.spec.is_isolated() {
            self.spec.egress.clear();
        } else if failed.runtime == Runtime::Process {
            self.spec.egress = previous.egress;
        }
        let remaining: BTreeSet<MemberId> =
            switched.iter().copied().filter(|id| self.members.contains_key(id)).collect();
        // A rolling restart takes only standbys that stream, and the failed member may not.
        let current = Some(member).filter(|id| remaining.contains(id) && self.leadership.leader() != Some(*id));
        if let Some(held) = current.and_then(|id| self.members.get_mut(&id)) {
            held.restarts += 1;
        }
        if !remaining.is_empty() && self.switchover.is_none() {
            self.restart =
                Some(Restart { operation: previous.operation, remaining, current, leader_restarted_in: None });
        }
        Ok(())
    }
}
