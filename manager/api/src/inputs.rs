//! The checked-in description of the API, and what it says about the input of each route. Requests are checked against that.

use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The description of the API, OpenAPI 3.1. A unit test holds it equal to the routes.
pub static TEXT: &str = include_str!("../../../docs/openapi.json");

/// The first request with any input or effect builds it.
pub(crate) static INPUTS: LazyLock<Inputs> = LazyLock::new(Inputs::read);

pub(crate) struct Inputs {
    /// By lower-case method and path.
    pub routes: BTreeMap<(String, String), Takes>,
}

/// The input of one route.
pub(crate) struct Takes {
    pub query: Vec<String>,
    pub if_match: bool,
    pub body: bool,
    /// The statuses with which the route reports success.
    pub successes: Vec<u16>,
}

/// The parts of the description that are read. The parser passes over all others without allocating.
#[derive(Deserialize)]
struct Description {
    paths: BTreeMap<String, BTreeMap<String, Operation>>,
}

#[derive(Deserialize)]
struct Operation {
    #[serde(default)]
    parameters: Vec<Parameter>,
    #[serde(rename = "requestBody")]
    request_body: Option<IgnoredAny>,
    responses: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
struct Parameter {
    name: String,
    #[serde(rename = "in")]
    place: String,
}

impl Inputs {
    fn read() -> Self {
        let Description { paths } = serde_json::from_slice(TEXT.as_bytes()).expect("the unit tests read the same text");
        let mut routes = BTreeMap::new();
        for (path, operations) in paths {
            for (method, operation) in operations {
                routes.insert((method, path.clone()), Takes::of(&operation));
            }
        }
        Self { routes }
    }
}

impl Takes {
    fn of(operation: &Operation) -> Self {
        let at = |place: &'static str| operation.parameters.iter().filter(move |one| one.place == place);
        let successes = operation.responses.keys().filter(|status| status.starts_with('2'));
        Self {
            query: at("query").map(|one| one.name.clone()).collect(),
            if_match: at("header").any(|one| one.name == "if-match"),
            body: operation.request_body.is_some(),
            successes: successes.filter_map(|status| status.parse().ok()).collect(),
        }
    }
}
