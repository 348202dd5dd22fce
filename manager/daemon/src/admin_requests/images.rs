//! Adds and removes images. The controller's node pulls or imports an image, and the other nodes fetch it once it is recorded.

use super::node_backend::NodeBackend;
use crate::images::Source;
use async_trait::async_trait;
use pgstead_api::audit::context::carried;
use pgstead_api::backend::Rejected;
use pgstead_api::images::{AddingView, ContainersByNode, ImageService, ImageSource};
use pgstead_core::Connection;
use pgstead_types::images::ImageChange;
use pgstead_types::record::{Command, RUNTIMES};
use pgstead_types::{Tick, WallTime};
use uuid::Uuid;

#[async_trait]
impl ImageService for NodeBackend {
    async fn add_image(&self, id: Uuid, name: &str, source: ImageSource) -> Result<AddingView, Rejected> {
        let source = Source::check(source).map_err(|why| Rejected::Invalid { why: format!("{why:#}") })?;
        self.check_takes_images().await?;
        let (backend, owned_name) = (self.clone(), name.to_string());
        let job = self.images.jobs.join_or_begin(id, name, source.describe(), |job| {
            carried(async move {
                let record = backend.consensus.record();
                let recorded = record.images.get(&owned_name);
                if recorded.is_none() {
                    record.check_new_image(&owned_name)?;
                }
                let propose = |image| backend.change_images(ImageChange::Add(Box::new(image)));
                let node = backend.consensus.node();
                backend.images.add(&job, (&owned_name, recorded), source, node, propose).await
            })
        })?;
        job.answer().await
    }

    async fn upload_part(&self, upload: &str, size_bytes: u64, offset: u64, data: Vec<u8>) -> Result<u64, Rejected> {
        self.check_takes_images().await?;
        let received = self.images.upload_part(upload, size_bytes, offset, data).await;
        received.map_err(|why| Rejected::Conflict { why: format!("the controller cannot store the archive: {why:#}") })
    }

    async fn remove_image(&self, name: &str) -> Result<(), Rejected> {
        let was_being_added = self.images.jobs.cancel(name).await;
        match self.consensus.record().image(name).map(drop) {
            Ok(()) => self.change_images(ImageChange::Remove { name: name.to_string() }).await,
            Err(_) if was_being_added => Ok(()),
            Err(unknown) => Err(unknown.into()),
        }
    }

    async fn containers(&self) -> Option<ContainersByNode> {
        self.await_first_reports().await;
        let (view, now) = (self.controller.view()?, Tick::now());
        let reachable = view.observed.nodes.iter().filter(|(_, seen)| {
            seen.connection == Connection::Open && now.since(seen.reported_at) < self.policy.suspicion
        });
        let containers = reachable.map(|(node, seen)| {
            (*node, seen.report.software.as_ref().and_then(|software| software.containers.clone()))
        });
        Some(containers.collect())
    }
}

impl NodeBackend {
    async fn check_takes_images(&self) -> Result<(), Rejected> {
        if !self.consensus.record().has_format(RUNTIMES) {
            self.await_first_reports().await;
            self.ensure_format(RUNTIMES, "an image").await?;
        }
        let Some(why) = self.runtimes.refusal().await else { return Ok(()) };
        let record = self.consensus.record();
        let name = record.nodes.get(&self.consensus.node()).map_or("this node", |node| &node.name);
        Err(Rejected::Conflict {
            why: format!("the controller checks a new image in a container, and {name} cannot run one: {why}"),
        })
    }

    async fn change_images(&self, change: ImageChange) -> Result<(), Rejected> {
        self.propose(Command::Image { at: WallTime::now(), change }).await.map(drop)
    }
}
