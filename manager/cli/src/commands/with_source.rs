//! `pgstead cluster connection --with-source`: one string that finds the writable side before and after an import's promotion.

use crate::args::ConnectionArgs;
use crate::connection::{CA_NAME, absolute};
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::ConnectionView;
use serde_json::json;

pub async fn run(
    args: &ConnectionArgs,
    view: &ConnectionView,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let name = &args.name;
    let none = || {
        Failure::new(
            Exit::Refused,
            format!("cluster {name} has no source from a physical import; leave out --with-source"),
        )
    };
    let source = client.cluster(name).await?.imported.ok_or_else(none)?;
    if args.ca {
        return screen.text(&format!("{}\n{}", view.ca_pem.trim_end(), source.ca_pem.as_deref().unwrap_or_default()));
    }
    let ca = args.ca_file.as_deref().map_or_else(|| Ok(CA_NAME.to_string()), absolute)?;
    let text = view.url_with_source(&source, &ca);
    screen.note(&match source.ca_pem {
        Some(_) => {
            format!("Save both CAs where sslrootcert points: pgstead cluster connection {name} --with-source --ca")
        }
        None => "The source's address has no CA, so this string verifies neither side. Replace it after the promotion."
            .into(),
    })?;
    screen.show(&json!({ "text": text, "ca_file": ca }), |_, _| text.clone())
}
