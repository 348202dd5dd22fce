//! An S3 server for one test.

use super::in_checkout;
use anyhow::Context;
use pgstead_cluster_tests::spawn_piped;
use std::io::{BufRead, BufReader, Write};
use std::process::Child;

/// The server, which ends with its standard input, and the options that name its bucket.
pub fn start_s3() -> anyhow::Result<(Child, String)> {
    let server = in_checkout("tests/cluster/s3.py").display().to_string();
    let mut s3 =
        spawn_piped(&in_checkout("target/python/bin/python"), &[&server]).context("run scripts/setup.sh test")?;
    let bucket = format!("--url s3://backups/prod --endpoint http://127.0.0.1:{}", answer(&mut s3)?);
    Ok((s3, format!("{bucket} --credentials-file @/s3 --recovery-key-file @/key")))
}

/// The pattern is a regular expression for the path, a space, and the range or `whole`.
pub fn refuse_reads(s3: &mut Child, pattern: &str) -> anyhow::Result<()> {
    writeln!(s3.stdin.as_mut().context("it is piped")?, "{pattern}")?;
    answer(s3).map(drop)
}

fn answer(s3: &mut Child) -> anyhow::Result<String> {
    Ok(BufReader::new(s3.stdout.as_mut().context("it is piped")?)
        .lines()
        .next()
        .context("the S3 server has ended")??)
}
