//! Applies the changes of the deployment's network settings.

mod addresses;
mod balancer;
mod domain;
mod edges;
mod mesh;
mod ports;
mod replays;
mod shared_port;
mod witness;

use crate::network::settings::NetworkChange;
use crate::record::refusal::Refusal;
use crate::record::{REGIONS, Record};
use crate::time::WallTime;

impl Record {
    pub(super) fn change_network(&mut self, at: WallTime, change: &NetworkChange) -> Result<(), Refusal> {
        match change {
            NetworkChange::SetSharedPort { port: None } => self.check_all_have_own_ports("the shared port")?,
            NetworkChange::SetDomain { domain: None } => self.check_all_have_own_ports("the domain")?,
            _ => {}
        }
        match change {
            NetworkChange::Begin => {}

            NetworkChange::SetSharedPort { port } => self.set_shared_port(at, *port)?,
            NetworkChange::SetBalancer { balancer } => self.set_balancer(at, balancer.as_ref())?,
            NetworkChange::AddPorts(range) => self.add_ports(at, *range)?,

            NetworkChange::Mesh(change) => self.change_mesh(at, change)?,

            NetworkChange::LimitKeepers { max } => self.limit_keepers(at, *max)?,
            NetworkChange::ChooseKeepers { chosen } => self.choose_keepers(at, chosen)?,

            NetworkChange::SetDomain { domain } => self.set_domain(at, domain.as_deref()),

            NetworkChange::PutAddress { name, address } => self.put_address(at, name, address)?,
            NetworkChange::RemoveAddress { name } => self.remove_address(at, name)?,

            NetworkChange::PutReplay { name, replay } => self.put_replay(at, name, replay)?,
            NetworkChange::RemoveReplay { name } => self.remove_replay(at, name)?,

            NetworkChange::AddEdgeToken { id, secret_sha256, expires_at, by } => {
                self.add_edge_token(at, *id, secret_sha256, *expires_at, *by)?
            }
            NetworkChange::AdmitEdge { token, id, edge } => self.admit_edge(at, *token, *id, edge)?,
            NetworkChange::RemoveEdge { id } => self.remove_edge(at, *id)?,

            NetworkChange::AddWitnessToken { id, secret_sha256, expires_at, by } => {
                self.add_witness_token(at, *id, secret_sha256, *expires_at, *by)?
            }
            NetworkChange::AdmitWitness { token, witness } => self.admit_witness(at, *token, witness)?,
        }
        self.begin_format(REGIONS);
        Ok(())
    }
}
