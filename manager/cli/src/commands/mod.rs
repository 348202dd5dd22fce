//! Runs the commands, with one file per noun.

pub mod access;
mod address;
mod apply;
mod autoscale;
pub mod backup;
mod balancer;
mod bird;
pub mod ca;
mod certificate;
mod clients;
mod cluster;
mod connection;
mod console;
mod deletion;
pub mod dialog;
mod dns;
mod event_kinds;
mod events;
mod export;
mod follow_repository;
mod follower;
mod handover;
mod history;
mod image;
mod import;
mod leaders;
mod link;
pub mod lock_out;
mod logical_import;
pub mod login;
mod maintain;
mod member;
mod mesh;
mod minor_upgrade;
pub mod node;
mod objects;
mod operation;
mod patience;
mod pause;
mod placement;
mod ports;
mod project;
mod promote;
mod psql;
mod queries;
mod rebalance;
mod recover;
mod removal;
mod replay;
pub mod repository;
mod repository_add;
mod restore;
mod revocation;
mod rollback;
mod sessions;
mod shared_port;
mod snapshot;
mod snapshot_loss;
mod sso;
mod status;
mod superuser;
mod top;
mod undo;
mod update;
mod upgrade;
mod volume;
mod webhook;
mod with_source;

use crate::args::{Commands, PlacementCommands, TokenCommands};
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;

pub async fn run(command: &Commands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        Commands::Status => status::overview(client, screen).await,
        Commands::Findings(args) => status::findings(args, client, screen).await,
        Commands::Cluster(command) => cluster::run(command, client, screen).await,
        Commands::Database(command) => objects::databases(command, client, screen).await,
        Commands::Role(command) => objects::roles(command, client, screen).await,
        Commands::Extension(command) => objects::extensions(command, client, screen).await,
        Commands::Token(TokenCommands::Create { ttl, edge, witness }) => {
            let ttl = Some(format!("{}s", ttl.as_secs()));
            let (token, kind) = match (edge, witness) {
                (true, _) => (client.create_edge_token(ttl).await?, Some("an edge")),
                (_, true) => (client.create_witness_token(ttl).await?, Some("the witness")),
                _ => (client.create_token(ttl).await?, None),
            };
            // Alone on standard output, so that `| pgstead node join --token -` takes it.
            screen.show(&token, |token, _| token.token.clone())?;
            screen.note(&kind.map_or_else(|| render::about_token(&token), |kind| render::about_token_for(kind, &token)))
        }
        Commands::Token(TokenCommands::List) => {
            screen.show(&client.join_tokens().await?, |all, width| render::join_tokens(all, width))
        }
        Commands::Token(TokenCommands::Revoke { id }) => {
            client.revoke_join_token(*id).await?;
            screen.show(&serde_json::json!({ "revoked": id }), |_, _| format!("join token {id} is revoked"))
        }
        Commands::Address(command) => address::run(command, client, screen).await,
        Commands::Ca(command) => ca::run(command, client, screen).await,
        Commands::Console(args) => console::run(args, client, screen).await,
        Commands::Dns(command) => dns::run(command, client, screen).await,
        Commands::Follower(command) => follower::run(command, client, screen).await,
        Commands::Exposure(command) => lock_out::exposure(command, client, screen).await,
        Commands::Member(command) => member::run(command, client, screen).await,
        Commands::Mesh(command) => mesh::run(command, client, screen).await,
        Commands::Ports(command) => ports::run(command, client, screen).await,
        Commands::Autoscale(command) => autoscale::run(command, client, screen).await,
        Commands::Balancer(command) => balancer::run(command, client, screen).await,
        Commands::SharedPort(command) => shared_port::run(command, client, screen).await,
        Commands::Snapshot(command) => snapshot::run(command, client, screen).await,
        Commands::Repository(command) => repository::run(command, client, screen).await,
        Commands::Top(args) => top::run(args, client, screen).await,
        Commands::Volume(command) => volume::run(command, client, screen).await,
        Commands::Placement(PlacementCommands::Explain(args)) => placement::explain(args, client, screen).await,
        Commands::Patience { wait, fixed } => {
            let body = wait.map(|wait| pgstead_api::view::PatienceBody { wait: wait.to_string(), fixed: *fixed });
            patience::run(body, client, screen).await
        }
        Commands::Pause(args) => pause::pause(None, args, client, screen).await,
        Commands::Resume => pause::resume(None, client, screen).await,
        Commands::Rebalance { dry_run: true, .. } => rebalance::show(client, screen).await.map(drop),
        Commands::Rebalance { timeout, .. } => rebalance::run(*timeout, client, screen).await,
        Commands::Project(command) => project::run(command, client, screen).await,
        Commands::Replay(command) => replay::run(command, client, screen).await,
        Commands::Network(args) => {
            screen.show(&client.network().await?, if args.nodes { render::host_lines } else { render::region_lines })
        }
        Commands::Operation(command) => operation::run(command, client, screen).await,
        Commands::Events(args) => events::run(args, client, screen).await,
        Commands::Image(command) => image::run(command, client, screen).await,
        Commands::Link(command) => link::run(command, client, screen).await,
        Commands::Webhook(command) => webhook::run(command, client, screen).await,
        Commands::Queries(args) => queries::run(args, client, screen).await,
        Commands::Export(args) => export::run(args, client, screen).await,
        Commands::Apply(args) => apply::run(args, client, screen).await,
        Commands::Logs(args) => history::logs(args, client, screen).await,
        Commands::Series(args) => history::series(args, client, screen).await,
        Commands::Why(args) => history::why(args, client, screen).await,
        Commands::Psql(args) => psql::run(args, client).await,
    }
}
