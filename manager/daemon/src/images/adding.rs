//! Adds an image on this node: pulls or imports it, unpacks it, inspects it, and has it recorded.

use super::disk::check_room;
use super::fetching::is_complete;
use super::handle::{CancelOnDrop, Images};
use super::inspection::inspect;
use super::jobs::{Ended, Job};
use crate::tasks;
use anyhow::{Context, anyhow, bail, ensure};
use pgstead_api::Rejected;
use pgstead_api::images::{ImageSource, UploadedArchive};
use pgstead_images::{Contents, Login, PullError, Reference, import_archive, pull};
use pgstead_types::NodeId;
use pgstead_types::images::Image;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;

/// After a failure that another command may repair, the complete layers stay this long.
const LAYERS_SPARED: Duration = Duration::from_secs(600);
/// A fast disk takes less than the reserve in this time.
const ROOM_CHECK_EVERY: Duration = Duration::from_millis(200);

/// The checked source of an image. The login lives only as long as the job.
pub enum Source {
    Registry { reference: Reference, login: Option<Login>, ca_pem: String },
    Archive(UploadedArchive),
}

impl Source {
    pub fn check(asked: ImageSource) -> anyhow::Result<Self> {
        let (reference, login, ca_pem) = match asked {
            ImageSource::Archive(archive) => return Ok(Self::Archive(archive)),
            ImageSource::Registry { reference, login, ca_pem } => (reference.parse()?, login, ca_pem),
        };
        let mut roots = RootCertStore::empty();
        if let Some(pem) = &ca_pem {
            let (added, _) = roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
            ensure!(added > 0, "the registry's CA is not a certificate; expected PEM with `BEGIN CERTIFICATE`");
        }
        let login = login.map(|(user, password)| Login { user, password: password.expose().to_string() });
        Ok(Self::Registry { reference, login, ca_pem: ca_pem.unwrap_or_default() })
    }

    pub fn describe(&self) -> String {
        match self {
            Self::Registry { reference, .. } => reference.to_string(),
            Self::Archive(archive) => archive.source(),
        }
    }

    /// Whether the source names this digest, so that no registry has to be asked.
    fn is_pinned_to(&self, digest: &str) -> bool {
        matches!(self, Self::Registry { reference, .. } if reference.digest().is_some_and(|own| own.to_string() == digest))
    }
}

/// Trusts the host's CAs, and the certificates of `--ca-file`. A registry may present one of the latter as its own.
async fn registry_tls(ca_pem: &str) -> anyhow::Result<rustls::ClientConfig> {
    let of_host = tasks::spawn_blocking(rustls_native_certs::load_native_certs).await?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(of_host.certs);
    ensure!(
        !roots.is_empty() || !ca_pem.is_empty(),
        "the controller's host has no CA certificates; install the package ca-certificates"
    );
    crate::network::tls::install_provider();
    Ok(pgstead_backups::trust_also(roots, ca_pem)?)
}

impl Images {
    /// Does the work of `job`. `recorded` is the image that has the name already, and `record` proposes a new image.
    pub async fn add<F: Future<Output = Result<(), Rejected>>>(
        &self,
        job: &Job,
        (name, recorded): (&str, Option<&Image>),
        source: Source,
        node: NodeId,
        record: impl FnOnce(Image) -> F,
    ) -> Result<Ended, Rejected> {
        let unrecorded = self.unrecorded.read().await;
        let upload =
            if let Source::Archive(archive) = &source { Some(self.uploads.path(&archive.upload)) } else { None };
        let prepared = tokio::select! {
            prepared = self.prepare(job, (name, recorded), source, node) => prepared,
            full = self.await_full_disk() => Err(full),
            () = job.cancelled() => Err(anyhow!("`pgstead image remove` has cancelled the work")),
        };
        let outcome = match prepared {
            Ok(Some(image)) => {
                let digest = image.digest.clone();
                // A proposal whose outcome is unknown may still be applied.
                let recorded = record(image).await.inspect_err(|_| self.spare_for(Some(LAYERS_SPARED)));
                recorded.map(|()| Ended { digest, changed: true })
            }
            Ok(None) => {
                Ok(Ended { digest: recorded.map(|image| image.digest.clone()).unwrap_or_default(), changed: false })
            }
            Err(error) => Err(Rejected::Conflict { why: format!("cannot add image {name}: {error:#}") }),
        };
        if let Some(path) = upload {
            // The sweep removes it if this fails.
            let _ = tokio::fs::remove_file(path).await;
        }
        drop(unrecorded);
        self.note_roots_changed();
        self.look_again.notify_one();
        outcome
    }

    /// Returns `None` if the name has this image already. It is unpacked even then, which repairs an image that every node has lost.
    async fn prepare(
        &self,
        job: &Job,
        (name, recorded): (&str, Option<&Image>),
        source: Source,
        node: NodeId,
    ) -> anyhow::Result<Option<Image>> {
        if recorded.is_some_and(|image| source.is_pinned_to(&image.digest) && is_complete(self.store(), image)) {
            return Ok(None);
        }
        let contents = self.obtain(job, source).await?;
        if let Some(Image { digest: recorded, .. }) =
            recorded.filter(|image| image.digest != contents.digest.to_string())
        {
            self.spare_for(Some(LAYERS_SPARED));
            bail!(
                "the name stands for {recorded}, and this image is {}. An image never changes: add this one under another name, and \
                 change clusters with `pgstead cluster update --image`",
                contents.digest
            );
        }
        if self.store().root(contents.digest).is_none() {
            check_room(&self.directory, contents.layers.iter().map(|layer| layer.bytes).sum())?;
        }
        let step = CancelOnDrop(job.begin_step("unpacking"));
        let (store, progress, digest) = (self.store().clone(), step.0.clone(), contents.digest);
        let layers = Vec::from_iter(contents.layers.iter().map(|layer| layer.diff_id));
        let root = tasks::spawn_blocking(move || store.ensure_root(digest, &layers, &progress)).await??;
        if recorded.is_some() {
            return Ok(None);
        }
        job.begin_step("checking its Postgres");
        inspect(&self.runtimes, &contents, &root, (name, job.source()), node).await.map(Some)
    }

    async fn obtain(&self, job: &Job, source: Source) -> anyhow::Result<Contents> {
        match source {
            Source::Registry { reference, login, ca_pem } => {
                let step = CancelOnDrop(job.begin_step("pulling"));
                let tls = registry_tls(&ca_pem).await?;
                let pulled = pull(self.store(), &reference, login.as_ref(), tls, &step.0).await;
                let is_hopeless =
                    matches!(pulled, Err(PullError::Layer { .. } | PullError::Manifest(_) | PullError::Store(_)));
                if pulled.is_err() && !is_hopeless && step.0.done_bytes() > 0 {
                    self.spare_for(Some(LAYERS_SPARED));
                }
                Ok(pulled?)
            }
            Source::Archive(archive) => {
                let step = CancelOnDrop(job.begin_step("reading the archive"));
                let (store, progress, file) =
                    (self.store().clone(), step.0.clone(), self.uploads.path(&archive.upload));
                let found = tokio::fs::metadata(&file).await.ok();
                found.context(
                    "the controller does not have the upload, perhaps because it has changed; repeat the command",
                )?;
                Ok(tasks::spawn_blocking(move || import_archive(&store, &file, &progress)).await??)
            }
        }
    }

    /// The size of an image is not known before its layers are read.
    async fn await_full_disk(&self) -> anyhow::Error {
        loop {
            if let Err(full) = check_room(&self.directory, 0) {
                return full;
            }
            tokio::time::sleep(ROOM_CHECK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair};
    use rustls::pki_types::PrivateKeyDer;
    use std::sync::Arc;

    /// As `openssl req -x509` makes it: marked as a CA.
    fn self_signed() -> (Certificate, KeyPair) {
        let (mut params, key) =
            (CertificateParams::new(["reg.test".to_string()]).unwrap(), pgstead_tls::generate_key().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.self_signed(&key).unwrap(), key)
    }

    #[tokio::test]
    async fn a_self_signed_registry_is_trusted_only_with_its_own_certificate_in_the_ca_file() {
        let ((own, key), (other, _)) = (self_signed(), self_signed());
        for (listed, is_trusted) in [(&own, true), (&other, false)] {
            let client = tokio_rustls::TlsConnector::from(Arc::new(registry_tls(&listed.pem()).await.unwrap()));
            let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
            let server = pgstead_tls::server_builder().with_no_client_auth();
            let server = server.with_single_cert(vec![own.der().clone()], key).unwrap();
            let server = tokio_rustls::TlsAcceptor::from(Arc::new(server));
            let (near, far) = tokio::io::duplex(1 << 16);
            let (connected, _) = tokio::join!(client.connect("reg.test".try_into().unwrap(), near), server.accept(far));
            assert_eq!(connected.is_ok(), is_trusted, "{:?}", connected.err());
        }
    }
}
