//! Tests backups to S3 buckets with both styles of addressing, private CAs, temporary keys, and keys with fewer permissions.

use super::s3_server::{refuse_reads, start_server};
use crate::support::Bed;
use anyhow::ensure;
use std::fs::{Permissions, rename, set_permissions, write};
use std::os::unix::fs::PermissionsExt;

impl Bed {
    /// Replaces the credentials files `s3` and `n1/s3` in the testbed. Each is renamed into place, because a daemon may be reading it.
    fn put_credentials(&self, text: &str) -> anyhow::Result<()> {
        let new = self.folder().join("s3.new");
        for directory in [self.folder(), &self.node(1).folder] {
            write(&new, text)?;
            set_permissions(&new, Permissions::from_mode(0o600))?;
            rename(&new, directory.join("s3"))?;
        }
        Ok(())
    }

    fn use_key(&self, id: &str) -> anyhow::Result<()> {
        self.put_credentials(&format!("access_key_id = {id}\nsecret_access_key = secret\n"))
    }
}

/// Exercises every S3 request that pgstead needs. Afterwards `app` has backups in the repository `far`, which is virtual-hosted and has a
/// prefix with unusual characters.
async fn use_every_request(bed: &Bed, port: &str) -> anyhow::Result<()> {
    let options = "--credentials-file @/s3 --recovery-key-file @/key";
    let by_path = format!("--endpoint http://127.0.0.1:{port} {options}");
    let far = format!("--url s3://backups/säker/a~b --virtual-hosted --endpoint http://s3.localhost:{port} {options}");
    bed.use_key("deleter")?;
    bed.expect_refusal(&format!("repository add far --url s3://missing {by_path}"), "create the bucket").await?;
    bed.expect_refusal(&format!("repository add far {far} --append-only"), "hosts can delete").await?;
    bed.expect_output(&format!("repository add far {far}"), &["Created a new, empty repository"]).await?;
    bed.run_command("cluster update app --repository far").await?;
    bed.wait_protected("app").await?;
    let first = bed.take_backup().await?.id;
    bed.insert(1).await?;
    bed.take_backup().await?;
    bed.run_command(&format!("backup remove app {first} --yes")).await?;
    bed.run_command("backup verify app").await?;
    bed.restores("", "1").await?;

    bed.use_key("writer")?;
    bed.expect_refusal("repository update far --credentials-file @/s3", "with --append-only").await?;
    bed.run_command("repository update far --credentials-file @/s3 --append-only").await?;
    bed.run_command("repository update far --credentials-file @/s3").await?;
    bed.run_command("repository check far").await?;
    bed.expect_refusal(&format!("repository add far {far}"), "with --append-only").await?;
    bed.expect_refusal("backup remove app --expired --yes", "backup expire --now").await?;
    bed.use_key("deleter")?;
    bed.expect_output(&format!("repository add far {far}"), &["no longer append-only"]).await?;

    // pgstead 0.2.0 stored a repository with the S3 prefix `c~d` under `c%7Ed`. This build must still find that repository as `c~d`.
    bed.run_command(&format!("repository add old --url s3://backups/c%7Ed {by_path}")).await?;
    bed.expect_output(&format!("repository add old --url s3://backups/c~d {by_path}"), &["Opened a repository"])
        .await?;
    bed.run_command("repository check old").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_works_with_any_addressing_and_a_key_that_the_hosts_renew() -> anyhow::Result<()> {
    let ((mut s3, port), bed) = (start_server("s3.py", &[])?, Bed::with_backups(1, "", "").await?);
    use_every_request(&bed, &port).await?;

    let update = "repository update far --credentials-file @/s3";
    let add = format!(
        "repository add new --url s3://backups/new --endpoint http://127.0.0.1:{port} --credentials-file @/s3 --no-encryption"
    );
    let unconditional = "501 Not Implemented (NotImplemented); use a store with conditional writes";
    for (key, line, why) in [
        ("wrong", update, "(SignatureDoesNotMatch); check the secret access key"),
        ("reader", update, "cannot write"),
        ("unconditional", update, unconditional),
        ("unconditional", add.as_str(), unconditional),
        ("busy", format!("{update} --append-only").as_str(), "SlowDown"),
        ("hosted", "repository update old --credentials-file @/s3", "with --virtual-hosted"),
    ] {
        bed.use_key(key)?;
        bed.expect_refusal(line, why).await?;
    }
    bed.run_command(update).await?;
    bed.use_key("deleter")?;
    bed.run_command(&add).await?;

    let temporary =
        |token: &str| format!("aws_access_key_id=temporary\naws_secret_access_key=s\naws_session_token={token}");
    bed.put_credentials(&temporary("valid-1"))?;
    bed.run_command(update).await?;
    bed.expect_refusal("repository update far --host-credentials-file @/s3", "in the directory of node.toml").await?;
    bed.run_command("repository update far --host-credentials-file @/n1/s3").await?;
    bed.put_credentials(&temporary("very-secret"))?;
    let said = bed.pgstead(&["repository", "check", "far"]).await?.stdout;
    ensure!(said.contains("ExpiredToken") && !said.contains("very-secret") && !said.contains('<'), "{said}");
    let printed = r#"{"Version": 1, "AccessKeyId": "temporary", "SecretAccessKey": "s", "SessionToken": "valid-2"}"#;
    bed.put_credentials(&format!("credential_process = echo '{printed}'\n"))?;
    bed.insert(2).await?;
    bed.wait_protected("app").await?;

    refuse_reads(&mut s3, "^/säker/a~b/FORMAT ")?;
    bed.expect_refusal("repository show far", "cannot read FORMAT").await?;
    s3.wait()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ca_file_trusts_its_own_certificates_and_those_that_they_signed() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let in_bed = |name: &str| bed.folder().join(name).display().to_string();
    // Build the kind of certificate that `openssl req -x509` makes: a CA certificate that also names the server.
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_string()])?;
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let (ca_key, leaf_key) = (pgstead_tls::generate_key()?, pgstead_tls::generate_key()?);
    write(in_bed("ca.crt"), params.self_signed(&ca_key)?.pem())?;
    write(in_bed("ca.key"), ca_key.serialize_pem())?;
    write(in_bed("other.crt"), params.self_signed(&pgstead_tls::generate_key()?)?.pem())?;
    let leaf = rcgen::CertificateParams::new(["127.0.0.1".to_string()])?;
    write(in_bed("leaf.crt"), leaf.signed_by(&leaf_key, &rcgen::Issuer::new(params, ca_key))?.pem())?;
    write(in_bed("leaf.key"), leaf_key.serialize_pem())?;
    bed.use_key("deleter")?;
    for name in ["ca", "leaf"] {
        let (mut s3, port) =
            start_server("s3.py", &[&in_bed(&format!("{name}.crt")), &in_bed(&format!("{name}.key"))])?;
        let add = format!(
            "repository add {name} --url s3://backups --endpoint https://127.0.0.1:{port} --credentials-file @/s3 --no-encryption"
        );
        let other = format!("{add} --ca-file @/other.crt");
        tokio::try_join!(
            bed.expect_refusal(&add, "with --ca-file"),
            bed.expect_refusal(&other, "certificate is refused")
        )?;
        bed.expect_refusal(&format!("{add} --ca-file @/ca.key"), "private key").await?;
        bed.run_command(&format!("{add} --ca-file @/ca.crt")).await?;
        bed.run_command(&format!("repository check {name}")).await?;
        s3.wait()?;
    }
    Ok(())
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs SeaweedFS: `weed` in the path, or PGSTEAD_WEED"]
    async fn seaweedfs_serves_every_request_and_checks_the_signatures() -> anyhow::Result<()> {
        let ((mut s3, port), bed) = (start_server("seaweedfs.py", &[])?, Bed::with_backups(1, "", "").await?);
        use_every_request(&bed, &port).await?;
        bed.put_credentials("access_key_id = deleter\nsecret_access_key = wrong\n")?;
        bed.expect_refusal("repository update far --credentials-file @/s3", "check the secret access key").await?;
        s3.wait()?;
        Ok(())
    }
}
