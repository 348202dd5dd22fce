//! Lets the gateways take over the ports of the old servers, so that applications and balancers need no change.
//!
//! They do so only after the promotion. Until then, a closed port is the proof that an old server has stopped.

use super::context::{Adoption, OldPorts};
use pgstead_api::BalancerBody;
use pgstead_cli::adoption::{Difference, Running};
use pgstead_cli::{Exit, Failure, Screen};
use std::net::IpAddr;

impl Adoption<'_> {
    /// Adds the ways in which the old addresses will stop working.
    pub async fn plan_old_ports(
        &self,
        running: &Running,
        found: &mut Vec<Difference>,
    ) -> Result<Option<OldPorts>, Failure> {
        let rest_api = self.patroni.as_ref().map(|patroni| &patroni.config["restapi"]);
        let checks = rest_api.and_then(|api| api["listen"].as_str()?.rsplit_once(':')?.1.parse().ok());
        let postgres = self.address.hosts.first().map_or(0, |host| host.port);
        let (balancer, shared) = (self.client.balancer().await?, self.client.shared_port().await?.port);
        let is_own = balancer.cluster.as_deref() == Some(self.name) && balancer.host_port == Some(postgres);
        let why = if self.address.hosts.iter().any(|host| host.port != postgres) {
            Some("the old servers have different ports")
        } else if balancer.health_port.or(balancer.host_port).is_some() && !is_own {
            Some("`pgstead balancer` is in use already")
        } else {
            shared
                .filter(|port| *port == postgres || Some(*port) == checks)
                .map(|_| "one of their ports is the shared port")
        };
        if let Some(why) = why {
            let problem = format!("the old addresses and health checks stop working, because {why}");
            let remedy = "give clients both sides first, with `pgstead cluster connection --with-source`";
            found.push(Difference::new("port", problem, remedy));
            return Ok(None);
        }
        if rest_api.is_some_and(|api| api["certfile"].is_string()) {
            let problem = "Patroni answers health checks over HTTPS, and the gateways answer them over plain HTTP";
            found.push(Difference::new("https-checks", problem, "remove check-ssl from the balancer at the last step"));
        }
        let host = self.node.listen_host();
        let local = running.clients.iter().find(|client| client.address.is_some_and(|address| address.is_loopback()));
        let has_loopback =
            host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback() || address.is_unspecified());
        if let Some(client) = local.filter(|_| !has_loopback) {
            let problem =
                format!("{} is connected over the loopback address, on which no gateway listens", client.role);
            found.push(Difference::new(
                "loopback",
                problem,
                format!("let such clients dial their host's address, here {host}"),
            ));
        }
        Ok(Some(OldPorts { postgres, checks }))
    }

    pub async fn open_old_ports(&self, ports: OldPorts, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let body = BalancerBody {
            health_port: Some(ports.checks.unwrap_or(0)),
            cluster: Some(self.name.to_string()),
            host_port: Some(ports.postgres),
            ..BalancerBody::default()
        };
        // The comparison after the cutover reports ports that stay closed.
        let open = async || match self.client.balancer().await? {
            view if view.health_port.or(view.host_port).is_some() => Ok(Vec::new()),
            _ => match self.client.enable_balancer(&body).await.map_err(Failure::from) {
                Err(why) if matches!(why.exit, Exit::Refused | Exit::Usage) => Ok(vec![why.message]),
                opened => opened.map(|view| view.warnings),
            },
        };
        self.until(screen, open).await?.iter().try_for_each(|text| screen.warn(text))
    }

    pub async fn has_old_ports(&self) -> Result<bool, Failure> {
        let view = self.client.balancer().await?;
        Ok(view.host_port.is_some() && view.cluster.as_deref() == Some(self.name))
    }

    /// The old servers need their ports back.
    pub async fn close_old_ports(&self) -> Result<(), Failure> {
        if self.has_old_ports().await? {
            self.client.disable_balancer().await?;
        }
        Ok(())
    }
}
