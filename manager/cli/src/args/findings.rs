//! `pgstead findings`, as it is typed.

use clap::Args;
use pgstead_types::Severity;

#[derive(Args, Clone, Debug)]
pub struct FindingsArgs {
    /// Only findings of this severity or a higher one: info, warning or error
    #[arg(long, value_name = "SEVERITY", value_parser = parse_severity)]
    pub severity: Option<Severity>,
    /// Only findings with this code, such as pool_full
    #[arg(long, value_name = "CODE")]
    pub code: Option<String>,
    /// Only findings about this cluster, its members' nodes, or the quorum
    #[arg(long, value_name = "CLUSTER")]
    pub cluster: Option<String>,
    /// Only findings about this node or its members
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}

fn parse_severity(text: &str) -> Result<Severity, &'static str> {
    match text {
        "info" => Ok(Severity::Info),
        "warning" => Ok(Severity::Warning),
        "error" => Ok(Severity::Error),
        _ => Err("expected info, warning or error"),
    }
}
