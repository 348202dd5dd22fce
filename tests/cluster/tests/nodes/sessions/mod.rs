//! Sessions that outlive their Postgres or their gateway process, on real nodes.

mod balancer;
mod gateway_upgrade;
mod planned_changes;
mod pool_socket;
mod replicas;
