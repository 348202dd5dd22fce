//! A cluster's size, and the figures that decide it.

use super::layout::{age, or_dash, pairs, size, table, words};
use pgstead_api::view::{AutoscaleView, MemberLoadView, PostedView, ScaledResourceView};
use pgstead_types::autoscale::Resource;

pub fn autoscale(view: &AutoscaleView, width: u16) -> String {
    let (seconds, share) = (|count: u64| age(count.saturating_mul(1000)), view.dominant_share_ppm);
    let mut facts = vec![
        ("cluster", view.cluster.clone()),
        ("mode", view.scaled.mode.to_string()),
        ("size", view.scaled.in_words()),
        ("target", view.target.clone()),
        (
            "delays",
            format!("grows after {}, shrinks after {}", seconds(view.grow_after_s), seconds(view.shrink_after_s)),
        ),
        (
            "share",
            format!("{}.{:02}% of the deployment; the smallest share grows first", share / 10_000, share / 100 % 100),
        ),
    ];
    facts.extend(view.reader_build_s.map(|took| ("last reader", format!("served after {}", seconds(took.into())))));
    facts.extend(view.posted.as_ref().map(|posted| ("posted", posted_figures(posted))));
    let head = ["member", "role", "cpu", "client cpu", "sessions", "memory pressure", "refaults/s", "pinned"];
    let mut parts = vec![pairs(facts, width), table(&head, view.members.iter().map(member).collect(), width)];
    parts.extend(view.resources.iter().map(|one| resource(one, width)));
    parts.join("\n\n")
}

pub fn posted_figures(posted: &PostedView) -> String {
    let figures = [
        posted.load.map(|load| format!("load {load}")),
        posted.cpu_millicores.map(|cpu| format!("cpu {}", Resource::Cpu.show(cpu.into()))),
        posted.memory_bytes.map(|memory| format!("memory {}", Resource::Memory.show(memory))),
    ];
    format!("{}; valid for {} s", figures.into_iter().flatten().collect::<Vec<_>>().join(", "), posted.expires_in_s)
}

fn member(one: &MemberLoadView) -> Vec<String> {
    let cores = |figure: Option<u64>| or_dash(figure.map(|amount| Resource::Cpu.show(amount)));
    let count = |figure: Option<u64>| or_dash(figure.map(|count| count.to_string()));
    vec![
        one.name.clone(),
        words(&one.role),
        cores(one.cpu_millicores),
        cores(one.client_cpu_millicores),
        count(one.sessions),
        or_dash(one.memory_pressure_permille.map(|share| format!("{}.{}%", share / 10, share % 10))),
        count(one.refaults_per_second),
        size(one.pinned_bytes),
    ]
}

fn resource(one: &ScaledResourceView, width: u16) -> String {
    let mut facts = vec![(one.resource.key(), or_dash(one.bounds.clone()))];
    if let Some(wanted) = &one.wanted {
        facts.extend([("figures", one.figures.clone()), ("wanted", wanted.clone())]);
    }
    facts.push(("verdict", format!("{}: {}", words(&one.verdict), one.why)));
    pairs(facts, width)
}
