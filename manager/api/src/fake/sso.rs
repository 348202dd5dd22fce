//! The provider of the fake node. It vouches for everybody.

use super::Fake;
use crate::problem::Problem;
use crate::sso::{BeginLogin, BegunLoginView, FinishLogin, Outcome, Person, ProviderService};
use async_trait::async_trait;
use pgstead_types::Secret;
use pgstead_types::access::sso::Provider;

#[async_trait]
impl ProviderService for Fake {
    async fn check(&self, _: &Provider) -> Result<Vec<String>, Problem> {
        Ok(Vec::new())
    }

    async fn begin(&self, provider: &Provider, asked: &BeginLogin) -> Result<BegunLoginView, Problem> {
        Ok(BegunLoginView {
            url: format!("{}/authorize", provider.issuer),
            secret: Secret::new("begun"),
            state: asked.redirect_uri.is_some().then(|| "state".to_string()),
            user_code: asked.redirect_uri.is_none().then(|| "WDJB-MJHT".to_string()),
            interval_s: 5,
            expires_in_s: 600,
        })
    }

    /// The code has the person's name and then the groups, with spaces between them.
    async fn finish(&self, _: &Provider, asked: &FinishLogin) -> Result<Outcome, Problem> {
        let Some(code) = &asked.code else { return Ok(Outcome::Waiting { slow_down: false }) };
        let mut words = code.expose().split(' ').map(str::to_string);
        let name = words.next().unwrap_or_default();
        Ok(Outcome::Known(Person { subject: name.clone(), name, groups: Some(words.collect()) }))
    }
}
