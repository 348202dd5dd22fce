//! `pgstead events`: its filter by kind, and a follower whose node has no quorum.

use super::{All, Line, deployment};
use crate::commands;
use crate::screen::Screen;
use clap::Parser;
use pgstead_api::client::{Client, Profile};
use pgstead_api::fake::{Fake, TOKEN, serve};
use pgstead_types::access::audit::AuditChange;
use pgstead_types::record::Command;
use pgstead_types::{Secret, WallTime};
use std::io::{self, Write};
use std::time::Duration;

/// A pipe whose reader leaves after the first line, which ends `--follow`.
struct FirstLine(Vec<u8>);

impl Write for FirstLine {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::BrokenPipe.into())
    }
}

#[tokio::test]
async fn only_the_named_kinds_are_listed() {
    let said = deployment().await.run("events --kinds leader_confirmed,node_unreachable").await;
    assert!(said.out.lines().count() == 1 && said.out.contains("[leader_confirmed]"), "{}", said.out);
    let refused = Line::try_parse_from(["pgstead", "events", "--kinds", "Leader"]).unwrap_err().to_string();
    assert!(refused.contains("is not a kind of event"), "{refused}");
}

#[tokio::test]
async fn a_follower_leaves_a_node_without_a_quorum() {
    let (cut_off, current) = (deployment().await, Fake::new(1));
    cut_off.fake.state().raft.no_quorum = Some("n2 and n3 are silent".into());
    let change = AuditChange::Note {
        kind: "news".into(),
        message: "only the majority has this".into(),
        cluster: None,
        action: None,
    };
    current.apply(&Command::Audit { at: WallTime::now(), change }).unwrap();
    let servers = vec![cut_off.server.clone(), serve(&current, &cut_off.ca).await];
    let profile = Profile { servers, named: Vec::new(), ca_pem: cut_off.ca.pem.clone(), token: Secret::new(TOKEN) };
    let client = Client::new(&profile).unwrap();

    let line = Line::try_parse_from(["pgstead", "events", "--follow", "--kinds", "news"]).unwrap();
    let All::Remote(command) = &line.command else { panic!("a remote command") };
    let (mut out, mut err) = (FirstLine(Vec::new()), Vec::new());
    let mut screen = Screen {
        output: line.global.output,
        out: &mut out,
        err: &mut err,
        input: &mut io::empty(),
        asks: false,
        rehearses: false,
        draws: false,
        width: 100,
    };
    let following = commands::run(command, &client, &mut screen);
    tokio::time::timeout(Duration::from_secs(60), following).await.unwrap().unwrap_err();
    assert!(String::from_utf8(out.0).unwrap().contains("only the majority has this"));
    assert!(String::from_utf8(err).unwrap().contains("has no quorum"));
}
