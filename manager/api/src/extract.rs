//! Reading requests: bodies, parameters and preconditions, each mistake answered by a problem that names it.

use crate::problem::{Code, Problem};
use axum::extract::rejection::JsonRejection;
use axum::extract::{FromRequest, FromRequestParts, Request};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, header};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeRecord, Record};
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The largest request body. A spec with a thousand settings takes a tenth of it.
pub const BODY_BYTES_MAX: usize = 256 * 1024;

/// A JSON body.
pub struct Body<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        match axum::Json::<T>::from_request(request, state).await {
            Ok(axum::Json(body)) => Ok(Self(body)),
            Err(rejection) => Err(bad_body(&rejection)),
        }
    }
}

/// A JSON body, or none for the default; `null` is none.
pub struct OptionalBody<T>(pub T);

impl<T: DeserializeOwned + Default, S: Send + Sync> FromRequest<S> for OptionalBody<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let headers = request.headers().clone();
        let bytes = Bytes::from_request(request, state).await.map_err(|rejection| {
            if rejection.status() == http::StatusCode::PAYLOAD_TOO_LARGE {
                too_large()
            } else {
                Problem::new(Code::Malformed, format!("the body cannot be read: {}", rejection.body_text()))
            }
        })?;
        if bytes.is_empty() {
            return Ok(Self(T::default()));
        }
        let mut again = Request::new(axum::body::Body::from(bytes));
        *again.headers_mut() = headers;
        let Body(body) = Body::<Option<T>>::from_request(again, state).await?;
        Ok(Self(body.unwrap_or_default()))
    }
}

/// Reads a body that a route has edited, with the messages of [`Body`].
pub(crate) fn from_fields<T: DeserializeOwned>(
    fields: serde_json::Map<String, serde_json::Value>,
) -> Result<T, Problem> {
    let text = serde_json::Value::Object(fields).to_string();
    axum::Json::<T>::from_bytes(text.as_bytes()).map(|body| body.0).map_err(|rejection| bad_body(&rejection))
}

pub(crate) fn too_large() -> Problem {
    Problem::new(
        Code::TooLarge,
        format!("the body is larger than {BODY_BYTES_MAX} bytes; expected a JSON object of at most that size"),
    )
}

fn bad_body(rejection: &JsonRejection) -> Problem {
    match rejection {
        // Serde's message names the key and its position ("unknown field `replicas`, expected one of ...").
        JsonRejection::JsonDataError(error) => Problem::new(
            Code::Invalid,
            format!(
                "the body does not match the schema: {}; expected the fields in docs/openapi.json",
                root_cause(error)
            ),
        ),
        JsonRejection::JsonSyntaxError(error) => Problem::new(
            Code::Malformed,
            format!("the body is not valid JSON: {}; expected one JSON object", root_cause(error)),
        ),
        JsonRejection::MissingJsonContentType(_) => Problem::new(
            Code::NotJson,
            "the body has no JSON content type; expected a JSON object and the header content-type: application/json",
        ),
        JsonRejection::BytesRejection(error) if error.status() == http::StatusCode::PAYLOAD_TOO_LARGE => too_large(),
        other => Problem::new(Code::Malformed, format!("the body cannot be read: {}", other.body_text())),
    }
}

fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    pgstead_types::text::shortened(&pgstead_types::json::for_people(&cause.to_string()))
}

/// The parameters after the question mark.
pub struct Params<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match axum::extract::Query::<T>::from_request_parts(parts, state).await {
            Ok(axum::extract::Query(params)) => Ok(Self(params)),
            Err(rejection) => {
                Err(Problem::new(Code::Malformed, format!("the parameters are not valid: {}", root_cause(&rejection))))
            }
        }
    }
}

/// The name or id in the path.
pub struct Asked(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Asked {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match axum::extract::Path::<String>::from_request_parts(parts, state).await {
            Ok(axum::extract::Path(asked)) => Ok(Self(asked)),
            Err(rejection) => {
                Err(Problem::new(Code::Malformed, format!("the path cannot be read: {}", rejection.body_text())))
            }
        }
    }
}

/// Two names in the path, the cluster's first.
pub struct AskedBoth(pub String, pub String);

impl<S: Send + Sync> FromRequestParts<S> for AskedBoth {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match axum::extract::Path::<(String, String)>::from_request_parts(parts, state).await {
            Ok(axum::extract::Path((of, asked))) => Ok(Self(of, asked)),
            Err(rejection) => {
                Err(Problem::new(Code::Malformed, format!("the path cannot be read: {}", rejection.body_text())))
            }
        }
    }
}

/// The revision in `If-Match`, if the caller set one.
pub struct IfMatch(pub Option<u64>);

impl<S: Send + Sync> FromRequestParts<S> for IfMatch {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        if_match(&parts.headers).map(Self)
    }
}

fn if_match(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let Some(value) = headers.get(header::IF_MATCH) else { return Ok(None) };
    let text = value.to_str().unwrap_or("").trim();
    if text == "*" {
        return Ok(None);
    }
    let number = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).and_then(|inner| inner.parse().ok());
    number.map(Some).ok_or_else(|| {
        Problem::new(
            Code::Malformed,
            format!("If-Match is {text:?}; expected one ETag as returned by GET, such as \"17\" with its quotes"),
        )
    })
}

/// A duration as people write it: `30s`, `5m`, `1h 30m`, `2w`. A month (`mo`) has 30 days and a year 365, as in retention.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // A day always has 24 hours here, regardless of daylight saving time.
    for (unit, days) in [("d", 1), ("w", 7), ("mo", 30), ("y", 365)] {
        let count = text.strip_suffix(unit).filter(|count| count.len() <= 6);
        if let Some(count) = count.and_then(|count| count.parse::<u64>().ok()) {
            return Ok(Duration::from_secs(count * days * 24 * 3600));
        }
    }
    text.parse::<jiff::SignedDuration>()
        .ok()
        .and_then(|signed| Duration::try_from(signed).ok())
        .ok_or_else(|| format!("{text:?} is not a duration; expected a number with a unit, such as 30s, 5m or 1h"))
}

/// A time in the past, given as an age such as `7d` or in RFC 3339.
pub fn parse_since(text: &str, now: WallTime) -> Result<WallTime, String> {
    let ago = |age: Duration| WallTime(now.0.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX)).max(0));
    parse_duration(text).map(ago).or_else(|_| WallTime::parse(text)).map_err(|_| {
        let text: String = text.chars().take(40).collect();
        format!("{text:?} is not an age or a time; expected an age such as 12h or 7d, or a time such as 2026-11-29T02:00:00Z")
    })
}

/// The cluster of that name or id.
pub(crate) fn find_cluster<'a>(record: &'a Record, asked: &str) -> Result<&'a ClusterRecord, Problem> {
    let by_id = asked.parse().ok().and_then(|id| record.clusters.get(&id));
    by_id.or_else(|| record.cluster_named(asked)).ok_or_else(|| Problem::not_found("cluster", asked))
}

/// The node of that name or id.
pub(crate) fn find_node<'a>(record: &'a Record, asked: &str) -> Result<&'a NodeRecord, Problem> {
    let by_id = asked.parse().ok().and_then(|id| record.nodes.get(&id));
    by_id.or_else(|| record.node_named(asked)).ok_or_else(|| match record.find_edge(asked) {
        Some((_, edge)) => {
            let why = format!("{} is an edge, which holds no members; expected a full node", edge.name);
            Problem::new(Code::NotFound, why)
        }
        None => match record.find_witness(asked) {
            Some(witness) => {
                let why = format!("{} is the witness, which holds no members; expected a full node", witness.name);
                Problem::new(Code::NotFound, why)
            }
            None => Problem::not_found("node", asked),
        },
    })
}

/// Like [`find_node`], and also finds the witness.
pub(crate) fn find_node_or_witness(record: &Record, asked: &str) -> Result<NodeRecord, Problem> {
    record.find_witness(asked).map_or_else(|| find_node(record, asked).cloned(), Ok)
}

/// The member of `cluster` of that name or id.
pub(crate) fn find_member<'a>(cluster: &'a ClusterRecord, asked: &str) -> Result<&'a MemberRecord, Problem> {
    let by_id = asked.parse().ok().and_then(|id| cluster.members.get(&id));
    by_id.or_else(|| cluster.members.values().find(|member| member.name == asked)).ok_or_else(|| {
        let names: Vec<&str> = cluster.members.values().map(|member| member.name.as_str()).collect();
        let asked: String = asked.chars().take(80).collect();
        Problem::new(
            Code::NotFound,
            format!("cluster {} has no member {asked:?}; expected one of {}", cluster.spec.name, names.join(", ")),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(value: &str) -> HeaderMap {
        HeaderMap::from_iter([(header::IF_MATCH, value.parse().unwrap())])
    }

    #[test]
    fn if_match_takes_an_etag_or_a_star() {
        assert_eq!(if_match(&headers("\"17\"")).unwrap(), Some(17));
        assert_eq!(if_match(&headers("*")).unwrap(), None);
        assert_eq!(if_match(&HeaderMap::new()).unwrap(), None);
        assert!(if_match(&headers("17")).unwrap_err().detail.contains("quotes"));
        assert!(if_match(&headers("W/\"17\"")).is_err(), "a weak tag cannot protect a change");
    }

    #[test]
    fn durations_read_as_people_write_them() {
        assert_eq!(parse_duration("30s").unwrap(), Duration::from_secs(30));
        assert_eq!(parse_duration("1h 30m").unwrap(), Duration::from_secs(5400));
        assert!(parse_duration("30").unwrap_err().contains("unit"));
        for (text, same) in [("2w", "14d"), ("1mo", "30d"), ("1y", "365d"), ("1d", "24h")] {
            assert_eq!(parse_duration(text).unwrap(), parse_duration(same).unwrap());
        }
        assert!(parse_duration("-5s").is_err());
    }
}
