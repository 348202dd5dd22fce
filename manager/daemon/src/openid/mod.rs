//! Identifies a person at the OpenID Connect provider: by the code flow with PKCE for a browser, and by the device flow for a terminal.
//!
//! Nothing is kept between requests. Each one reads the provider's description and keys anew, so rotated keys need no handling.
//! See `docs/decisions/0149-a-login-is-a-token.md`.

mod id_token;
mod line;
mod signatures;

use crate::pki;
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use line::{Flow, Line, failed};
use pgstead_api::percent::encode;
use pgstead_api::sso::{BeginLogin, BegunLoginView, FinishLogin, Outcome, Person, ProviderService};
use pgstead_api::{Code, Problem};
use pgstead_types::Secret;
use pgstead_types::access::sso::Provider;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::time::Duration;
use tokio::sync::Semaphore;

/// For all requests of one step together. Clients wait 20 s.
const STEP_TIME_MAX: Duration = Duration::from_secs(10);
/// Logins need no token, so strangers must not be able to open connections without limit.
const STEPS_MAX: usize = 16;
const BROWSER_TIME_S: u64 = 600;
const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
const NO_DEVICE_FLOW: &str = "the provider does not offer the device flow, which `pgstead access login` needs";

static STEPS: Semaphore = Semaphore::const_new(STEPS_MAX);

pub struct OpenId;

#[async_trait]
impl ProviderService for OpenId {
    async fn check(&self, provider: &Provider) -> Result<Vec<String>, Problem> {
        in_time(provider, check(provider)).await
    }

    async fn begin(&self, provider: &Provider, asked: &BeginLogin) -> Result<BegunLoginView, Problem> {
        let _place = STEPS.try_acquire().map_err(|_| busy())?;
        in_time(provider, begin(provider, asked.redirect_uri.as_deref())).await
    }

    async fn finish(&self, provider: &Provider, asked: &FinishLogin) -> Result<Outcome, Problem> {
        let _place = STEPS.try_acquire().map_err(|_| busy())?;
        in_time(provider, finish(provider, asked)).await
    }
}

fn busy() -> Problem {
    Problem::new(Code::RateLimited, "too many logins wait for the provider; try again in a few seconds")
}

async fn in_time<T>(provider: &Provider, step: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    let late = |_| Err(failed(provider, &format!("did not answer within {} s", STEP_TIME_MAX.as_secs())));
    tokio::time::timeout(STEP_TIME_MAX, step).await.unwrap_or_else(late)
}

/// The `code_challenge` of PKCE. With a `purpose` it is the state or the nonce, so one secret binds all three to a login.
fn derived(purpose: &str, verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(format!("{purpose}{verifier}").as_bytes()))
}

async fn check(provider: &Provider) -> Result<Vec<String>, Problem> {
    let line = Line::open(provider, Flow::Browser).await?;
    line.endpoint("authorization_endpoint")?;
    line.endpoint("token_endpoint")?;
    if id_token::signing_keys(&line.get(line.endpoint("jwks_uri")?, None).await?).is_empty() {
        return Err(failed(provider, "publishes no key for signatures; let it sign ID tokens with RS256 or ES256"));
    }
    Ok(Vec::from_iter(line.endpoint("device_authorization_endpoint").is_err().then(|| NO_DEVICE_FLOW.to_string())))
}

async fn begin(provider: &Provider, redirect_uri: Option<&str>) -> Result<BegunLoginView, Problem> {
    let flow = if redirect_uri.is_some() { Flow::Browser } else { Flow::Terminal };
    let (line, verifier) = (Line::open(provider, flow).await?, pki::random_secret());
    // Some providers refuse a scope that they do not know, and others send no groups without this one.
    // Keycloak also lists the scopes of other clients, and refuses them.
    let mut scopes = vec!["openid", "profile", "email"];
    scopes.extend((!provider.no_groups_scope && line.lists("scopes_supported", "groups")).then_some("groups"));
    scopes.extend(provider.scopes.iter().map(String::as_str));
    let (scope, challenge) = (scopes.join(" "), derived("", verifier.expose()));
    // The device flow needs no PKCE, but a provider may demand it of all flows of a client.
    let mut fields =
        vec![("scope", scope.as_str()), ("code_challenge", challenge.as_str()), ("code_challenge_method", "S256")];
    let Some(redirect_uri) = redirect_uri else { return begin_on_device(&line, &fields, &verifier).await };
    let [state, nonce] = ["state ", "nonce "].map(|purpose| derived(purpose, verifier.expose()));
    fields.extend([("response_type", "code"), ("client_id", line.client_id)]);
    fields.extend([("redirect_uri", redirect_uri), ("state", state.as_str()), ("nonce", nonce.as_str())]);
    let query = Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}={}", encode(value)))).join("&");
    let page = line.endpoint("authorization_endpoint")?;
    let url = format!("{page}{}{query}", if page.contains('?') { '&' } else { '?' });
    Ok(BegunLoginView {
        url,
        secret: verifier,
        state: Some(state),
        user_code: None,
        interval_s: 0,
        expires_in_s: BROWSER_TIME_S,
    })
}

async fn begin_on_device(
    line: &Line<'_>,
    fields: &[(&str, &str)],
    verifier: &Secret,
) -> Result<BegunLoginView, Problem> {
    let unoffered = |_| Problem::new(Code::Conflict, format!("{NO_DEVICE_FLOW}; use the console, or a token"));
    let answer = line.post(line.endpoint("device_authorization_endpoint").map_err(unoffered)?, fields).await?;
    if answer["error"].is_string() {
        return Err(line.refusal(&answer));
    }
    let text = |name: &str| answer[name].as_str();
    let url = text("verification_uri_complete").or(text("verification_uri")).or(text("verification_url"));
    let (Some(url), Some(user_code), Some(device_code)) = (url, text("user_code"), text("device_code")) else {
        return Err(failed(line.provider, "has answered without a code for the device flow"));
    };
    // Some providers send numbers as text.
    let seconds = |name: &str| answer[name].as_u64().or_else(|| text(name)?.parse().ok());
    Ok(BegunLoginView {
        url: url.to_string(),
        secret: Secret::new(format!("{} {device_code}", verifier.expose())),
        state: None,
        user_code: Some(user_code.to_string()),
        interval_s: seconds("interval").unwrap_or(5).clamp(1, 60),
        expires_in_s: seconds("expires_in").unwrap_or(BROWSER_TIME_S).min(3600),
    })
}

async fn finish(provider: &Provider, asked: &FinishLogin) -> Result<Outcome, Problem> {
    let secret = asked.secret.expose();
    let (flow, fields, nonce) = match (&asked.code, asked.redirect_uri.as_deref(), secret.split_once(' ')) {
        (Some(code), Some(uri), None) => {
            let grant = ("grant_type", "authorization_code");
            let fields = vec![grant, ("code", code.expose()), ("redirect_uri", uri), ("code_verifier", secret)];
            (Flow::Browser, fields, Some(derived("nonce ", secret)))
        }
        (None, None, Some((verifier, code))) => (
            Flow::Terminal,
            vec![("grant_type", DEVICE_GRANT), ("device_code", code), ("code_verifier", verifier)],
            None,
        ),
        _ => {
            let why =
                "expected the secret of a begun login, with code and redirect_uri if it began with a redirect_uri";
            return Err(Problem::new(Code::Invalid, why));
        }
    };
    let line = Line::open(provider, flow).await?;
    let answer = line.post(line.endpoint("token_endpoint")?, &fields).await?;
    match answer["error"].as_str() {
        Some(error @ ("authorization_pending" | "slow_down")) if nonce.is_none() => {
            Ok(Outcome::Waiting { slow_down: error == "slow_down" })
        }
        Some(_) => Err(line.refusal(&answer)),
        None => identify(&line, &answer, nonce.as_deref()).await.map(Outcome::Known),
    }
}

async fn identify(line: &Line<'_>, answer: &Value, nonce: Option<&str>) -> Result<Person, Problem> {
    let provider = line.provider;
    let token = answer["id_token"].as_str();
    let token = token.ok_or_else(|| failed(provider, "has sent no ID token; allow the client the scope openid"))?;
    // Fetched after the token, the keys are at least as new as it.
    let keys = line.get(line.endpoint("jwks_uri")?, None).await?;
    let refused = |why: String| Problem::new(Code::Unauthorized, format!("the provider's ID token is refused: {why}"));
    let mut claims = id_token::verify(token, &keys, &provider.issuer, line.client_id, nonce).map_err(refused)?;
    // By the standard, an ID token need not have more than the subject.
    if !id_token::is_complete(&claims, provider)
        && let (Ok(url), Some(bearer)) = (line.endpoint("userinfo_endpoint"), answer["access_token"].as_str())
    {
        match line.get(url, Some(bearer)).await {
            Ok(more) => id_token::add_userinfo(&mut claims, more).map_err(refused)?,
            // The name alone is not worth a failed login.
            Err(_) if id_token::has_groups(&claims, provider) => {}
            Err(problem) => return Err(problem),
        }
    }
    id_token::person(&claims, provider).map_err(refused)
}
