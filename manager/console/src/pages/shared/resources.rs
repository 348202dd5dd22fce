//! The card that shows what hosts and members reserve, use and wait for.

use crate::visit::Visit;
use crate::widgets::{Card, Tone, badge, paths, scrolling, units};
use maud::{Markup, html};
use pgstead_api::view::{CapacityView, LoadView, TopView};

const ROWS_MAX: &str = "10";
/// From here on a resource counts as contended.
const CONTENDED_PERCENT: u16 = 10;

#[derive(Clone, Copy)]
pub(crate) enum Of<'a> {
    Hosts,
    Host(&'a str),
    Cluster(&'a str),
}

/// The card is left out if the visitor's token sees none of its rows.
pub(crate) async fn card(visit: &Visit, of: Of<'_>) -> Markup {
    let (filter, hint) = match of {
        Of::Hosts => (("sort", "cpu"), "the busiest hosts, over 10 s"),
        Of::Host(name) => (("node", name), "with its busiest members, over 10 s"),
        Of::Cluster(name) => (("cluster", name), "over 10 s"),
    };
    let read = visit.get::<TopView>(&paths::with_query("/v1/top", &[filter, ("limit", ROWS_MAX)])).await;
    let card = Card::new("Resources").hint(hint).id("resources");
    let mut view = match read {
        Ok(view) => view,
        Err(unread) => return card.body(html! { (unread) }),
    };
    match of {
        Of::Hosts => view.clusters.clear(),
        Of::Cluster(_) => view.nodes.clear(),
        Of::Host(_) => {}
    }
    if view.nodes.is_empty() && view.clusters.is_empty() {
        html! {}
    } else {
        card.body(scrolling("Reserved and used resources", table(&view)))
    }
}

fn table(view: &TopView) -> Markup {
    let figures = ["CPUs used", "CPUs reserved", "Memory used", "Memory reserved", "Disk", "Network", "Sessions"];
    html! {
        table.table {
            thead { tr { th { "Name" } @for title in figures { th.number { (title) } } th { "Longest wait" } } }
            tbody {
                @for node in &view.nodes { (row(&paths::host(&node.name), &node.name, &node.load, node.capacity.as_ref())) }
                @for cluster in &view.clusters {
                    @for member in &cluster.members { (row(&paths::cluster(&cluster.name), &member.name, &member.load, None)) }
                }
            }
        }
    }
}

fn row(link: &str, name: &str, load: &LoadView, capacity: Option<&CapacityView>) -> Markup {
    let rate = |bytes: u64| format!("{}/s", units::bytes(bytes));
    let of = |offered: Option<String>| offered.map(|offered| format!(" of {offered}")).unwrap_or_default();
    let cells = [
        load.used_cpus.map(|cpus| format!("{:.2}", cpus.as_f64())),
        Some(load.reserved_cpus.to_string() + &of(capacity.map(|all| all.reservable_cpus.to_string()))),
        load.used_memory_bytes.map(units::bytes),
        Some(units::bytes(load.reserved_memory_bytes) + &of(capacity.map(|all| units::bytes(all.memory_bytes)))),
        load.disk_bytes_per_second().map(rate),
        load.network_bytes_per_second.map(rate),
        load.sessions.map(|count| units::count(count.into())),
    ];
    let waits = load.wait_percents().into_iter().zip(["CPU", "memory", "disk"]);
    let longest = waits.filter_map(|(percent, resource)| Some((percent?, resource))).max();
    let unknown = html! { span.muted { "unknown" } };
    html! {
        tr {
            th scope="row" { a href=(link) { (name) } }
            @for cell in cells { td.number { @if let Some(text) = cell { (text) } @else { (unknown) } } }
            td {
                @match longest {
                    None => (unknown),
                    Some((0, _)) => { "none" }
                    Some((percent, resource)) => {
                        @let text = format!("{percent} % for {resource}");
                        @if percent < CONTENDED_PERCENT { (text) } @else { (badge(Tone::Warn, &text)) }
                    }
                }
            }
        }
    }
}
