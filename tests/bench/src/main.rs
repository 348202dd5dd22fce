//! `bench NAME` runs the benchmark of `make bench-NAME`. Its options come from the environment, as the Makefile passes them on.

mod calm;
mod console;
mod failover;
mod figures;
mod gateway;
mod history;
mod idle_usage;
mod logins;
mod outage;
mod regions;
mod runtimes;
mod scale;
mod upgrade;
mod volumes;

type Benchmark = fn() -> anyhow::Result<()>;

const BENCHMARKS: [(&str, Benchmark); 11] = [
    ("calm", calm::main),
    ("console", console::main),
    ("failover", failover::main),
    ("gateway", gateway::main),
    ("history", history::main),
    ("logins", logins::main),
    ("regions", regions::main),
    ("runtimes", runtimes::main),
    ("scale", scale::main),
    ("upgrade", upgrade::main),
    ("volumes", volumes::main),
];

fn main() -> anyhow::Result<()> {
    let asked: Vec<_> = std::env::args_os().skip(1).collect();
    match BENCHMARKS.iter().find(|(name, _)| asked == [*name]) {
        Some((_, run)) => run(),
        None => {
            anyhow::bail!("expected one argument, which is one of: {}", BENCHMARKS.map(|(name, _)| name).join(", "))
        }
    }
}
