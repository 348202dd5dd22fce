//! Images on real nodes: one pull from a real registry for all nodes, deltas between nodes, and the removal of their files.

use crate::runtimes::can_run;
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_api::view::ImageState;
use pgstead_cluster_tests::{Registry, Said, run, test_image};
use std::path::{Path, PathBuf};

const NODES: [usize; 3] = [1, 2, 3];

/// Runs `pgstead image add` with the registry's CA and user.
async fn add(bed: &Bed, registry: &Registry, name: &str, reference: &str, password: &str) -> anyhow::Result<Said> {
    let ca = registry.ca_file().display().to_string();
    let args = ["image", "add", name, reference, "--ca-file", &ca, "--user", registry.user(), "--password-stdin"];
    bed.pgstead_with(&args, &format!("{password}\n")).await
}

fn check_refused(said: Said, why: &str) -> anyhow::Result<()> {
    ensure!(!said.succeeded() && said.stderr.contains(why), "expected {why:?}, found {said:?}");
    Ok(())
}

/// The entries of a directory of a node's store, such as `layers`.
fn stored(bed: &Bed, node: usize, kind: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(bed.node(node).data_dir().join("images").join(kind));
    entries.into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

async fn wait_until_stored(bed: &Bed, roots: usize, layers: usize) -> anyhow::Result<()> {
    let count = |node| ["roots", "layers", "uploads", "tmp"].map(|kind| stored(bed, node, kind).len());
    let are_left = async || {
        let found = NODES.map(count);
        if found == [[roots, layers, 0, 0]; 3] { Ok(()) } else { Err(format!("{found:?}")) }
    };
    bed.wait_for(&format!("each node has {roots} roots and {layers} layers"), SOON, are_left).await
}

/// The bytes of layers that a node has received as `delta` or `whole` since its daemon started.
async fn received_bytes(bed: &Bed, node: usize, form: &str) -> anyhow::Result<u64> {
    let metrics = crate::https::send(bed, node, None, "GET /metrics HTTP/1.1", b"").await?.text;
    let is_wanted = |line: &&str| line.starts_with("pgstead_image_received_bytes_total") && line.contains(form);
    Ok(metrics.lines().find(is_wanted).and_then(|line| line.rsplit(' ').next()).context("no such series")?.parse()?)
}

/// An archive in the form of `docker save`, whose only layer has one file with this name.
async fn write_archive(directory: &Path, file: &str) -> anyhow::Result<String> {
    let script = r#"cd "$0" && echo text >file && tar -cPf layer.tar --transform "s,^file$,$1," file &&
        printf '{"architecture":"%s","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
            "$(dpkg --print-architecture)" "$(sha256sum layer.tar | cut -c-64)" >config.json &&
        echo '[{"Config":"config.json","Layers":["layer.tar"]}]' >manifest.json &&
        tar -cf image.tar manifest.json config.json layer.tar"#;
    run(Path::new("sh"), &["-c", script, &directory.to_string_lossy(), file], &[]).await?.output()?;
    Ok(directory.join("image.tar").display().to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_pull_serves_all_nodes_and_a_removal_frees_their_disks() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let (bed, mut registry) = (Bed::start(3).await?, Registry::start().await?);
    let (client, password) = (bed.client()?, registry.password());
    let tag = registry.push(&test_image("official"), "postgres:latest")?;
    check_refused(add(&bed, &registry, "plain", &tag, "wrong").await?, "refused the login")?;
    let scratch = tempfile::tempdir()?;
    for (file, why) in [("../escaped", "`..`"), ("harmless", "has no Postgres")] {
        let archive = write_archive(scratch.path(), file).await?;
        check_refused(bed.pgstead(&["image", "add", "bad", "--file", &archive]).await?, why)?;
    }

    ensure!(add(&bed, &registry, "plain", &tag, password).await?.output()?.contains("3 of 3"));
    let plain = client.image("plain").await?;
    ensure!(plain.extensions.contains_key("plpgsql") && plain.libc.is_some(), "{plain:?}");
    ensure!(registry.blob_requests() == plain.layers + 1, "each layer and the configuration are pulled once");
    let before = futures::future::try_join_all(NODES.map(|node| received_bytes(&bed, node, "whole"))).await?;
    ensure!(before.iter().filter(|bytes| **bytes > 0).count() == 2, "{before:?}");

    registry.push(&test_image("cron"), "postgres:latest")?;
    check_refused(add(&bed, &registry, "plain", &tag, password).await?, "under another name")?;
    add(&bed, &registry, "cron", &tag, password).await?.output()?;
    let cron = client.image("cron").await?;
    ensure!(cron.extensions.contains_key("pg_cron") && cron.nodes_in(ImageState::Present).count() == 3, "{cron:?}");
    ensure!(client.image("plain").await? == plain, "the moved tag has changed the first image");
    for (node, before) in NODES.into_iter().zip(before) {
        let more = received_bytes(&bed, node, "whole").await? - before;
        ensure!(more < 1 << 20, "node {node} has received {more} bytes, although it had the large layers");
    }

    registry.stop();
    check_refused(add(&bed, &registry, "other", &tag, password).await?, "cannot connect to")?;
    let pinned = format!("{tag}@{}", plain.digest);
    ensure!(add(&bed, &registry, "plain", &pinned, password).await?.output()?.contains("already added"));
    let events = bed.pgstead(&["events"]).await?.output()?;
    ensure!(events.contains("image_added") && !events.contains(password), "{events}");
    for node in bed.nodes() {
        ensure!(!std::fs::read_to_string(node.log())?.contains(password), "the password is in a log");
    }

    bed.pgstead(&["image", "remove", "plain"]).await?.output()?;
    wait_until_stored(&bed, 1, cron.layers).await?;
    bed.pgstead(&["image", "remove", "cron"]).await?.output()?;
    wait_until_stored(&bed, 0, 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_waits_for_an_image_that_has_not_reached_its_nodes() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let bed = Bed::start(3).await?;
    let (client, archive) = (bed.client()?, test_image("official").display().to_string());
    let args = ["image", "add", "plain", "--file", &archive];
    let create = async {
        let is_recorded = async || client.image("plain").await.map_err(|error| error.to_string());
        let image = bed.wait_for("the controller has the image", SOON, is_recorded).await?;
        ensure!(image.nodes_in(ImageState::Present).count() < 3, "the other nodes were too quick for this test");
        // Each of these gets another node, so that at least one leader is not on the controller's.
        for name in ["one", "two"] {
            bed.run_command(&format!("cluster create {name} --members 1 --image plain --no-wait")).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(bed.pgstead(&args), create)?.0.output()?;
    for name in ["one", "two"] {
        bed.wait_healthy(name, SOON).await?;
    }
    Ok(())
}

mod long {
    use super::*;
    use pgstead_api::client::FindingQuery;
    use std::fs::{self, File};
    use std::os::unix::fs::FileExt;

    async fn add_file(bed: &Bed, name: &str) -> anyhow::Result<Said> {
        bed.pgstead(&["image", "add", name, "--file", &test_image(name).to_string_lossy()]).await
    }

    /// The compressed size of the layer with the server's package.
    async fn gzip_bytes(name: &str) -> anyhow::Result<u64> {
        let archive = test_image(name).display().to_string();
        let read = async |file: &str| -> anyhow::Result<serde_json::Value> {
            Ok(serde_json::from_str(&run(Path::new("tar"), &["-xOf", &archive, file], &[]).await?.output()?)?)
        };
        let manifest =
            read("index.json").await?["manifests"][0]["digest"].as_str().context("no digest")?.replace(':', "/");
        read(&format!("blobs/{manifest}")).await?["layers"][2]["size"].as_u64().context("no third layer")
    }

    async fn wait_until_present(bed: &Bed, name: &str) -> anyhow::Result<()> {
        let client = bed.client()?;
        let is_everywhere = async || {
            let image = client.image(name).await.map_err(|error| error.to_string())?;
            if image.nodes_in(ImageState::Present).count() == 3 { Ok(()) } else { Err(format!("{:?}", image.nodes)) }
        };
        bed.wait_for(&format!("each node has {name}"), SOON, is_everywhere).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs the images of `make test-images LONG=1`"]
    async fn a_minor_version_travels_as_a_delta_and_survives_a_damaged_base_and_a_killed_receiver() -> anyhow::Result<()>
    {
        if !can_run()? {
            return Ok(());
        }
        let mut bed = Bed::start(3).await?;
        add_file(&bed, "minor-old").await?.output()?;
        let mut receivers = Vec::new();
        for node in NODES {
            let whole = received_bytes(&bed, node, "whole").await?;
            receivers.extend((whole > 0).then_some((node, whole)));
        }
        let [(healthy, before), (harmed, _)] = receivers[..] else { anyhow::bail!("the receivers are {receivers:?}") };
        let old_layers = stored(&bed, harmed, "layers");
        bed.kill_daemon(harmed)?;
        ensure!(add_file(&bed, "minor-new").await?.stderr.contains("cannot be reached"));
        let bytes =
            received_bytes(&bed, healthy, "delta").await? + received_bytes(&bed, healthy, "whole").await? - before;
        let gzip = gzip_bytes("minor-new").await?;
        let ratio = bytes as f64 / gzip as f64;
        println!(
            "bytes between nodes for a minor version: {bytes}, which is {ratio:.2} of the compressed layer's {gzip}"
        );
        ensure!(ratio <= 0.35, "the aim is 0.35");

        // While no node has the new layers, the third node reports that.
        let hidden =
            Vec::from_iter(bed.others(harmed).into_iter().map(|node| bed.node(node).data_dir().join("images/layers")));
        hidden.iter().try_for_each(|layers| fs::rename(layers, layers.with_extension("hidden")))?;
        bed.start_daemon(harmed)?;
        let client = bed.client()?;
        let is_reported = async || {
            let query = FindingQuery { code: Some("image_not_fetched"), ..FindingQuery::default() };
            let seen = format!("{:?}", client.findings(query).await);
            if seen.contains("cannot fetch image minor-new") { Ok(()) } else { Err(seen) }
        };
        bed.wait_for("the missing image is a finding", SOON, is_reported).await?;
        bed.kill_daemon(harmed)?;
        hidden.iter().try_for_each(|layers| fs::rename(layers.with_extension("hidden"), layers))?;

        for layer in &old_layers {
            let file = File::options().write(true).open(layer)?;
            file.write_all_at(&[0; 64], file.metadata()?.len() / 2)?;
        }
        bed.start_daemon(harmed)?;
        let is_midway =
            async || stored(&bed, harmed, "tmp").pop().ok_or_else(|| "it has no temporary file".to_string());
        bed.wait_for("the node is receiving", SOON, is_midway).await?;
        bed.kill_daemon(harmed)?;
        ensure!(stored(&bed, harmed, "roots").len() == 1, "the node was killed too late");
        bed.start_daemon(harmed)?;
        wait_until_present(&bed, "minor-new").await?;
        ensure!(received_bytes(&bed, harmed, "whole").await? > 0);
        ensure!(fs::read_to_string(bed.node(harmed).log())?.contains("the whole layer instead of a delta"));
        ensure!(add_file(&bed, "minor-new").await?.output()?.contains("already added"));
        Ok(())
    }
}
