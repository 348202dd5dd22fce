//! Sends requests to the console as a browser would.

use axum::Router;
use axum::body::Body;
use http::{HeaderMap, Request, StatusCode, header};
use pgstead_api::fake::{Fake, TOKEN};
use std::sync::Arc;
use std::time::Duration;
use tower::ServiceExt;

pub const SITE: &str = "db1.example:7480";

pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub text: String,
}

impl Answer {
    pub fn location(&self) -> &str {
        self.headers.get(header::LOCATION).map_or("", |location| location.to_str().unwrap())
    }
}

pub struct Browser {
    pub site: Router,
    pub cookie: String,
}

impl Browser {
    /// The console and the API on one port, as the daemon serves them.
    pub fn stranger(fake: &Arc<Fake>) -> Self {
        let api = pgstead_api::router(fake.clone());
        let console = pgstead_console::router_with_patience(api.clone(), fake.clone(), Duration::from_secs(30));
        Self { site: api.merge(console), cookie: String::new() }
    }

    pub async fn logged_in(fake: &Arc<Fake>, token: &str) -> Self {
        let mut browser = Self::stranger(fake);
        let answer = browser.post("/ui/login", &[("token", token)]).await;
        assert_eq!(answer.status, StatusCode::SEE_OTHER, "{}", answer.text);
        browser.cookie = answer.headers[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_string();
        browser
    }

    pub async fn admin(fake: &Arc<Fake>) -> Self {
        Self::logged_in(fake, TOKEN).await
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.send(Request::get(path), String::new()).await
    }

    pub async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Answer {
        let fields = fields.iter().map(|(name, value)| format!("{name}={}", pgstead_api::percent::encode(value)));
        let request = Request::post(path)
            .header(header::ORIGIN, format!("https://{SITE}"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.send(request, fields.collect::<Vec<_>>().join("&")).await
    }

    /// Calls the API as the admin, to prepare or to check a page.
    pub async fn api(&self, method: &str, path: &str, body: Option<serde_json::Value>) -> serde_json::Value {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::AUTHORIZATION, format!("Bearer {TOKEN}"));
        let request = if body.is_some() { request.header(header::CONTENT_TYPE, "application/json") } else { request };
        let answer = self.send(request, body.map(|body| body.to_string()).unwrap_or_default()).await;
        assert!(answer.status.is_success(), "{method} {path}: {}", answer.text);
        serde_json::from_str(&answer.text).unwrap_or_default()
    }

    pub async fn send(&self, request: http::request::Builder, body: String) -> Answer {
        let request = request.header(header::HOST, SITE).header(header::COOKIE, &self.cookie);
        let (parts, body) =
            self.site.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap().into_parts();
        let text = String::from_utf8(axum::body::to_bytes(body, usize::MAX).await.unwrap().to_vec()).unwrap();
        Answer { status: parts.status, headers: parts.headers, text }
    }
}
