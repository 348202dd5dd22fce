//! Requests to the provider. They go only over TLS, follow no redirect, and read a bounded answer.

use crate::error_chain::chain;
use crate::tasks;
use pgstead_api::percent::encode;
use pgstead_api::sso::INVALID_SCOPE_REMEDY;
use pgstead_api::{Code, Problem};
use pgstead_types::Secret;
use pgstead_types::access::sso::Provider;
use pgstead_types::webhooks::url::WebhookUrl;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, StatusCode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{CertificateError, RootCertStore};
use serde_json::Value;
use std::error::Error;

const ANSWER_BYTES_MAX: usize = 1 << 20;
const QUOTED_CHARS_MAX: usize = 300;

/// Where the person logs in. It decides the client.
#[derive(Clone, Copy)]
pub(super) enum Flow {
    Browser,
    Terminal,
}

/// A provider that has described itself, and the client in whose name it is asked.
pub(super) struct Line<'a> {
    pub provider: &'a Provider,
    pub client_id: &'a str,
    client_secret: Option<&'a Secret>,
    http: Client,
    description: Value,
}

/// `what` continues "the provider".
pub(super) fn failed(provider: &Provider, what: &str) -> Problem {
    Problem::new(Code::ProviderFailed, format!("the provider {} {what}. Access tokens still work", provider.issuer))
}

impl<'a> Line<'a> {
    pub async fn open(provider: &'a Provider, flow: Flow) -> Result<Self, Problem> {
        let http = client(provider).await.map_err(|why| failed(provider, &format!("cannot be asked: {why}")))?;
        let (client_id, client_secret) = match (flow, &provider.terminal_client) {
            (Flow::Terminal, Some(own)) => (own.id.as_str(), own.secret.as_ref()),
            _ => (provider.client_id.as_str(), provider.client_secret.as_ref()),
        };
        let mut line = Self { provider, client_id, client_secret, http, description: Value::Null };
        let url = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
        line.description = line.get(&url, None).await?;
        match line.description["issuer"].as_str().unwrap_or_default() {
            own if own == provider.issuer => Ok(line),
            own => {
                Err(failed(provider, &format!("calls itself {:?}; give exactly that as the issuer", line.quoted(own))))
            }
        }
    }

    pub fn endpoint(&self, name: &str) -> Result<&str, Problem> {
        let url = self.description[name].as_str().filter(|url| WebhookUrl::parse(url).is_ok_and(|url| url.is_https));
        url.ok_or_else(|| failed(self.provider, &format!("names no https URL as its {name}")))
    }

    /// Whether a list in the provider's description has this item.
    pub fn lists(&self, list: &str, item: &str) -> bool {
        self.description[list].as_array().is_some_and(|items| items.iter().any(|one| one.as_str() == Some(item)))
    }

    pub async fn get(&self, url: &str, bearer: Option<&str>) -> Result<Value, Problem> {
        let request = self.http.get(url);
        let request = match bearer {
            Some(token) => request.bearer_auth(token),
            None => request,
        };
        match self.send(request).await? {
            (status, answer) if status.is_success() && answer.is_object() => Ok(answer),
            (status, _) => Err(self.unexpected(url, status)),
        }
    }

    /// Sends a form in the client's name. The answer may have an `error`.
    pub async fn post(&self, url: &str, fields: &[(&str, &str)]) -> Result<Value, Problem> {
        let (id, secret) = (self.client_id, self.client_secret);
        let form = |more: &[(&str, &str)]| {
            let pairs = fields.iter().map(|(name, value)| format!("{name}={}", encode(value)));
            let pairs = pairs.chain(more.iter().map(|(name, value)| format!("{name}={}", encode(value))));
            let request = self.http.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            request.body(Vec::from_iter(pairs).join("&"))
        };
        let in_header = |secret: &str| form(&[]).basic_auth(encode(id), Some(encode(secret)));
        let (status, answer) = match secret.map(|secret| secret.expose()) {
            None => self.send(form(&[("client_id", id)])).await?,
            Some(secret) if self.lists("token_endpoint_auth_methods_supported", "client_secret_post") => {
                match self.send(form(&[("client_id", id), ("client_secret", secret)])).await? {
                    // The provider may hold this client to the other method.
                    (_, answer) if answer["error"] == "invalid_client" => self.send(in_header(secret)).await?,
                    answered => answered,
                }
            }
            Some(secret) => self.send(in_header(secret)).await?,
        };
        let is_refusal = status.is_client_error() && answer["error"].is_string();
        if is_refusal || (status.is_success() && answer.is_object()) {
            Ok(answer)
        } else {
            Err(self.unexpected(url, status))
        }
    }

    /// Explains an answer that has an `error`.
    pub fn refusal(&self, answer: &Value) -> Problem {
        let error = answer["error"].as_str().unwrap_or_default();
        let more = answer["error_description"].as_str().map(|text| format!(": {text}")).unwrap_or_default();
        let advice = match error {
            "access_denied" | "expired_token" | "invalid_grant" => "log in again",
            "invalid_scope" => INVALID_SCOPE_REMEDY,
            _ => "an admin must compare `pgstead access sso show` with the client at the provider",
        };
        let said = self.quoted(&format!("{error}{more}"));
        Problem::new(Code::Unauthorized, format!("the provider has refused the login ({said}); {advice}"))
    }

    /// The answer is `null` if it is not JSON.
    async fn send(&self, request: RequestBuilder) -> Result<(StatusCode, Value), Problem> {
        let broken = |error: reqwest::Error| {
            let advice = if has_unknown_ca(&error) { "; give its CA with --ca-file" } else { "" };
            let why = self.quoted(&chain(&error.without_url()));
            failed(self.provider, &format!("cannot be reached from the controller ({why}){advice}"))
        };
        let mut answer = request.header(ACCEPT, "application/json").send().await.map_err(broken)?;
        let mut body = Vec::new();
        while let Some(part) = answer.chunk().await.map_err(broken)? {
            body.extend_from_slice(&part);
            if body.len() > ANSWER_BYTES_MAX {
                return Err(failed(self.provider, "has sent an answer of more than 1 MiB"));
            }
        }
        Ok((answer.status(), serde_json::from_slice(&body).unwrap_or_default()))
    }

    fn unexpected(&self, url: &str, status: StatusCode) -> Problem {
        failed(
            self.provider,
            &format!("has answered {} at {}; expected 200 and JSON", status.as_u16(), self.quoted(url)),
        )
    }

    /// Makes the provider's text fit for a stranger's eyes. It might repeat the request.
    fn quoted(&self, text: &str) -> String {
        let text = without_secrets(self.provider, text);
        text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(QUOTED_CHARS_MAX).collect()
    }
}

fn without_secrets(provider: &Provider, text: &str) -> String {
    let mut secrets = Vec::from_iter(provider.client_secrets());
    // The longer secret may contain the shorter one.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let hide = |text: String, secret: &str| text.replace(secret, "<secret>").replace(&encode(secret), "<secret>");
    secrets.into_iter().fold(text.to_string(), hide)
}

fn has_unknown_ca(error: &(dyn Error + 'static)) -> bool {
    // The `source` of an I/O error passes over the error that it wraps.
    if let Some(inner) = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        return has_unknown_ca(inner);
    }
    match error.downcast_ref::<rustls::Error>() {
        Some(fault) => matches!(fault, rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)),
        None => error.source().is_some_and(has_unknown_ca),
    }
}

async fn client(provider: &Provider) -> Result<Client, String> {
    let certificates = match &provider.ca_pem {
        Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
        None => tasks::spawn_blocking(|| rustls_native_certs::load_native_certs().certs).await.unwrap_or_default(),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err("the controller's host has no CA certificates; install the package ca-certificates".to_string());
    }
    crate::network::tls::install_provider();
    let mut builder = Client::builder()
        .tls_backend_preconfigured(pgstead_tls::client_builder().with_root_certificates(roots).with_no_client_auth())
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("pgstead/", env!("CARGO_PKG_VERSION")));
    // A proxy from the daemon's environment would take loopback for its own.
    if WebhookUrl::parse(&provider.issuer).is_ok_and(|url| url.address().is_some_and(|host| host.is_loopback())) {
        builder = builder.no_proxy();
    }
    builder.build().map_err(|error| chain(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::access::sso::TerminalClient;

    #[test]
    fn the_secrets_of_both_clients_are_hidden_in_the_providers_text() {
        let terminal_client = Some(TerminalClient { id: "terminal".into(), secret: Some(Secret::new("one&two")) });
        let provider = Provider { client_secret: Some(Secret::new("one")), terminal_client, ..Provider::default() };
        assert_eq!(without_secrets(&provider, "bad: one one&two one%26two"), "bad: <secret> <secret> <secret>");
    }
}
