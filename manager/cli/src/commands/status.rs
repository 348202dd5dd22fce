//! `pgstead status` and `pgstead findings`.

use crate::args::FindingsArgs;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::Code;
use pgstead_api::client::{Client, FindingQuery};
use pgstead_types::{FindingCode, Severity};

pub(super) async fn overview(client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (nodes, clusters, edges) = (client.nodes().await?, client.clusters().await?, client.edges().await?);
    let findings = match client.findings(FindingQuery { severity: Some(Severity::Warning), ..Default::default() }).await
    {
        Ok(listed) => listed.items,
        // A node of an older release has only the nodes' findings.
        Err(error) if error.code() == Some(Code::NoSuchRoute) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    // That finding is only an info, so the list above lacks it.
    let code = FindingCode::NoBackups;
    let query = FindingQuery { code: Some(code.as_str()), ..Default::default() };
    let exposed = client.findings(query).await.map(|listed| listed.items).unwrap_or_default();
    let without_backups = exposed.into_iter().filter_map(|finding| finding.cluster).collect();
    screen.show(&render::Status { nodes, edges, clusters, findings, without_backups }, render::status)
}

pub(super) async fn findings(args: &FindingsArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let query = FindingQuery {
        severity: args.severity,
        code: args.code.as_deref(),
        cluster: args.cluster.as_deref(),
        node: args.node.as_deref(),
    };
    let listed = client.findings(query).await?;
    screen.show(&listed, render::findings_with_remedies)?;
    if !listed.observed {
        screen.warn("no controller answers, so the findings about nodes and members are missing")?;
    }
    Ok(())
}
