//! Starts an S3 server for one test, and tells that server which reads to refuse.

use super::in_checkout;
use anyhow::Context;
use pgstead_cluster_tests::spawn_piped;
use std::io::{BufRead, BufReader, Write};
use std::process::Child;

/// Starts the mock S3 server, which exits when its stdin closes. Returns the process and the command-line options for its bucket.
pub fn start_s3() -> anyhow::Result<(Child, String)> {
    let (s3, port) = start_server("s3.py", &[])?;
    let bucket = format!("--url s3://backups/prod --endpoint http://127.0.0.1:{port}");
    Ok((s3, format!("{bucket} --credentials-file @/s3 --recovery-key-file @/key")))
}

/// Runs a script of `tests/cluster` that serves the bucket `backups`. Returns the process and its port.
pub fn start_server(script: &str, arguments: &[&str]) -> anyhow::Result<(Child, String)> {
    let script = in_checkout("tests/cluster").join(script).display().to_string();
    let mut s3 = spawn_piped(&in_checkout("target/python/bin/python"), &[&[script.as_str()][..], arguments].concat())
        .context("run scripts/setup.sh test")?;
    let port = answer(&mut s3)?;
    Ok((s3, port))
}

/// Makes the S3 server refuse reads that match a regular expression. The matched text is the path, a space, and the byte range or `whole`.
pub fn refuse_reads(s3: &mut Child, pattern: &str) -> anyhow::Result<()> {
    tell(s3, pattern)
}

/// Gives a server one line of input, and waits until it is in force.
pub fn tell(server: &mut Child, line: &str) -> anyhow::Result<()> {
    writeln!(server.stdin.as_mut().context("it is piped")?, "{line}")?;
    answer(server).map(drop)
}

fn answer(s3: &mut Child) -> anyhow::Result<String> {
    Ok(BufReader::new(s3.stdout.as_mut().context("it is piped")?)
        .lines()
        .next()
        .context("the S3 server has ended")??)
}
