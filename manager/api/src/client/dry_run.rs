//! A client that changes nothing. It reads as usual, and holds the first request back that the table of routes calls a change.

use super::answer::parse;
use super::{Ask, Client, ClientError, HeldRequest};
use crate::percent::{decoded, encode};
use crate::problem::{Code, Problem};
use crate::routes::route_for;
use crate::routing::Route;
use serde_json::Value;
use tokio::sync::mpsc;

impl Client {
    /// The call that is held never returns, so no code runs that takes the change for done. Drop it when the receiver has its request.
    pub fn for_dry_run(&self) -> (Self, mpsc::Receiver<HeldRequest>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self { held: Some(sender), ..self.another() }, receiver)
    }

    /// Returns only if the request may be sent, or if its target does not exist.
    pub(super) async fn hold_change(&self, ask: &Ask<'_>) -> Result<(), ClientError> {
        let Some(held) = self.held.as_ref().filter(|_| !ask.method.is_safe()) else { return Ok(()) };
        let (method, path) = (ask.method.to_string(), ask.path.to_string());
        let mut effect = String::new();
        match route_for(&method, &path) {
            Some(route) if !route.changes() => return Ok(()),
            Some(route) => {
                match self.find_target(route, &path).await {
                    Err(error) if error.code().is_none_or(|code| code == Code::NotFound) => return Err(error),
                    // The token may lack the role for that read, or the cluster sleeps.
                    _ => {}
                }
                let summary = &crate::openapi::description()["paths"][route.path][method.to_lowercase()]["summary"];
                effect = summary.as_str().unwrap_or_default().replace('\n', " ");
            }
            None => {}
        }
        let _first = held.try_send(HeldRequest { method, path, effect });
        std::future::pending().await
    }

    /// Looks for the path's cluster, and for its last name: by that name's own route, or else in its list.
    async fn find_target(&self, route: &Route, path: &str) -> Result<(), ClientError> {
        let own = Vec::from_iter(route.path.split('/'));
        let given = Vec::from_iter(path.split('?').next().unwrap_or(path).split('/'));
        let is_asleep = match own.iter().position(|part| *part == "{cluster}") {
            Some(cluster) => self.read_value(&given[..=cluster].join("/")).await?["mode"] == "asleep",
            None => false,
        };
        // The list of extensions depends on a database.
        let last = own.iter().rposition(|part| part.starts_with('{'));
        let Some(last) = last.filter(|last| !["{cluster}", "{extension}"].contains(&own[*last])) else { return Ok(()) };
        // A read could wake the cluster.
        let can_read = |count: usize| {
            let path = own[..count].join("/");
            !is_asleep && route_for("GET", &path).is_some_and(|read| read.path == path)
        };
        if can_read(last + 1) {
            return self.read_value(&given[..=last].join("/")).await.map(drop);
        }
        let list = given[..last].join("/");
        let mut next = can_read(last).then(|| list.clone());
        while let Some(path) = next {
            let page = self.read_value(&path).await?;
            let Some(items) = page["items"].as_array().or(page.as_array()) else { break };
            let may_be_it = |item: &Value| {
                let names = [&item["name"], &item["id"]].map(Value::as_str);
                names == [None, None] || names.into_iter().flatten().any(|name| encode(name) == given[last])
            };
            if items.iter().any(may_be_it) {
                break;
            }
            let Some(after) = page["next"].as_str() else {
                let what = own[last].trim_matches(['{', '}']);
                return Err(ClientError::Problem(Problem::not_found(what, &decoded(given[last]))));
            };
            next = Some(format!("{list}?after={after}"));
        }
        Ok(())
    }

    async fn read_value(&self, path: &str) -> Result<Value, ClientError> {
        parse(self.answer_after_election(&Ask::get(path), None).await?)
    }
}
