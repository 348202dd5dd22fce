//! Transaction pooling: backends that clients share between transactions, and the limits of roles.
//! `queue` decides who is next, `reset` keeps one client's state from the next, and `statements` carries prepared statements.
//! `session::pooled` drives all this for one client. What clients may rely on: `docs/connect/gateway-contract.md`.

mod caretaker;
mod forwarding;
mod queue;
mod rate_limit;
mod reset;
mod setup;
mod shared_backend;
mod slots;
mod statements;
mod tenant;

pub use forwarding::{ReplayWrites, goes_to_leader};
pub use queue::{Kind, Request};
pub use rate_limit::{RateLimit, RateLimits, Turn};
pub use reset::Reset;
pub use setup::Setup;
pub use shared_backend::{Audit, ResetError, SharedBackend, Tally, reports_the_same};
pub use slots::{Granted, Pool, PoolName, Slot};
pub use statements::{Context, Shelf, Statements, Translator};
pub use tenant::Tenant;

use crate::backend::Way;
use crate::login::credential::Credential;
use crate::login::oids::Oids;
use crate::protocol::startup::Startup;
use crate::routing_table::{Cluster, RouteTable, Target};
use crate::state::{Catalogs, shorten};
use caretaker::Caretaker;
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::watch;

/// All pools of a gateway. A pool exists for as long as it has a client or a backend.
pub struct Pools {
    pools: Mutex<HashMap<PoolName, Weak<Pool>>>,
    routes: watch::Receiver<Arc<RouteTable>>,
    catalogs: Arc<Catalogs>,
    suspects: watch::Sender<BTreeSet<PoolName>>,
    schema_changes: AtomicU64,
}

impl Pools {
    pub fn new(routes: watch::Receiver<Arc<RouteTable>>, catalogs: Arc<Catalogs>) -> Self {
        let (pools, suspects, schema_changes) = Default::default();
        Self { pools, routes, catalogs, suspects, schema_changes }
    }

    /// The pool of a client that has logged in.
    pub fn join(&self, cluster: &Cluster, startup: &Startup) -> Arc<Pool> {
        let name = (cluster.route.cluster, startup.user.clone(), startup.database.clone());
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        let pool = pools.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let pool = Arc::new(Pool::new(name.clone(), self.suspects.clone()));
            let caretaker = Caretaker { routes: self.routes.clone(), catalogs: self.catalogs.clone(), reader: None };
            tokio::spawn(caretaker.run(Arc::downgrade(&pool), pool.stirred.clone()));
            pools.retain(|_, pool| pool.strong_count() > 0);
            pools.insert(name, Arc::downgrade(&pool));
            pool
        });
        pool.resize(cluster);
        pool
    }

    /// The pools in which an audit has found state that no request had announced.
    pub fn hidden_state(&self) -> watch::Receiver<BTreeSet<PoolName>> {
        self.suspects.subscribe()
    }

    /// Counts the transactions with DDL. A session that sees another count asks for its database's catalog again.
    pub fn schema_changes(&self) -> u64 {
        self.schema_changes.load(Ordering::Acquire)
    }

    pub fn note_schema_change(&self) {
        self.schema_changes.fetch_add(1, Ordering::Release);
    }
}

/// Clients of equal kinds start with equal settings, so `RESET` gives each of them its own. The OIDs are a part of the kind,
/// because a new role or database with an old name must not get the backends of the old one.
pub fn calc_kind(startup: &Startup, credential: &Credential, oids: Oids, target: &Target, way: Way) -> Kind {
    let digest = Sha256::new()
        .chain_update(credential.fingerprint())
        .chain_update(oids.role.to_be_bytes())
        .chain_update(oids.database.to_be_bytes())
        .chain_update(oids.defaults.to_be_bytes())
        .chain_update([u8::from(way.read_only), u8::from(target.leads.is_some())])
        .chain_update(target.leads.map_or(0, |epoch| epoch.0).to_be_bytes())
        .chain_update(startup.pool_key());
    Kind(shorten(digest))
}
