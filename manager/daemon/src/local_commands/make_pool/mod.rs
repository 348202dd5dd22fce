//! `pgstead pool create`: creates an LVM pool on this host's disks. It needs no running daemon.

mod ballast;

use super::rotate_luks_key;
use super::rotate_luks_key::RotateKey;
use anyhow::{Context, bail};
use ballast::BallastCommand;
use clap::{Args, Subcommand};
use pgstead_types::Bytes;
use pgstead_types::size::VolumeSize;
use pgstead_types::spec::check_name;
use pgstead_volumes::{
    MakePoolError, PoolPlan, PoolProgress, PoolRequest, attach_loop_file, make_loop_file, make_pool, plan_loop_file,
    plan_pool,
};
use std::fmt::Write as _;
use std::io::{BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};

#[derive(Subcommand)]
pub enum PoolCommand {
    /// Create a pool from this host's disks: a volume group with a thin pool
    #[command(after_help = "Examples:\n  pgstead pool create nvme --device /dev/nvme1n1 --dry-run\n  \
        pgstead pool create nvme --device /dev/nvme1n1 --device /dev/nvme2n1\n  \
        pgstead pool create try --loop-file /var/lib/pgstead-try.img --size 20GB")]
    Create(CreatePool),
    /// Reserve space in a pool of this host, or release it when the pool is full
    #[command(subcommand)]
    Ballast(BallastCommand),
    /// Create a new key for the encrypted volumes in this host's pool. The daemon adds it to each volume and removes
    /// the old key
    #[command(
        after_help = "Examples:\n  pgstead pool rotate-key\n  pgstead pool rotate-key --pool nvme --config /etc/pgstead/node.toml"
    )]
    RotateKey(RotateKey),
}

#[derive(Args)]
pub struct CreatePool {
    /// The name of the pool and its volume group: 1 to 40 lower-case letters, digits and hyphens, beginning with a
    /// letter
    name: String,
    /// A whole disk or a partition; may be repeated
    #[arg(long, value_name = "DEVICE", required_unless_present = "loop_file")]
    device: Vec<PathBuf>,
    /// Create this file and use it as a disk, to try pools on a host with no spare disk
    #[arg(long, value_name = "FILE", requires = "size", conflicts_with_all = ["device", "wipe"])]
    loop_file: Option<PathBuf>,
    /// Size of the loop file, such as 20GB
    #[arg(long, value_name = "SIZE", requires = "loop_file")]
    size: Option<VolumeSize>,
    /// Erase the devices. Without this option, a device that holds any data is refused. A device is always refused if
    /// it is in use, or if other disks or hosts may need it (LVM, RAID, encryption, cluster file systems, ...)
    #[arg(long)]
    wipe: bool,
    /// Space to reserve for when the pool is full [default: 4% of the disks, at most 32 GiB]
    #[arg(long, value_name = "SIZE", conflicts_with = "no_ballast")]
    ballast: Option<VolumeSize>,
    /// Reserve no space
    #[arg(long)]
    no_ballast: bool,
    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

/// The name of the thin pool in a new volume group.
const THIN_POOL: &str = "pool";

pub fn run(command: PoolCommand) -> anyhow::Result<()> {
    match command {
        PoolCommand::Create(asked) => create(asked),
        PoolCommand::Ballast(command) => ballast::run(command),
        PoolCommand::RotateKey(asked) => rotate_luks_key::run(&asked),
    }
}

fn create(mut asked: CreatePool) -> anyhow::Result<()> {
    check_name("pool name", &asked.name)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut is_new_file = false;
    if let (Some(file), Some(size)) = (&asked.loop_file, asked.size) {
        if !rustix::process::geteuid().is_root() {
            return Err(MakePoolError::NotRoot.into());
        }
        if !runtime.block_on(plan_loop_file(file, size.0))? {
            println!(
                "This creates the file {} of {size} and uses it as the disk for the pool {}.",
                file.display(),
                asked.name
            );
            if asked.dry_run {
                println!("Nothing was changed.");
                return Ok(());
            }
            if !asked.yes {
                confirm(&asked.name)?;
            }
            is_new_file = make_loop_file(file, size.0)?;
        } else if asked.dry_run {
            println!(
                "The file {} is there already. The pool {} would be created in it, unless it exists.\nNothing was \
                 changed.",
                file.display(),
                asked.name
            );
            return Ok(());
        }
        asked.device.push(runtime.block_on(attach_loop_file(file))?);
    }
    let request = PoolRequest {
        group: asked.name.parse().context("the name is not valid for a volume group")?,
        pool: THIN_POOL.parse()?,
        devices: asked.device.clone(),
        wipe: asked.wipe,
        ballast: if asked.no_ballast { Some(Bytes(0)) } else { asked.ballast.map(|size| size.0) },
    };
    let plan = runtime.block_on(plan_pool(request))?;
    print!("{}", describe_plan(&asked.name, &plan));
    if asked.dry_run {
        println!("Nothing was changed.");
        return Ok(());
    }
    if plan.state == PoolProgress::Nothing && !asked.yes && !is_new_file {
        confirm(&asked.name)?;
    }
    runtime.block_on(make_pool(&plan))?;
    print!("{}", config_instructions(&asked.name, asked.loop_file.as_deref()));
    Ok(())
}

/// Returns the instructions for adding the new pool to `node.toml`.
fn config_instructions(name: &str, loop_file: Option<&Path>) -> String {
    let mut text = format!(
        "The pool {name} is there. To store members on it, add this to node.toml and restart the \
         daemon:\n\n[[pool]]\nname = \"{name}\"\ndriver = \"lvm\"\nvolume_group = \"{name}\"\nthin_pool = \
         \"{THIN_POOL}\"\n"
    );
    if let Some(file) = loop_file {
        let _ = writeln!(text, "loop_files = [{:?}]", file.display().to_string());
    }
    text += "\nWith several pools, give each a class (class = \"nvme\") that clusters can request (--storage-class \
         nvme). A node.toml without any pool\nimplies a \"dir\" pool in pools/default under data_dir: if members \
         are stored there, list that pool too.\n";
    text
}

fn describe_plan(name: &str, plan: &PoolPlan) -> String {
    let mut text = String::new();
    let (data, metadata, chunk, ballast) = (plan.data, plan.metadata, plan.chunk, plan.ballast);
    match plan.state {
        PoolProgress::Whole => {
            let _ = writeln!(text, "The pool {name} is there already.");
            return text;
        }
        PoolProgress::Group => {
            let _ = writeln!(
                text,
                "The volume group {name} is there already, from an attempt that was cut short. In it, this creates"
            );
        }
        PoolProgress::Nothing => {
            let _ = writeln!(text, "This creates the volume group {name} from");
            for device in &plan.devices {
                let holds = match device.holds.is_empty() {
                    true => "which holds nothing".to_string(),
                    false => format!("and DELETES what it holds: {}", device.holds.join(", ")),
                };
                let _ = writeln!(text, "  {}  {}, {holds}", device.path.display(), device.size);
            }
            let _ = writeln!(text, "and in it");
        }
    }
    let _ = writeln!(
        text,
        "  the thin pool {name}/{THIN_POOL}  {data} for data, {metadata} for metadata, chunks of {chunk}"
    );
    if ballast > Bytes(0) {
        let _ = writeln!(
            text,
            "  {ballast} of ballast, which `pgstead pool ballast release {name}` gives to the pool when it is full"
        );
    }
    let _ = writeln!(text, "The rest of the volume group is reserved for the pool's growth and for metadata repair.");
    text
}

fn confirm(name: &str) -> anyhow::Result<()> {
    let input = std::io::stdin();
    if !input.is_terminal() {
        bail!("creating the pool {name} needs an answer, but there is no terminal; give --yes if you are sure");
    }
    eprint!("Type {name} to continue: ");
    std::io::stderr().flush()?;
    let mut answer = String::new();
    input.lock().read_line(&mut answer)?;
    if answer.trim() != name {
        bail!("nothing was done: you did not type {name}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_volumes::DeviceInfo;

    #[test]
    fn the_plan_names_the_contents_that_would_be_deleted() {
        let device = |path: &str, holds: &[&str]| DeviceInfo {
            path: path.into(),
            size: Bytes(8 << 30),
            holds: holds.iter().map(ToString::to_string).collect(),
            number: 0,
        };
        let request = PoolRequest {
            group: "nvme".parse().unwrap(),
            pool: "pool".parse().unwrap(),
            devices: vec!["/dev/a".into(), "/dev/b".into()],
            wipe: true,
            ballast: None,
        };
        let mut plan = PoolPlan {
            request,
            devices: vec![device("/dev/a", &[]), device("/dev/b", &["gpt", "ext4"])],
            state: PoolProgress::Nothing,
            data: Bytes(14 << 30),
            metadata: Bytes(32 << 20),
            chunk: Bytes(128 << 10),
            ballast: Bytes(1 << 30),
        };
        let text = describe_plan("nvme", &plan);
        assert!(text.contains("/dev/a  8.0 GiB, which holds nothing"), "{text}");
        assert!(text.contains("/dev/b  8.0 GiB, and DELETES what it holds: gpt, ext4"), "{text}");
        assert!(text.contains("14.0 GiB for data, 32.0 MiB for metadata, chunks of 128.0 KiB"), "{text}");
        assert!(text.contains("1.0 GiB of ballast, which `pgstead pool ballast release nvme`"), "{text}");
        plan.state = PoolProgress::Group;
        assert!(!describe_plan("nvme", &plan).contains("/dev/a"));
    }
}
