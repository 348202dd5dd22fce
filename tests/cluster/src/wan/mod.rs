//! Regions for test nodes: a network namespace for each host, a subnet for each region, and lines with delay between the regions.
//! The kernel removes the namespaces with their last process, and no route leads out of them.
//!
//! The test's threads live in the router's namespace. They reach every host without delay, like a client beside each gateway.

mod lines;

pub use lines::Line;

use crate::command::{self, Said};
use anyhow::{Context, bail};
use lines::Lines;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Child;
use std::sync::{Arc, Mutex, MutexGuard};

/// The router's number in [`Wan::run`] and [`Wan::spawn`].
pub const ROUTER: usize = 0;

/// A process that is killed when this value is dropped.
pub struct Spawned(pub Child);

impl Drop for Spawned {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Host {
    region: char,
    /// Keeps the namespace alive.
    holder: Spawned,
}

pub struct Wan {
    /// The r-th region, counted from 1, has the subnet 10.r.0.0/24, and the bridge `region<r>` in the router.
    regions: Vec<char>,
    router: Spawned,
    hosts: Mutex<BTreeMap<usize, Host>>,
    lines: Lines,
}

impl Wan {
    /// Makes one host for each letter of `nodes`, in the region of that name, and moves this thread into the router's namespace. Threads
    /// and processes that this thread starts later inherit it. The lines begin without delay.
    pub fn enter(nodes: &str) -> anyhow::Result<Arc<Self>> {
        let mut regions: Vec<char> = nodes.chars().collect();
        regions.sort_unstable();
        regions.dedup();
        let router = new_namespace()?;
        let network = File::open(format!("/proc/{}/ns/net", router.0.id()))?;
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
            .context("this thread cannot move into the router's network")?;
        let wan = Self { lines: Lines::start(regions.len())?, regions, router, hosts: Mutex::default() };
        wan.shell(ROUTER, &router_script(wan.regions.len()))?;
        nodes.chars().zip(1..).try_for_each(|(region, number)| wan.add_host(region, number).map(drop))?;
        Ok(Arc::new(wan))
    }

    /// Adds a host with the device `eth0`, and returns its address. Its cable is the device `host<number>` in the router.
    pub fn add_host(&self, region: char, number: usize) -> anyhow::Result<String> {
        let (holder, r) = (new_namespace()?, self.subnet(region));
        let pid = holder.0.id();
        self.hosts().insert(number, Host { region, holder });
        let cable = format!("ip link add host{number} type veth peer name eth0 netns {pid}");
        self.shell(ROUTER, &format!("{cable}; ip link set host{number} master region{r} up"))?;
        let address = self.address(number);
        let routes = format!("ip link set eth0 up; ip route add default via 10.{r}.0.254");
        self.shell(number, &format!("ip link set lo up; ip address add {address}/24 dev eth0; {routes}"))?;
        Ok(address)
    }

    pub fn address(&self, number: usize) -> String {
        format!("10.{}.0.{number}", self.subnet(self.region(number)))
    }

    pub fn region(&self, number: usize) -> char {
        self.hosts()[&number].region
    }

    /// The command prefix that runs a program on a host.
    pub fn launcher(&self, number: usize) -> Vec<String> {
        let pid = if number == ROUTER { self.router.0.id() } else { self.hosts()[&number].holder.0.id() };
        vec!["nsenter".to_string(), format!("--net=/proc/{pid}/ns/net")]
    }

    /// Runs a program on a host until it exits.
    pub async fn run(&self, number: usize, words: &[&str]) -> anyhow::Result<Said> {
        let launcher = self.launcher(number);
        command::run(Path::new(&launcher[0]), &[&[launcher[1].as_str()], words].concat(), &[]).await
    }

    /// Starts a program on a host, with piped input and output.
    pub fn spawn(&self, number: usize, words: &[&str]) -> anyhow::Result<Spawned> {
        let launcher = self.launcher(number);
        command::spawn_piped(Path::new(&launcher[0]), &[&[launcher[1].as_str()], words].concat()).map(Spawned)
    }

    /// Runs a short shell script on a host, and returns its output. The first failing command fails it.
    pub fn shell(&self, number: usize, script: &str) -> anyhow::Result<String> {
        let launcher = self.launcher(number);
        let said = command::run_blocking(Path::new(&launcher[0]), &[&launcher[1], "sh", "-ec", script])?;
        said.output().with_context(|| format!("on host {number}: {script}"))
    }

    /// Sets both directions of the line between two regions.
    pub fn set_line(&self, one: char, other: char, line: Line) {
        for (from, to) in [(one, other), (other, one)] {
            self.lines.with(self.subnet(from), self.subnet(to), |way| way.line = line);
        }
    }

    pub fn cut(&self, one: char, other: char) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    pub fn cut_one_way(&self, from: char, to: char) {
        self.lines.with(self.subnet(from), self.subnet(to), |way| way.is_cut = true);
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        self.lines.heal();
    }

    /// The bytes of all packets that have gone from one region to another, with their headers.
    pub fn bytes(&self, from: char, to: char) -> u64 {
        self.lines.with(self.subnet(from), self.subnet(to), |way| way.carried_bytes)
    }

    fn subnet(&self, region: char) -> usize {
        1 + self.regions.iter().position(|known| *known == region).expect("the test names one of its regions")
    }

    fn hosts(&self) -> MutexGuard<'_, BTreeMap<usize, Host>> {
        self.hosts.lock().expect("nothing panics while it holds the hosts")
    }
}

/// `cat` keeps the namespace alive until it is killed, or until the test process exits.
fn new_namespace() -> anyhow::Result<Spawned> {
    // Debian's congestion control, where the kernel lets a namespace choose it.
    let script = "echo cubic >/proc/sys/net/ipv4/tcp_congestion_control; echo ready; exec cat >/dev/null";
    let mut holder = Spawned(command::spawn_piped(Path::new("unshare"), &["--net", "sh", "-c", script])?);
    let mut line = String::new();
    BufReader::new(holder.0.stdout.take().context("its output is piped")?).read_line(&mut line)?;
    if line.trim() != "ready" {
        bail!("`unshare --net` cannot make a network namespace");
    }
    Ok(holder)
}

/// Packets from one region to another go into the device `line<r>`. They come back from it after their delay, and are then routed normally.
fn router_script(regions: usize) -> String {
    let mut lines = vec!["ip link set lo up".to_string(), "echo 1 >/proc/sys/net/ipv4/ip_forward".to_string()];
    for r in 1..=regions {
        let table = 100 + r;
        lines.push(format!("ip link add region{r} address 02:00:00:00:00:{r:02x} up type bridge"));
        lines.push(format!("ip address add 10.{r}.0.254/24 dev region{r}"));
        lines.push(format!("ip link set line{r} txqueuelen 8192 up"));
        lines.push(format!("ip rule add iif region{r} lookup {table}"));
        let others = (1..=regions).filter(|other| *other != r);
        lines.extend(others.map(|other| format!("ip route add 10.{other}.0.0/16 dev line{r} table {table}")));
    }
    lines.push("for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$filter; done".to_string());
    lines.join("\n")
}
