//! Shared addresses on real devices: anycast through BIRD with the printed configuration, and a floating address.

use super::in_regions;
use crate::support::{Bed, LATER, LOAD, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Process, ROUTER, Spawned, Target, Wan, Writers};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use rustix::process::Signal;
use std::io::Write;
use tokio_postgres::error::SqlState;

const ANYCAST: &str = "192.0.2.10";
const ANYCAST_V6: &str = "2001:db8::10";
const FLOATING: &str = "10.1.0.100";
const NODES: [usize; 3] = [1, 2, 3];

async fn address(bed: &Bed, words: &str) -> anyhow::Result<String> {
    bed.pgstead(&Vec::from_iter(["address"].into_iter().chain(words.split(' ')))).await?.output()
}

/// The cluster's read-write port on one host. The certificate must name that host.
async fn through(bed: &Bed, host: &str) -> anyhow::Result<Target> {
    let mut view = bed.connection("app").await?;
    view.read_write.hosts = vec![host.to_string()];
    Ok(Target::of(&view, &view.read_write)?.with_keepalives())
}

fn gateway(bed: &Bed, node: usize) -> anyhow::Result<Process> {
    bed.processes(node).into_iter().find(|process| process.role() == "gateway").context("no gateway runs")
}

/// The nodes whose kernel has the address.
fn holders(wan: &Wan, address: &str) -> Vec<usize> {
    let has = |node: &usize| {
        wan.shell(*node, &format!("ip address show to {address}")).is_ok_and(|list| list.contains(address))
    };
    NODES.into_iter().filter(has).collect()
}

async fn holders_become(bed: &Bed, wan: &Wan, address: &str, wanted: &[usize]) -> anyhow::Result<()> {
    let are =
        async || Some(holders(wan, address)).filter(|now| now != wanted).map_or(Ok(()), |now| Err(format!("{now:?}")));
    bed.wait_for(&format!("the nodes {wanted:?} hold {address}"), SOON, are).await
}

/// Waits for a finding of the deployment that has this text.
async fn status_says(bed: &Bed, text: &str) -> anyhow::Result<()> {
    let says = async || {
        let said = bed.pgstead(&["status", "--output=json"]).await.map_err(|error| error.to_string())?;
        if said.stdout.contains(text) { Ok(()) } else { Err("it does not".to_string()) }
    };
    bed.wait_for(&format!("the status says {text:?}"), SOON, says).await
}

fn start_bird(bed: &Bed, wan: &Wan, host: usize, configuration: &str) -> anyhow::Result<Spawned> {
    let [file, socket] = ["conf", "ctl"].map(|kind| format!("{}/bird{host}.{kind}", bed.folder().display()));
    std::fs::write(&file, configuration)?;
    wan.shell(host, &format!("bird -p -c {file}"))?;
    wan.spawn(host, &["bird", "-f", "-c", &file, "-s", &socket])
}

/// A router that spreads connections over all hosts that announce an address.
fn router_configuration() -> String {
    let mut lines =
        vec!["protocol device {}\nprotocol bfd { interface \"*\" { interval 300 ms; multiplier 3; }; }".to_string()];
    for (channel, network) in [("ipv4", "10.1.0."), ("ipv6", "fd00:1::")] {
        lines.push(format!("protocol kernel {{ merge paths on; {channel} {{ export all; }}; }}"));
        lines.extend(NODES.map(|node| {
            format!(
                "protocol bgp {{ local as 64512; neighbor {network}{node} as 64513; bfd on; passive on; error wait time 1, 2; \
                 {channel} {{ import all; export none; }}; }}"
            )
        }));
    }
    lines.join("\n")
}

async fn routes_become(bed: &Bed, wan: &Wan, wanted: &[usize]) -> anyhow::Result<()> {
    let are = async || {
        let script = format!("ip route show {ANYCAST}; ip -6 route show {ANYCAST_V6}");
        let routes = wan.shell(ROUTER, &script).map_err(|error| error.to_string())?;
        let is_right = |node: &usize| {
            ["10.1.0.", "fd00:1::"]
                .iter()
                .all(|network| routes.contains(&format!("via {network}{node} ")) == wanted.contains(node))
        };
        if NODES.iter().all(is_right) { Ok(()) } else { Err(routes) }
    };
    bed.wait_for(&format!("the router sends clients to the nodes {wanted:?}"), SOON, are).await
}

/// How many routes the hosts have withdrawn from the router, and how many BFD sessions are up.
fn router_counts(bed: &Bed, wan: &Wan) -> anyhow::Result<(u64, usize)> {
    let ask = |command: &str| wan.shell(ROUTER, &format!("birdc -s {}/bird0.ctl {command}", bed.folder().display()));
    let received =
        |line: &str| line.trim().strip_prefix("Import withdraws:")?.split_whitespace().next()?.parse::<u64>().ok();
    Ok((
        ask("show protocols all '\"bgp*\"'")?.lines().filter_map(received).sum(),
        ask("show bfd sessions")?.matches(" Up ").count(),
    ))
}

/// The router may send a cancel to another gateway than its session.
async fn cancel_a_query(bed: &Bed, target: &Target, watcher: &tokio_postgres::Client) -> anyhow::Result<()> {
    let client = target.connect().await?;
    let runs = async || {
        let sleepers = watcher.query("select 1 from pg_stat_activity where wait_event = 'PgSleep'", &[]).await;
        if sleepers.is_ok_and(|rows| !rows.is_empty()) { Ok(()) } else { Err("it does not".to_string()) }
    };
    let cancel = async {
        bed.wait_for("the query runs", SOON, runs).await?;
        anyhow::Ok(target.cancel(&client).await?)
    };
    let (slept, cancelled) = tokio::join!(client.batch_execute("select pg_sleep(20)"), cancel);
    ensure!(
        slept.is_err_and(|error| error.code() == Some(&SqlState::QUERY_CANCELED)),
        "a cancel was lost: {cancelled:?}"
    );
    Ok(())
}

#[test]
fn bird_announces_an_anycast_address_from_exactly_the_healthy_gateways() -> anyhow::Result<()> {
    in_regions("aaa", async |mut bed, wan| {
        wan.shell(
            ROUTER,
            "ip address add fd00:1::254/64 dev region1 nodad; echo 1 >/proc/sys/net/ipv4/fib_multipath_hash_policy",
        )?;
        for node in NODES {
            wan.shell(node, &format!("ip address add fd00:1::{node}/64 dev eth0 nodad"))?;
        }
        bed.create_cluster(&ClusterSpec::named("app")).await?;
        // A host that took its router's address would cut itself off.
        let refused = address(&bed, "add router 10.1.0.254 --anycast").await.err().map(|error| error.to_string());
        ensure!(refused.as_ref().is_some_and(|why| why.contains("own subnet")), "{refused:?}");
        holders_become(&bed, &wan, "10.1.0.254", &[]).await?;
        address(&bed, "remove router").await?;
        address(&bed, &format!("add db {ANYCAST} --anycast --name db.example.com")).await?;
        address(&bed, &format!("add db6 {ANYCAST_V6} --anycast")).await?;
        let printed =
            address(&bed, "bird db db6 --neighbor 10.1.0.254 --neighbor fd00:1::254 --as 64513 --peer-as 64512")
                .await?;
        let mut birds = vec![start_bird(&bed, &wan, ROUTER, &router_configuration())?];
        for node in NODES {
            birds.push(start_bird(&bed, &wan, node, &printed)?);
        }
        routes_become(&bed, &wan, &NODES).await?;
        let (view, target) = (bed.connection("app").await?, through(&bed, ANYCAST).await?);
        Target::under_name(&view, "db.example.com", ANYCAST.parse()?, view.read_write.port)?.connect().await?;
        let watcher = through(&bed, ANYCAST_V6).await?.connect().await?;
        for _ in 0..20 {
            cancel_a_query(&bed, &target, &watcher).await?;
        }

        // Neither a failover nor the loss of all daemons withdraws a route.
        let writers = Writers::start(&target, LOAD).await?;
        bed.crash_leader("app").await?;
        writers.all_write_again(Tick::now(), SOON).await?;
        bed.wait_healthy("app", LATER).await?;
        NODES.into_iter().try_for_each(|node| bed.kill_daemon(node))?;
        writers.all_write_again(Tick::now(), SOON).await?;
        NODES.into_iter().try_for_each(|node| bed.start_daemon(node))?;
        bed.wait_reachable(3).await?;
        let counts = router_counts(&bed, &wan)?;
        ensure!(counts == (0, 6), "{counts:?} withdrawals and BFD sessions");

        let (hung, began) = (gateway(&bed, 2)?, Tick::now());
        ensure!(hung.signal(Signal::STOP));
        routes_become(&bed, &wan, &[1, 3]).await?;
        println!("anycast: withdrawn {:.2?} after its gateway hung", Tick::now().since(began));
        ensure!(router_counts(&bed, &wan)?.0 == 2, "one withdrawal for each address");
        status_says(&bed, "has stopped renewing it").await?;
        ensure!(hung.signal(Signal::CONT));
        status_says(&bed, "has not been healthy for 10 s").await?;

        // BFD finds the silent host first. The host then finds that it is cut off, also if it had the leader.
        let began = Tick::now();
        wan.shell(ROUTER, "ip link set host3 nomaster")?;
        let is_gone = async || match wan.shell(ROUTER, &format!("ip route show {ANYCAST}")) {
            Ok(routes) if !routes.contains("via 10.1.0.3 ") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for("the router gives the silent host up", SOON, is_gone).await?;
        println!("anycast: withdrawn {:.2?} after its host fell silent", Tick::now().since(began));
        holders_become(&bed, &wan, ANYCAST, &[1, 2]).await?;
        routes_become(&bed, &wan, &[1, 2]).await?;
        let times_held = || -> anyhow::Result<Vec<String>> {
            let log = std::fs::read_to_string(bed.node(3).data_dir().join("gateway/gateway.log"))?;
            Ok(log.lines().filter(|line| line.contains(r#"name="db" state="held""#)).map(String::from).collect())
        };
        let (before, healed) = (times_held()?.len(), Tick::now());
        wan.shell(ROUTER, "ip link set host3 master region1")?;

        // Just after the repair, the other gateways still seem unhealthy. The address must not return for that moment.
        holders_become(&bed, &wan, ANYCAST, &NODES).await?;
        let absent = Tick::now().since(healed);
        bed.nothing_is_lost(writers).await?;
        let returns = times_held()?.split_off(before);
        ensure!(returns.len() == 1 && absent.as_secs() >= 8, "back after {absent:?}: {returns:#?}");

        for name in ["db", "db6"] {
            address(&bed, &format!("remove {name}")).await?;
        }
        routes_become(&bed, &wan, &[]).await
    })
}

/// A host of Kubernetes has an address for each service. The kernel lists them in several parts, and marks a list that has changed between two.
#[test]
fn a_host_whose_many_other_addresses_keep_changing_holds_a_shared_address() -> anyhow::Result<()> {
    in_regions("aaa", async |bed, wan| {
        bed.create_cluster(&ClusterSpec::named("app")).await?;
        wan.shell(
            1,
            "for n in $(seq 2000); do echo address add 198.18.$((n / 250)).$((n % 250))/32 dev lo; done | ip -batch -",
        )?;
        let changes = "exec ip -batch - < <(yes 'address add 198.19.0.1/32 dev lo\naddress del 198.19.0.1/32 dev lo')";
        let _changes = wan.spawn(1, &["bash", "-c", changes])?;
        address(&bed, &format!("add db {ANYCAST} --anycast")).await?;
        holders_become(&bed, &wan, ANYCAST, &NODES).await?;
        let log = std::fs::read_to_string(bed.node(1).data_dir().join("gateway/gateway.log"))?;
        ensure!(!log.contains("the kernel refused a request"), "{log}");
        Ok(())
    })
}

fn the_holder(wan: &Wan) -> anyhow::Result<usize> {
    match holders(wan, FLOATING)[..] {
        [node] => Ok(node),
        ref others => anyhow::bail!("the nodes {others:?} hold the floating address"),
    }
}

/// Waits until the router's ARP cache has that node for the floating address.
async fn clients_reach(bed: &Bed, wan: &Wan, node: usize) -> anyhow::Result<()> {
    let device = wan.shell(node, "ip -brief link show eth0")?;
    let mac = device.split_whitespace().nth(2).context("a device has a MAC address")?;
    let has_it = async || match wan.shell(ROUTER, &format!("ip neighbour show {FLOATING}")) {
        Ok(entry) if entry.contains(mac) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("the router's ARP cache has node {node}"), SOON, has_it).await
}

#[test]
fn a_floating_address_moves_only_when_it_must_and_ends_with_one_holder() -> anyhow::Result<()> {
    in_regions("aaa", async |mut bed, wan| {
        bed.create_cluster(&ClusterSpec::named("app")).await?;
        wan.shell(1, "ip address add 10.1.0.101/32 dev eth0")?;
        address(&bed, "add taken 10.1.0.101 --floating --no-wait").await?;
        let elsewhere = address(&bed, "add far 10.9.0.100 --floating").await.expect_err("no node is on that subnet");
        ensure!(format!("{elsewhere:#}").contains("other subnet"), "{elsewhere:#}");
        address(&bed, &format!("add db {FLOATING} --floating")).await?;
        let (first, target) = (the_holder(&wan)?, through(&bed, FLOATING).await?);
        let kept = target.connect().await?;
        let writers = Writers::start(&target, LOAD).await?;

        // Another setting makes the restarted daemon replace its gateway. The session of the old process needs the address throughout.
        let old = gateway(&bed, first)?;
        writeln!(
            std::fs::File::options().append(true).open(bed.node(first).config())?,
            "\n[gateway]\nhold_ms = 14000"
        )?;
        bed.kill_daemon(first)?;
        bed.start_daemon(first)?;
        status_says(&bed, &format!("an earlier gateway process (pid {})", old.pid)).await?;
        status_says(&bed, "another program has configured this address").await?;
        status_says(&bed, "choose a free address").await?;
        address(&bed, "remove taken").await?;
        kept.batch_execute("select pg_advisory_lock(1)").await?;
        ensure!(the_holder(&wan)? == first && holders(&wan, "10.1.0.101") == [1]);

        // The new process hangs. The old one then disconnects its clients, whose address has left the host.
        let serving =
            bed.processes(first).into_iter().find(|process| process.role() == "gateway" && process.pid != old.pid);
        let (hung, began) = (serving.context("the new gateway runs")?, Tick::now());
        ensure!(hung.signal(Signal::STOP));
        let has_moved = async || match holders(&wan, FLOATING)[..] {
            [node] if node != first => Ok(node),
            ref now => Err(format!("{now:?}")),
        };
        let second = bed.wait_for("another node holds the address", SOON, has_moved).await?;
        clients_reach(&bed, &wan, second).await?;
        println!("floating: moved {:.2?} after its gateway hung", Tick::now().since(began));
        session(&target).await?.batch_execute("set lock_timeout = '15s'; select pg_advisory_lock(1)").await?;
        ensure!(hung.signal(Signal::CONT));
        writers.all_write_again(Tick::now(), SOON).await?;

        // The switch stops passing broadcasts between the hosts, so each of them takes the address.
        let flood = |state: &str| {
            wan.shell(
                ROUTER,
                &NODES.map(|node| format!("ip link set host{node} type bridge_slave bcast_flood {state}")).join(";"),
            )
        };
        flood("off")?;
        holders_become(&bed, &wan, FLOATING, &NODES).await?;
        status_says(&bed, "each hold the floating address db").await?;
        flood("on")?;
        holders_become(&bed, &wan, FLOATING, &[second]).await?;
        clients_reach(&bed, &wan, second).await?;
        bed.nothing_is_lost(writers).await?;
        ensure!(the_holder(&wan)? == second);

        let last = session(&target).await?;
        address(&bed, "remove db").await?;
        holders_become(&bed, &wan, FLOATING, &[]).await?;
        let is_told = async || if last.is_closed() { Ok(()) } else { Err("it is open".to_string()) };
        bed.wait_for("the client of the removed address is disconnected", SOON, is_told).await?;
        let configured = wan.shell(1, "ip address show to 10.1.0.101")?;
        ensure!(configured.contains("valid_lft forever"), "{configured}");
        Ok(())
    })
}
