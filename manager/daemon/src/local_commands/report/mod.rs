//! `pgstead report`: writes one archive for a bug report. Whatever cannot be read is named in the archive, and fails nothing else.
//!
//! `deployment` reads the API, and `this_host` reads local files. `archive` takes no text that `redact` has not seen.

mod archive;
mod deployment;
mod redact;
mod this_host;

use anyhow::{Context, bail};
use archive::Archive;
use clap::Args;
use pgstead_cli::{GlobalArgs, Output, one_line};
use pgstead_types::WallTime;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

#[derive(Args)]
pub struct ReportArgs {
    /// The new file for the archive [default: pgstead-report-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Take the details and logs of this cluster; may be repeated [default: the 20 worst]
    #[arg(long, value_name = "CLUSTER")]
    cluster: Vec<String>,
    /// The node's configuration
    #[arg(long, default_value = "/etc/pgstead/node.toml", env = "PGSTEAD_CONFIG")]
    config: PathBuf,
}

pub fn run(args: &ReportArgs, global: &GlobalArgs) -> anyhow::Result<()> {
    let now = WallTime::now();
    let time: String =
        now.to_string().chars().take("2026-11-29T02:00:00".len()).filter(|c| !"-:".contains(*c)).collect();
    let name = format!("pgstead-report-{time}");
    let path = args.save.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let mut archive = Archive::new(name, now);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if path.symlink_metadata().is_ok() {
        bail!("{} exists; name a new file with --save", path.display());
    }
    // A full archive drops the last files, and those are the logs of the least troubled clusters.
    archive.add_text("versions.txt", &this_host::versions());
    runtime.block_on(Box::pin(async {
        this_host::collect(&mut archive, &args.config).await;
        deployment::collect(&mut archive, global, &args.cluster).await;
    }));
    // Dropping it would wait for the lookup of a name that was given up.
    runtime.shutdown_background();
    if archive.count_files() == 1 {
        bail!(
            "there is nothing to report; give a profile, or run the command as root on a host. {}",
            archive.missing().join(". ")
        );
    }

    let cannot_write = || format!("cannot write {}; name another file with --save", path.display());
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).with_context(cannot_write)?;
    let written = archive.write(file).inspect_err(|_| {
        // The first error says more than a failure to remove the part.
        let _ = fs::remove_file(&path);
    });
    written.with_context(cannot_write)?;
    let saved = path.display().to_string();
    match global.output {
        Output::Json => println!("{}", serde_json::json!({ "saved": saved, "missing": archive.missing() })),
        Output::Table => {
            for missing in archive.missing() {
                eprintln!("warning: the report lacks {}", one_line(missing));
            }
            println!("The report is in {saved}. It has names, addresses and settings; read it before you send it.");
        }
    }
    Ok(())
}
