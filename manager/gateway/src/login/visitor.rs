//! A client as its address, handshake and start-up packet describe it. This file judges it by the cluster's rules, and chooses the
//! certificate with which the gateway introduces it to a member.

use super::choices::{self, Choices};
use super::door::Door;
use super::lookup::{Lookup, Verifiers};
use crate::connections::member::{self, ConnectError, Greeted, Member, Rejection};
use crate::protocol::startup::Startup;
use crate::protocol::wire::Fatal;
use crate::routing_table::{Access, Cluster};
use crate::tls::server::{Handshake, ServerTls};
use crate::tls::signer::Subject;
use pgstead_types::spec::clients::{Client, Method, Verdict};
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{ClusterId, WallTime};
use std::net::IpAddr;
use std::sync::{Arc, Weak};

pub struct Visitor {
    /// An IPv4 address has its own form here, also on an IPv6 socket.
    pub address: IpAddr,
    pub startup: Startup,
    /// `None` for a client without TLS.
    pub handshake: Option<Handshake>,
    pub door: Door,
}

/// A client that may be introduced to a member. With the method `cert`, its certificate was valid at this time.
#[derive(Clone, Copy)]
pub struct Cleared(Method, WallTime);

impl Cleared {
    pub fn method(self) -> Method {
        self.0
    }
}

/// Clients with equal keys may share backends. Each client is still judged by the rules, with its own address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PoolKey {
    pub cluster: ClusterId,
    /// The start-up packet without `application_name`.
    packet: Arc<[u8]>,
}

impl Visitor {
    /// Combines the client's options with its role's and the cluster's. Refuses options that contradict each other or the spec.
    pub fn choose(&self, cluster: &Cluster, access: Access) -> Result<Choices, Fatal> {
        choices::choose(&self.startup, &cluster.route.sessions, access).map_err(|why| Fatal::new("22023", why))
    }

    pub fn pool_key(&self, cluster: &Cluster) -> PoolKey {
        PoolKey { cluster: cluster.route.cluster, packet: self.startup.pool_key().into() }
    }

    /// Whether the client asks to be treated as a follower. Its certificate is not checked yet.
    pub fn is_follower(&self) -> bool {
        self.startup.user == pgstead_types::followers::FOLLOWER_ROLE
    }

    /// Refuses a door that the cluster has not opened, and the address of a locked-out host.
    pub fn judge_origin(&self, cluster: &Cluster) -> Result<(), String> {
        self.door.judge(cluster)?;
        let address = self.address.to_canonical();
        if cluster.route.access.denied.contains(&address) {
            return Err(format!("{address} belonged to a node that was locked out, so its connections are refused"));
        }
        Ok(())
    }

    /// Returns the role's login method, or why the rules refuse the client.
    pub fn judge(&self, cluster: &Cluster) -> Result<Method, String> {
        self.judge_origin(cluster)?;
        let Startup { user, database, .. } = &self.startup;
        let client = Client { address: self.address, role: user, database, uses_tls: self.handshake.is_some() };
        match cluster.route.access.clients.judge(&client) {
            Verdict::Admitted { method, .. } => Ok(method),
            Verdict::Refused { why } => Err(why),
        }
    }

    /// Judges by the rules, and checks the certificate of a role with the method `cert`.
    pub fn try_clear(&self, cluster: &Cluster) -> Result<Cleared, Fatal> {
        let method = self.judge(cluster).map_err(|why| Fatal::new("28000", why))?;
        let now = WallTime::now();
        if method == Method::Cert {
            self.check_certificate(cluster, now).map_err(|why| {
                let role = &self.startup.user;
                Fatal::new("28000", format!("role \"{role}\" needs a valid client certificate: {why}"))
                    .hint("Set sslcert and sslkey. The certificate's common name must be the role's name.")
            })?;
        }
        Ok(Cleared(method, now))
    }

    /// Judges an open session. A certificate is checked for the time of the login, so its expiry ends no session.
    /// `checked` remembers the CAs that accepted it last, because most changes of the routes keep them.
    pub fn judge_again(
        &self,
        cleared: Cleared,
        cluster: &Cluster,
        checked: &mut Weak<ServerTls>,
    ) -> Result<(), String> {
        let (method, role) = (self.judge(cluster)?, &self.startup.user);
        let Cleared(Method::Cert, logged_in_at) = cleared else { return Ok(()) };
        if method != Method::Cert {
            return Err(format!("role \"{role}\" no longer has the method cert"));
        }
        let current = cluster.tls.as_ref().map(|tls| Arc::downgrade(&tls.server));
        if !current.as_ref().is_some_and(|current| current.ptr_eq(checked)) {
            self.check_certificate(cluster, logged_in_at)
                .map_err(|why| format!("the certificate of role \"{role}\" is no longer accepted: {why}"))?;
            *checked = current.unwrap_or_default();
        }
        Ok(())
    }

    fn check_certificate(&self, cluster: &Cluster, at: WallTime) -> Result<(), String> {
        let handshake = self.handshake.as_ref().ok_or("the client does not use TLS")?;
        let client_ca = cluster.tls.as_ref().and_then(|tls| tls.server.client_ca.as_ref());
        let client_ca = client_ca.ok_or("the cluster has no usable clients.client_ca")?;
        client_ca.check(&handshake.presented, &self.startup.user, at).map_err(|why| why.to_string())
    }

    /// Returns `None` while the cluster's members do not let gateways read verifiers.
    pub fn lookup<'a>(&self, verifiers: &'a Verifiers, cluster: &'a Cluster, member: &'a Member) -> Option<Lookup<'a>> {
        let signer = cluster.signer_from(TrustStage::BothTrusted)?;
        let key = (cluster.route.cluster, self.startup.user.clone());
        Some(Lookup { verifiers, key, cluster, member, signer, from: self.address })
    }

    /// Reads the role's verifier in advance, if the login will probably need it.
    pub async fn prefetch(&self, cleared: Cleared, verifiers: &Verifiers, cluster: &Cluster, member: &Member) {
        if cleared.0 == Method::Scram
            && cluster.route.access.stage >= TrustStage::OwnLeaves
            && let Some(lookup) = self.lookup(verifiers, cluster, member)
        {
            lookup.prefetch().await;
        }
    }

    /// The name of this client in the gateway's certificate.
    pub fn subject(&self, cleared: Cleared) -> Subject {
        match cleared.0 {
            Method::Cert => Subject::Proven(self.address, self.startup.user.clone()),
            Method::Scram | Method::Md5 | Method::Ldap => Subject::Client(self.address),
        }
    }
}

/// Sends a start-up packet to a member, over a connection with a certificate for `subject`.
pub async fn greet_as(
    subject: Subject,
    startup: &Startup,
    cluster: &Cluster,
    member: &Member,
    rejection: Rejection,
) -> Result<Greeted, ConnectError> {
    if let Some(signer) = cluster.signer_from(TrustStage::OwnLeaves) {
        match member::greet(&member.showing(signer, subject)?, startup, rejection).await {
            // The member has not loaded this node's root. Without rules, the certificate only tells it the client's address.
            Err(why @ ConnectError::Distrusts { .. }) if cluster.route.access.clients.is_default() => {
                tracing::debug!(%why, "connects without a client certificate");
            }
            greeted => return greeted,
        }
    }
    member::greet(member, startup, rejection).await
}
