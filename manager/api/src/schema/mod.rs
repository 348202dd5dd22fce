//! What describes a type in `docs/openapi.json`: the derives, and mirrors of the types that other crates define.
//! Only this crate's unit tests compile the mirrors and expand the derives, because they write that file.

#[cfg(test)]
mod autoscale;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod gateway;
#[cfg(test)]
mod host_rules;
#[cfg(test)]
mod io_limits;
#[cfg(test)]
mod join;
#[cfg(test)]
mod log;
#[cfg(test)]
mod objects;
#[cfg(test)]
mod quotas;
#[cfg(test)]
mod spec;

#[cfg(not(test))]
pub(crate) use pgstead_api_macros::{IntoParams, ToSchema};
#[cfg(test)]
pub(crate) use {
    autoscale::AutoscaleSchema,
    clients::{ClientRulesSchema, TlsSchema},
    gateway::GatewaySchema,
    host_rules::HostRuleSchema,
    io_limits::IoLimitsSchema,
    join::{JoinAnswerSchema, JoinRequestSchema},
    log::LogSchema,
    objects::{DatabaseSchema, RoleSchema},
    quotas::QuotasSchema,
    spec::SpecSchema,
    utoipa::{IntoParams, ToSchema},
};
