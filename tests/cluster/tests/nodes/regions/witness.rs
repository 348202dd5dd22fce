//! Two sites and a witness: the loss of a site, the entries that only the witness has, and the secrets that it must not have.

use super::edges::{check_key_opens_only, configure_as_edge, text_below};
use super::in_prepared_regions;
use crate::https::ClientCertificate;
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgstead_api::client::{Client, Profile};
use pgstead_api::view::NodeView;
use pgstead_types::survival::LossEffect;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;

/// A shorter run of letters and digits may be a word.
const RANDOM_FROM: usize = 20;

/// Starts all nodes but the last, which is to be the witness.
async fn start_sites(bed: &mut Bed) -> anyhow::Result<()> {
    let full = bed.nodes().len() - 1;
    bed.found().await?;
    let mut profile = Profile::load(&bed.profile())?;
    profile.servers.truncate(full);
    profile.save(&bed.profile())?;
    for number in 2..=full {
        bed.join(number).await?;
    }
    bed.wait_reachable(full).await?;
    configure_as_edge(bed, full + 1)
}

/// Joins the last node as the witness, and waits until all nodes vote. Returns its token.
async fn add_witness(bed: &mut Bed) -> anyhow::Result<String> {
    let number = bed.nodes().len();
    let make = async || bed.run_command("token create --witness").await.map_err(|error| format!("{error:#}"));
    let token = bed.wait_for("a token for the witness is made", SOON, make).await?.trim().to_string();
    bed.join_with(number, &token).await?;
    bed.start_daemon(number)?;
    let client = bed.client()?;
    let all_vote = async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let voters = nodes.iter().filter(|node| node.votes && is_reachable(node)).count();
        if voters == number { Ok(()) } else { Err(format!("{nodes:?}")) }
    };
    bed.wait_for("every host votes", SOON, all_vote).await?;
    Ok(token)
}

fn is_reachable(node: &NodeView) -> bool {
    node.observed.as_ref().is_some_and(|seen| seen.reachable)
}

async fn controller(bed: &Bed, client: &Client) -> anyhow::Result<NodeView> {
    let found = async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        nodes.into_iter().find(|node| node.controller && is_reachable(node)).ok_or_else(|| "there is none".to_string())
    };
    bed.wait_for("a controller answers", SOON, found).await
}

async fn wait_for_forecast(bed: &Bed, region: &str, expected: LossEffect) -> anyhow::Result<()> {
    let client = bed.client()?;
    let is_so = async || {
        let losses = client.cluster("app").await.map_err(|error| error.to_string())?.losses;
        let found = losses.iter().find(|loss| loss.region == region && loss.zone.is_none()).map(|loss| loss.effect);
        if found == Some(expected) { Ok(()) } else { Err(format!("{found:?}")) }
    };
    bed.wait_for(&format!("the loss of {region} is foretold as {expected:?}"), SOON, is_so).await
}

/// Leaves out every block in PEM with this label.
fn without_pem(text: &str, label: &str) -> String {
    let (begin, end) = (format!("BEGIN {label}"), format!("END {label}"));
    let mut parts = text.split(begin.as_str());
    let first = parts.next().unwrap_or_default();
    parts.fold(first.to_string(), |all, part| all + " " + part.split_once(end.as_str()).map_or(part, |(_, rest)| rest))
}

/// The store's own type names are long too, and have no digit.
fn random_words(text: &str) -> BTreeSet<&str> {
    let is_random = |word: &&str| word.len() >= RANDOM_FROM && word.contains(|c: char| c.is_ascii_digit());
    text.split(|c: char| !c.is_ascii_alphanumeric()).filter(is_random).collect()
}

/// The text, and whatever Base64 and zstd hide in it.
fn decoded(text: &str) -> String {
    let mut all = text.to_string();
    for run in
        text.split(|c: char| !c.is_ascii_alphanumeric() && !"+/=".contains(c)).filter(|run| run.len() >= RANDOM_FROM)
    {
        let bytes = STANDARD.decode(run).unwrap_or_default();
        all.push(' ');
        all += &String::from_utf8_lossy(&zstd::decode_all(bytes.as_slice()).unwrap_or(bytes));
    }
    all
}

/// The judge knows no field of the record. Every random word that a full node stores, outside certificates, counts as a secret.
fn check_has_no_secret(bed: &Bed, witness: usize, known: &[String]) -> anyhow::Result<()> {
    let of_node =
        |number: usize| ["secrets", "record"].map(|name| text_below(&bed.node(number).data_dir().join(name))).concat();
    let on_nodes = without_pem(&(1..witness).map(of_node).collect::<String>(), "CERTIFICATE");
    let given = known.join(" ");
    let mut secrets = random_words(&on_nodes);
    ensure!(secrets.len() >= 20 && on_nodes.contains(&known[0]), "the judge finds the secrets of a full node");
    secrets.extend(random_words(&given));

    let stored = text_below(&bed.node(witness).folder);
    ensure!(stored.matches("\"sealed\"").count() >= 20, "the witness has stored the log");
    ensure!(stored.matches("BEGIN PRIVATE KEY").count() == 1, "the witness has only its own key");
    let stored = decoded(&without_pem(&without_pem(&stored, "CERTIFICATE"), "PRIVATE KEY"));
    let found = Vec::from_iter(secrets.into_iter().filter(|secret| stored.contains(*secret)));
    ensure!(found.is_empty() && !known.iter().any(|secret| stored.contains(secret)), "the witness has {found:?}");
    Ok(())
}

#[test]
fn two_sites_survive_the_loss_of_one_and_their_witness_has_no_secret() -> anyhow::Result<()> {
    const WITNESS: usize = 5;
    in_prepared_regions("aabbw", async |mut bed, wan| {
        start_sites(&mut bed).await?;
        let recovery_key = bed.run_command("repository new-key").await?;
        fs::write(bed.folder().join("key"), &recovery_key)?;
        bed.run_command("repository add near --url @/near --recovery-key-file @/key").await?;
        add_witness(&mut bed).await?;
        bed.run_command("cluster create app --members 4 --survive region --durability available --repository near")
            .await?;
        bed.wait_healthy("app", SOON).await?;
        let leader = bed.leader_node("app").await?;
        let (lost, left) = if leader <= 2 { ([1, 2], [3, 4]) } else { ([3, 4], [1, 2]) };
        let (first, second) = (wan.region(lost[0]), wan.region(left[0]));
        wait_for_forecast(&bed, &first.to_string(), LossEffect::FewerCopies).await?;
        wait_for_forecast(&bed, &second.to_string(), LossEffect::FewerCopies).await?;
        wait_for_forecast(&bed, "w", LossEffect::WritesGoOn).await?;
        bed.expect_output("node list", &["witness"]).await?;
        bed.expect_refusal("node drain n5 --yes", "holds no members").await?;

        // Nothing else would show that only one site reaches the witness.
        wan.cut(second, 'w');
        wait_for_forecast(&bed, &first.to_string(), LossEffect::NoQuorum).await?;
        bed.expect_output("node show n5", &["witness_unreachable"]).await?;
        wan.heal();
        wait_for_forecast(&bed, &first.to_string(), LossEffect::FewerCopies).await?;

        let identity: Value =
            serde_json::from_slice(&fs::read(bed.node(WITNESS).data_dir().join("secrets/witness.json"))?)?;
        let text = |key: &str| identity[key].as_str().map(str::to_string).context("it has a certificate and a key");
        let certificate = ClientCertificate { cert_pem: text("cert_pem")?, key_pem: text("key_pem")? };
        check_key_opens_only(&bed, &certificate, &[], "it is a witness").await?;

        let writers = bed.writers().await?;
        for number in lost {
            bed.kill_node(number)?;
        }
        ensure!(left.contains(&bed.wait_for_another_leader("app", leader, SOON).await?));
        bed.all_write_again(&writers, SOON).await?;
        for number in lost {
            bed.start_daemon(number)?;
        }
        bed.nothing_is_lost(writers).await?;

        let admin = Profile::load(&bed.profile())?.token.expose().to_string();
        check_has_no_secret(
            &bed,
            WITNESS,
            &[bed.connection("app").await?.password, admin, recovery_key.trim().to_string()],
        )
    })
}

#[test]
fn a_site_gets_the_changes_that_only_the_witness_has_and_a_witness_is_replaced() -> anyhow::Result<()> {
    const WITNESS: usize = 3;
    in_prepared_regions("abw", async |mut bed, wan| {
        start_sites(&mut bed).await?;
        let token = add_witness(&mut bed).await?;
        bed.join_with(WITNESS, &token).await.context("the same join succeeds again")?;
        bed.expect_refusal("token create --witness", "node remove n3").await?;

        let (lost, left) = if controller(&bed, &bed.client()?).await?.region == "a" { (1, 2) } else { (2, 1) };
        wan.cut('a', 'b');
        let made = bed.client_of(lost)?.create_token(None).await?.id;
        bed.kill_node(lost)?;
        bed.kill_daemon(WITNESS)?;
        bed.start_daemon(WITNESS)?;
        let client = bed.client_of(left)?;
        ensure!(controller(&bed, &client).await?.name == bed.node(left).name);
        let has_it = async || {
            let tokens = client.join_tokens().await.map_err(|error| error.to_string())?;
            if tokens.iter().any(|token| token.id == made) { Ok(()) } else { Err(format!("{tokens:?}")) }
        };
        bed.wait_for("the remaining site has the change", SOON, has_it).await?;
        client.create_token(None).await?;
        ensure!(client.remove_node("n3").await.is_err(), "the quorum needs the witness");

        wan.heal();
        bed.start_daemon(lost)?;
        bed.wait_reachable(3).await?;
        bed.kill_daemon(WITNESS)?;
        fs::remove_file(bed.node(WITNESS).data_dir().join("record/record.redb"))?;
        let config = bed.node(WITNESS).config().display().to_string();
        let refused = bed.pgstead_as(WITNESS, &["node", "run", "--config", &config], &[]).await?;
        ensure!(refused.stderr.contains("has lost its votes"), "{refused:?}");

        let remove = async || bed.run_command("node remove n3").await.map_err(|error| format!("{error:#}"));
        bed.wait_for("the witness is removed", SOON, remove).await?;
        fs::remove_dir_all(bed.node(WITNESS).data_dir())?;
        add_witness(&mut bed).await?;
        bed.kill_node(left)?;
        let client = bed.client_of(lost)?;
        let records = async || client.create_token(None).await.map_err(|error| error.to_string());
        bed.wait_for("the other site and the new witness record a change", SOON, records).await.map(drop)
    })
}
