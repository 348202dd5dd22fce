//! The binary must start on Red Hat Enterprise Linux 9, which has glibc 2.34.

use anyhow::ensure;
use pgstead_cluster_tests::{pgstead_binary, run};
use std::path::Path;

const CHECK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/check-glibc.sh");

mod quick {
    use super::*;

    #[tokio::test]
    async fn the_binary_needs_no_newer_glibc_than_red_hat_9_has() -> anyhow::Result<()> {
        let binary = pgstead_binary()?.display().to_string();
        run(Path::new(CHECK), &[binary.as_str()], &[]).await?.output()?;
        let refused = run(Path::new(CHECK), &[binary.as_str(), "2.17"], &[]).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains("expected at most GLIBC_2.17"), "{refused:?}");
        Ok(())
    }
}
