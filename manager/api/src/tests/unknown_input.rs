//! No route acts on a request of which it would ignore a part.

use super::agreement::{filled, right_body};
use super::{request, router, send};
use crate::Backend;
use crate::fake::Fake;
use crate::openapi;
use axum::body::Body;
use http::{StatusCode, header};
use serde_json::{Value, json};

#[tokio::test]
async fn every_route_refuses_a_parameter_a_field_or_a_condition_that_it_does_not_know() {
    let (description, fake) = (openapi::description(), Fake::new(1));
    let (api, before) = (router(&fake), fake.record());
    let mut routes = 0;
    for (path, item) in description["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let name = operation["operationId"].as_str().unwrap();
            let begin = |query: &str| request(&method.to_uppercase(), &format!("{}{query}", filled(path)));
            let ask = async |begun: http::request::Builder, body: &Value| {
                let begun = begun.header(header::CONTENT_TYPE, "application/json");
                send(&api, begun.body(Body::from(body.to_string())).unwrap()).await
            };
            let right = right_body(name);
            let answer = ask(begin("?dry_run=true"), &right).await;
            assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{name}: {}", answer.text);
            assert!(answer.detail().contains("`dry_run`"), "{name}: {}", answer.text);

            let mut guessed = right.clone();
            guessed["only_pretend"] = true.into();
            for body in [guessed, json!([])] {
                let answer = ask(begin(""), &body).await;
                assert_eq!(answer.status, StatusCode::UNPROCESSABLE_ENTITY, "{name} with {body}: {}", answer.text);
            }

            if method != "get" {
                let answer = ask(begin("").header(header::IF_MATCH, "\"1\""), &right).await;
                let refusals = [StatusCode::BAD_REQUEST, StatusCode::PRECONDITION_FAILED];
                assert!(refusals.contains(&answer.status), "{name} with a stale If-Match: {}", answer.text);
            }
            routes += 1;
        }
    }
    assert!(routes >= 60, "{routes}");
    assert_eq!(fake.record(), before);
}

#[tokio::test]
async fn a_route_without_a_body_accepts_an_empty_one() {
    for body in ["", "{}", " null\n"] {
        let asked = request("POST", "/v1/clusters/app/restart?").body(Body::from(body)).unwrap();
        assert_eq!(send(&router(&Fake::new(1)), asked).await.status, StatusCode::ACCEPTED, "{body:?}");
    }
}
