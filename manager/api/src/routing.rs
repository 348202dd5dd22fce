//! A route as a plain value: its handler, and the facts that the middleware acts on. `routes` has the table of them.
//!
//! All handlers have one type here, so axum's generic services are compiled once and not for each of them.

use crate::app::App;
use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use pgstead_types::access::tokens::Role;

pub(crate) use pgstead_api_macros::route;

/// How a token's scope applies to a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    /// The token's scope must be the deployment.
    Deployment,
    /// The token's scope must be the deployment or a project. The route keeps a project's token within that project.
    Project,
    /// The `{cluster}` in the path must be in the scope.
    Cluster,
    /// Like `Cluster`, but the name may be that of a cluster which the route creates, or plans to create.
    NewCluster,
    /// Like `Cluster`, but the route also finds a cluster that only a repository remembers. That needs an admin.
    Archive,
    /// Like `Cluster`, but the route also finds a removed cluster in the nodes' history. It then checks the scope itself.
    History,
    /// Any scope. The route leaves out everything for which `Caller::sees` is false.
    Filtered,
    /// The request has no access token. Its body has the proof: a join token, or a code of single sign-on.
    NoToken,
}

impl Reach {
    pub(crate) fn names_cluster(self) -> bool {
        matches!(self, Self::Cluster | Self::NewCluster | Self::Archive | Self::History)
    }
}

/// The node that answers a route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answerer {
    /// The node that is asked, from its copy of the record.
    Local,
    /// The controller: for writes, and for reads with observations in them.
    Controller,
    /// The controller, if it is prompt. Status pages repeat this read, and an answer without observations is better than a late one.
    Polled,
    /// A controller other than the `{node}` in the path, which may be compromised. No peer relays the request.
    Trusted,
}

/// What a route needs of the `{cluster}` in its path. Reads that dashboards repeat, and dry runs, must wake no cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Needs {
    /// The route works in every state, or refuses by itself.
    Free,
    /// A sleeping cluster is refused, and stays asleep.
    Awake,
    /// A standby cluster and a sealed one are refused.
    NoHead,
    /// A sleeping cluster is woken.
    Postgres,
    /// Both `Postgres` and `NoHead`.
    Leader,
    /// Like `Postgres`, but the standby of a foreign server is refused. The record lacks its timelines, above which a fork must begin.
    Timelines,
}

/// What a route changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// The route only reads or checks, and is not audited.
    Nothing,
    /// The route changes the record.
    Recorded,
    /// The route changes Postgres, a session, a volume or a repository. The text names the action.
    Outside(&'static str),
    /// Like `Outside`, but the action has an id, and the client repeats the request with that id until the action has ended.
    Job(&'static str),
}

/// The form in which a route's body is a spec. An older controller may not know all of its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Spec {
    /// A `ClusterSpec`.
    Whole,
    /// A `SpecChange`.
    Change,
}

/// `#[route]` makes one for a function, and gives it the function's name in capitals.
#[derive(Clone, Copy)]
pub(crate) struct Handler {
    pub method: &'static str,
    pub path: &'static str,
    pub call: fn(Request, App) -> BoxFuture<'static, Response>,
    /// The description of an API that has only this route.
    #[cfg(test)]
    pub describe: fn() -> utoipa::openapi::OpenApi,
}

/// One method on one path. The middleware finds it among the request's extensions.
pub struct Route {
    /// In capitals.
    pub method: &'static str,
    /// As the API's description has it, such as `/v1/clusters/{cluster}`.
    pub path: &'static str,
    /// The lowest role that may use the route.
    pub role: Role,
    pub(crate) reach: Reach,
    pub(crate) answerer: Answerer,
    pub(crate) needs: Needs,
    pub(crate) effect: Effect,
    pub(crate) spec: Option<Spec>,
    pub(crate) handler: Handler,
}

impl Handler {
    pub(crate) const fn with(
        self,
        role: Role,
        reach: Reach,
        answerer: Answerer,
        needs: Needs,
        effect: Effect,
    ) -> Route {
        Route { method: self.method, path: self.path, role, reach, answerer, needs, effect, spec: None, handler: self }
    }
}

impl Route {
    pub(crate) const fn taking(self, spec: Spec) -> Self {
        Self { spec: Some(spec), ..self }
    }

    /// False for reads, checks, plans and previews.
    pub fn changes(&self) -> bool {
        self.effect != Effect::Nothing
    }
}
