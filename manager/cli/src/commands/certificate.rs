//! `pgstead cluster certificate`: the user's own certificate of a cluster.

use crate::args::CertificateCommands;
use crate::exit::Failure;
use crate::screen::Screen;
use crate::{render, secret_file};
use pgstead_api::certificates::CertificateBody;
use pgstead_api::client::Client;
use pgstead_types::Secret;

pub async fn run(command: &CertificateCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        CertificateCommands::Set { name, cert, key, default } => {
            let chain_pem: String = secret_file::read_pem("--cert", cert, screen.input)?;
            // One file may hold both, and standard input can be read only once.
            let key_pem: String = match key == cert {
                true => chain_pem.clone(),
                false => secret_file::read_pem("--key", key, screen.input)?,
            };
            let body = CertificateBody { chain_pem, key_pem: Secret::new(key_pem), without_sni: *default };
            client.set_certificate(name, &body).await?
        }
        CertificateCommands::Show { name } => client.certificate(name).await?,
        CertificateCommands::Remove { name } => {
            client.remove_certificate(name).await?;
            let answer = serde_json::json!({ "cluster": name, "certificate": null });
            return screen
                .show(&answer, |_, _| format!("the gateways of {name} present certificates of the cluster's CA"));
        }
    };
    screen.show(&view, render::certificate)?;
    view.warnings.iter().try_for_each(|text| screen.warn(text))
}
