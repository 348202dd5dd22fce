//! Connection strings for drivers. `formats` writes one for a driver, and `save` stores them and the CA in files.
//! The API supplies their contents, but only the client knows the path of the CA's file.

mod formats;
mod login;
mod save;

pub use formats::{Format, keepalives};
pub use login::{Endpoint, Login, needs_system_cas};
pub use save::{CA_NAME, absolute, save, write as write_files};

use pgstead_api::view::ConnectionView;

/// The answer with the cluster's server name in place of the nodes' hosts, if it has one.
pub fn by_server_name(mut view: ConnectionView) -> ConnectionView {
    let Some(named) = view.named.clone() else { return view };
    (view.read_write, view.read_only) = (named.read_write, named.read_only);
    if let Some((consumer, url)) = view.consumer.as_mut().zip(named.consumer_url) {
        consumer.url = url;
    }
    ConnectionView { ca_pem: named.ca_pem.unwrap_or(view.ca_pem), ..view }
}

/// The answer with URIs that name this file, and say how long to try each host.
pub fn with_ca(view: &ConnectionView, ca: &str) -> ConnectionView {
    let uri = |endpoint| Login::new(view, endpoint, ca).map(|login| Format::Uri.write(login)).unwrap_or_default();
    let mut told = view.clone();
    told.read_write.url = uri(Endpoint::ReadWrite);
    told.read_only.url = uri(Endpoint::ReadOnly);
    told.direct.url = uri(Endpoint::Direct);
    if let Some(consumer) = &mut told.consumer {
        consumer.url = uri(Endpoint::Consumers);
    }
    told
}

#[cfg(test)]
mod tests;
