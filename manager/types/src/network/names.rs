//! The names of a cluster under the deployment's domain. DNS, the shared port and certificates all use this one scheme.

/// What a name under the domain stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterName {
    pub cluster: String,
    pub meaning: Meaning,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Meaning {
    /// `app` and `eu.app`: the gateways of the leader's region, or of the named region.
    ReadWrite { region: Option<String> },
    /// `ro.app` and `eu.ro.app`: the same gateways. On the shared port, the name asks for a read-only session.
    ReadOnly { region: Option<String> },
    /// `leader.app`: the leader's own host.
    Leader,
    /// `replicas.app`: the standbys' own hosts.
    Replicas,
}

impl ClusterName {
    /// Ignores case and a final dot. The words `ro`, `leader` and `replicas` win over a region of that name.
    pub fn parse(name: &str, domain: &str) -> Option<Self> {
        let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
        let labels: Vec<&str> = name.strip_suffix(domain)?.strip_suffix('.')?.splitn(4, '.').collect();
        let (cluster, before) = labels.split_last().filter(|_| !labels.contains(&""))?;
        let meaning = match before {
            [] => Meaning::ReadWrite { region: None },
            ["ro"] => Meaning::ReadOnly { region: None },
            ["leader"] => Meaning::Leader,
            ["replicas"] => Meaning::Replicas,
            [region] => Meaning::ReadWrite { region: Some(region.to_string()) },
            [region, "ro"] => Meaning::ReadOnly { region: Some(region.to_string()) },
            _ => return None,
        };
        Some(Self { cluster: cluster.to_string(), meaning })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_gives_its_cluster_and_meaning_in_any_case() {
        let parse = |name: &str| ClusterName::parse(name, "pg.internal").map(|name| (name.cluster, name.meaning));
        let app = |meaning| Some(("app".to_string(), meaning));
        assert_eq!(parse("App.PG.internal."), app(Meaning::ReadWrite { region: None }));
        assert_eq!(parse("eu.app.pg.internal"), app(Meaning::ReadWrite { region: Some("eu".into()) }));
        assert_eq!(parse("eu.ro.app.pg.internal"), app(Meaning::ReadOnly { region: Some("eu".into()) }));
        assert_eq!(parse("leader.app.pg.internal"), app(Meaning::Leader));
        for other in ["pg.internal", "appg.internal", ".pg.internal", "a.b.app.pg.internal", "a.b.ro.app.pg.internal"] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
