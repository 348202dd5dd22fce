//! The images of a fake deployment. Nothing is pulled, and every image has the same contents.

use super::Fake;
use crate::backend::{Backend, Rejected};
use crate::images::{AddingView, ContainersByNode, ImageService, ImageSource};
use async_trait::async_trait;
use pgstead_types::images::{CollationLibraries, ContainersSeen, Image, ImageChange, ImageLayer};
use pgstead_types::record::{Command, RUNTIMES};
use pgstead_types::software::Installation;
use pgstead_types::{Bytes, WallTime};

fn digest() -> String {
    format!("sha256:{}", "5e".repeat(32))
}

#[async_trait]
impl ImageService for Fake {
    async fn add_image(&self, _: uuid::Uuid, name: &str, source: ImageSource) -> Result<AddingView, Rejected> {
        let added = |changed| AddingView { result: Some(digest()), progress: None, changed };
        if self.record().image(name).is_ok() {
            return Ok(added(false));
        }
        if !self.record().has_format(RUNTIMES) {
            self.apply(&Command::BeginRuntimes { at: WallTime(0) })?;
        }
        let extensions = [("plpgsql", "1.0"), ("postgis", "3.5.2")];
        let image = Image {
            name: name.to_string(),
            digest: digest(),
            source: match source {
                ImageSource::Registry { reference, .. } => reference,
                ImageSource::Archive(archive) => archive.source(),
            },
            added_at: WallTime::now(),
            added_on: self.node(),
            architecture: "amd64".into(),
            layers: vec![ImageLayer { diff_id: digest(), size: Bytes(600 << 20) }],
            bin_dir: "/usr/lib/postgresql/15/bin".into(),
            variables: Default::default(),
            major: 15,
            version: "15.14".into(),
            installation: Installation {
                extensions: extensions.map(|(name, version)| (name.to_string(), version.to_string())).into(),
                libraries: ["plpgsql".to_string(), "postgis-3".to_string()].into(),
                ..Installation::default()
            },
            locales: Default::default(),
            collation_libraries: CollationLibraries { libc: Some("glibc 2.36".into()), icu: Some("72".into()) },
        };
        self.apply(&Command::Image { at: WallTime::now(), change: ImageChange::Add(Box::new(image)) })?;
        Ok(added(true))
    }

    async fn upload_part(&self, _: &str, _: u64, offset: u64, data: Vec<u8>) -> Result<u64, Rejected> {
        Ok(offset + data.len() as u64)
    }

    async fn remove_image(&self, name: &str) -> Result<(), Rejected> {
        self.record().image(name)?;
        Ok(self.apply(&Command::Image { at: WallTime::now(), change: ImageChange::Remove { name: name.into() } })?)
    }

    /// The node `n3` cannot run containers.
    async fn containers(&self) -> Option<ContainersByNode> {
        let seen = |name: &str| ContainersSeen {
            architecture: "amd64".into(),
            refusal: (name == "n3").then(|| "its daemon does not run as root".to_string()),
            vms: None,
            images: [digest()].into(),
            failures: Default::default(),
        };
        Some(self.record().nodes.values().map(|node| (node.id, Some(seen(&node.name)))).collect())
    }
}
