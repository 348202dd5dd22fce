//! Delays and drops the packets between regions, without the kernel's netem. Each node routes the hosts of other regions into a TUN
//! device. This process reads a packet there, holds it for half the round trip, and writes it to the device of its destination.
//!
//! The runner sends a [`Plan`], and gets [`READY`] once the devices exist. Its next line starts the lines' faults: loss, a
//! limited rate, and breaks.

use super::breaks::{Breaks, Ends};
use super::lifeline::Lifeline;
use super::order::READY;
use super::tun;
use crate::drill::lines::{Line, pair};
use anyhow::Context;
use pgstead_types::Tick;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Above the devices' MTU of 1500.
const PACKET_BYTES_MAX: usize = 2048;
/// On the way from one node to another: 12 MB, twice TCP's largest window. Further packets are dropped, as by a full router.
const HELD_MAX: usize = 8192;
/// A thin line drops the packets that would wait longer than this, as a router with a full queue does.
const QUEUE_MAX: Duration = Duration::from_millis(200);
/// From one device at a time, so that a bulk copy does not hold up the packets that are due.
const BURST_MAX: usize = 64;

/// One entry for each node.
pub type Plan = Vec<Node>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    pub address: Ipv4Addr,
    pub region: String,
    /// To the nodes that it reaches through its device.
    pub lines: BTreeMap<Ipv4Addr, Line>,
}

/// Of the node with this address, until it is moved to that node's namespace.
pub fn device_name(address: Ipv4Addr) -> String {
    format!("line{}", address.octets()[3])
}

pub async fn keep_lines(runner: &mut Lifeline) -> anyhow::Result<()> {
    let Some(plan) = runner.next().await else { return Ok(()) };
    let plan: Plan = serde_json::from_str(&plan)?;
    let devices: std::io::Result<Vec<_>> = plan.iter().map(|node| tun::create(&device_name(node.address))).collect();
    let devices = devices.with_context(|| format!("cannot create a device with {}", tun::DEVICE))?;
    let loses = Arc::new(AtomicBool::new(false));
    let (told, (failed, mut failure)) = (loses.clone(), tokio::sync::oneshot::channel());
    // A thread of its own: the runtime's timers are too coarse. It ends with the process.
    std::thread::spawn(move || failed.send(carry(&devices, Ways::of(&plan), &told)).ok());
    runner.say(READY);
    loop {
        tokio::select! {
            line = runner.next() => match line {
                Some(_) => loses.store(true, Ordering::Relaxed),
                None => return Ok(()),
            },
            ended = &mut failure => match ended?.context("cannot wait for packets")? {},
        }
    }
}

fn carry(devices: &[OwnedFd], mut ways: Ways, loses: &AtomicBool) -> rustix::io::Result<!> {
    let mut packet = [0; PACKET_BYTES_MAX];
    let mut open: Vec<usize> = (0..devices.len()).collect();
    loop {
        // A device that is down loses the packet, as a line would.
        ways.deliver(Tick::now(), |to, packet| rustix::io::write(&devices[to], packet).map_or((), drop));
        let wait = ways.next_due().and_then(|due| Timespec::try_from(due.since(Tick::now())).ok());
        let mut polled: Vec<_> = open.iter().map(|node| PollFd::new(&devices[*node], PollFlags::IN)).collect();
        rustix::io::retry_on_intr(|| poll(&mut polled, wait.as_ref()))?;
        let mut events = polled.iter().map(PollFd::revents);
        open.retain(|node| {
            let events = events.next().unwrap_or(PollFlags::empty());
            for _ in (0..BURST_MAX).take_while(|_| events.contains(PollFlags::IN)) {
                match rustix::io::read(&devices[*node], &mut packet) {
                    Ok(length) => ways.take(*node, &packet[..length], Tick::now(), loses.load(Ordering::Relaxed)),
                    Err(_) => break,
                }
            }
            // The device ends with its node's namespace.
            !events.contains(PollFlags::ERR)
                || rustix::io::read(&devices[*node], &mut packet) != Err(rustix::io::Errno::BADFD)
        });
    }
}

/// The packets on their way, by the sender's place in the plan and the destination.
struct Ways {
    ways: BTreeMap<(usize, Ipv4Addr), Way>,
    /// State of an xorshift generator.
    luck: u64,
    breaks: Breaks,
}

struct Way {
    line: Line,
    /// The destination's place in the plan.
    to: usize,
    ends: Ends,
    /// When a thin line has sent all that it holds.
    free_at: Tick,
    held: VecDeque<(Tick, Vec<u8>)>,
}

impl Ways {
    fn of(plan: &Plan) -> Self {
        let mut ways = BTreeMap::new();
        for (from, sender) in plan.iter().enumerate() {
            for (to, receiver) in plan.iter().enumerate() {
                let (ends, free_at) = (pair(&sender.region, &receiver.region), Tick::default());
                let line = sender.lines.get(&receiver.address);
                let way = line.map(|line| Way { line: *line, to, ends, free_at, held: VecDeque::new() });
                ways.extend(way.map(|way| ((from, receiver.address), way)));
            }
        }
        let breaking = ways.values().filter_map(|way: &Way| Some((way.ends.clone(), way.line.longest_break?)));
        Self { breaks: Breaks::new(breaking.collect()), ways, luck: 0x9E37_79B9_7F4A_7C15 }
    }

    /// Anything but an IPv4 packet to another node is dropped.
    fn take(&mut self, from: usize, packet: &[u8], now: Tick, loses: bool) {
        let Some(header) = packet.first_chunk::<20>().filter(|header| header[0] >> 4 == 4) else { return };
        let destination = Ipv4Addr::new(header[16], header[17], header[18], header[19]);
        let Some(way) = self.ways.get_mut(&(from, destination)) else { return };
        self.luck ^= self.luck << 13;
        self.luck ^= self.luck >> 7;
        self.luck ^= self.luck << 17;
        let is_lost = loses && self.luck % 1_000_000 < u64::from(way.line.loss_per_million);
        let is_broken = loses && self.breaks.broken(now) == Some(&way.ends);
        if is_lost || is_broken || way.held.len() >= HELD_MAX || way.free_at.since(now) > QUEUE_MAX {
            return;
        }
        let rate = way.line.bits_per_second.filter(|_| loses);
        let sending_ns = rate.map_or(0, |rate| packet.len() as u64 * 8_000_000_000 / rate);
        way.free_at = way.free_at.max(now) + Duration::from_nanos(sending_ns);
        way.held.push_back((way.free_at + way.line.rtt / 2, packet.to_vec()));
    }

    fn next_due(&self) -> Option<Tick> {
        self.ways.values().filter_map(|way| Some(way.held.front()?.0)).min()
    }

    fn deliver(&mut self, now: Tick, mut write: impl FnMut(usize, &[u8])) {
        for way in self.ways.values_mut() {
            while let Some((_, packet)) = way.held.pop_front_if(|(due, _)| *due <= now) {
                write(way.to, &packet);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends packets from the first node to the second at time 0, and counts those that have arrived at each of these times.
    fn arrivals(packet: &[u8], sent: usize, loses: bool, at_ms: [u64; 2]) -> [usize; 2] {
        let line = Line { rtt: Duration::from_millis(300), loss_per_million: 100_000, ..Line::default() };
        let node = |own, other| Node {
            address: [198, 18, 0, own].into(),
            region: String::new(),
            lines: [([198, 18, 0, other].into(), line)].into(),
        };
        let mut ways = Ways::of(&vec![node(1, 2), node(2, 1)]);
        (0..sent).for_each(|_| ways.take(0, packet, Tick::default(), loses));
        at_ms.map(|ms| {
            let mut count = 0;
            ways.deliver(Tick::from_millis(ms), |to, bytes| count += usize::from(to == 1 && bytes == packet));
            count
        })
    }

    #[test]
    fn packets_arrive_after_half_the_round_trip_unless_they_are_lost() {
        let packet = [&[0x45; 16][..], &[198, 18, 0, 2]].concat();
        assert_eq!(arrivals(&packet, 5000, false, [149, 150]), [0, 5000]);
        assert_eq!(arrivals(&packet, HELD_MAX + 9, false, [149, 150]), [0, HELD_MAX]);
        let [_, arrived] = arrivals(&packet, 5000, true, [149, 150]);
        assert!((4400..4600).contains(&arrived), "{arrived}");
        assert_eq!(arrivals(&packet[..19], 5, false, [150, 900]), [0, 0]);
    }
}
