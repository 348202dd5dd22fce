//! `pgstead cluster connection`.

use crate::args::ConnectionArgs;
use crate::connection::{CA_NAME, Endpoint, Format, Login, absolute, by_server_name, needs_system_cas, save, with_ca};
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::ConnectionParams;
use pgstead_api::client::Client;
use pgstead_api::system_paths::system_cas;
use pgstead_api::view::ConnectionView;
use pgstead_types::text::shell_word;
use serde_json::json;
use std::path::Path;

pub async fn run(args: &ConnectionArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let asked = ConnectionParams {
        role: args.role.clone(),
        database: args.database.clone(),
        from_region: args.from_region.clone(),
        name: args.server_name.clone(),
    };
    let view = of(client, &args.name, &asked).await?;
    let mut view = if args.hosts { ConnectionView { named: None, ..view } } else { by_server_name(view) };
    if args.with_source {
        return super::with_source::run(args, &view, client, screen).await;
    }
    if args.ca {
        return screen.text(&view.ca_pem);
    }
    // An edge has only one address, so only the members' hosts count.
    let is_private = |host: &&String| view.private_hosts.contains(host) && view.direct.hosts.contains(host);
    for host in view.read_write.hosts.iter().filter(is_private) {
        screen.warn(&format!(
            "the node at {host} has no client_address, unlike others, so clients may not reach it; give it one in node.toml \
             that no other node has, and restart its daemon"
        ))?;
    }
    let lacks_root = needs_system_cas(&view);
    if lacks_root && args.ca_file.is_some() {
        // The user names the file that has the root.
        view.named = None;
    } else if lacks_root {
        screen.note(&format!(
            "The gateways present your own certificate under the server name, so sslrootcert must hold its root. These \
             strings name the public CAs, which this machine has in {}. Name another file with --ca-file.",
            system_cas()
        ))?;
    }
    let ca = match (&args.save, &args.ca_file) {
        (Some(folder), _) => absolute(&folder.join(CA_NAME))?,
        (None, Some(file)) => absolute(file)?,
        (None, None) if args.format.is_some() => absolute(Path::new(CA_NAME))?,
        (None, None) => CA_NAME.to_string(),
    };
    let text = args.format.map(|format| string(args, format, &view, &ca)).transpose()?;
    if let Some(folder) = &args.save {
        let files = save(folder, &view, args.format.unwrap_or(Format::Uri))?;
        let names: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
        screen.note(&format!("written, readable only by you: {}", names.join(", ")))?;
    } else if args.format.is_some() && args.ca_file.is_none() && !lacks_root {
        tell_where_ca_belongs(&args.name, &view, &ca, screen)?;
    }
    let endpoints = match args.format {
        Some(_) => vec![args.endpoint],
        None => vec![Endpoint::ReadWrite, Endpoint::Consumers],
    };
    for note in endpoints.into_iter().filter_map(|endpoint| Login::new(&view, endpoint, &ca)?.note()) {
        screen.note(&note)?;
    }
    match text {
        Some(text) => screen.show(&json!({ "text": text, "ca_file": ca }), |_, _| text.clone()),
        None => {
            let told = with_ca(&view, &ca);
            // Programs get the API's own strings, unless these must name another CA file.
            let answer = if args.save.is_some() || args.ca_file.is_some() { &told } else { &view };
            screen.show(answer, |_, _| match args.save {
                Some(_) => render::connection_strings(&told),
                None => render::connection(&args.name, &told),
            })
        }
    }
}

/// A node of an earlier version knows no other login than the owner's: it is asked for one only where one is named.
pub(super) async fn of(client: &Client, name: &str, asked: &ConnectionParams) -> Result<ConnectionView, Failure> {
    Ok(match asked {
        ConnectionParams { role: None, database: None, from_region: None, name: None } => {
            client.connection(name).await?
        }
        _ => client.connection_of(name, asked).await?,
    })
}

fn string(args: &ConnectionArgs, format: Format, view: &ConnectionView, ca: &str) -> Result<String, Failure> {
    let name = &args.name;
    let login = Login::new(view, args.endpoint, ca).ok_or_else(|| {
        let text = match args.endpoint {
            Endpoint::Direct => {
                format!("role {} has the method cert, which works only through a gateway; use `--endpoint read-write`", view.user)
            }
            _ => format!(
                "cluster {name} has no role for consumers; `pgstead cluster update {name} --logical-replication` makes one"
            ),
        };
        Failure::new(Exit::Refused, text)
    })?;
    match format.reaches(&login) {
        true => Ok(format.write(login)),
        false => Err(Failure::usage(
            "clients that use this format cannot find the leader among the members; expected `--endpoint read-write`",
        )),
    }
}

/// A string that names a file which is not there is of no use yet.
fn tell_where_ca_belongs(name: &str, view: &ConnectionView, ca: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match std::fs::read_to_string(ca) {
        Ok(held) if held.trim_end() == view.ca_pem.trim_end() => Ok(()),
        _ => screen.note(&format!(
            "The string names the CA as {ca}, which is not there yet. Write it: pgstead cluster connection {name} --ca > {}",
            shell_word(ca)
        )),
    }
}
