//! A finding with its remedy, its command, and a link to the form that does the same.

use super::cards::command;
use super::prose::prose;
use super::states::Tone;
use super::{paths, units};
use maud::{Markup, html};
use pgstead_api::view::FindingView;
use pgstead_types::WallTime;

/// Several go into a card, below its heading.
pub(crate) fn finding(finding: &FindingView, now: WallTime) -> Markup {
    let tone = Tone::from(finding.severity);
    let title = if finding.title.is_empty() { &finding.code } else { &finding.title };
    let subject = finding.cluster.as_deref().map(paths::cluster).or_else(|| finding.node.as_deref().map(paths::host));
    let since = finding.since.as_deref().and_then(units::parse);
    html! {
        article.finding.(tone.class()) {
            span.sign { (tone.icon()) span.unseen { (severity_word(tone)) } }
            header {
                h3 { a href=(subject.as_deref().unwrap_or("/ui/findings")) { (title) } }
                @if let Some(since) = since { small { "for " (units::age(units::ms_between(since, now))) } }
            }
            p { (prose(&finding.message)) " " code.code { (finding.code) } }
            @if let Some(remedy) = &finding.remedy { p.advice { (prose(&remedy.text)) } }
            @if let Some(text) = finding.remedy.as_ref().and_then(|remedy| remedy.command.as_deref()) {
                div.remedy {
                    (command(text))
                    @if let Some((href, label)) = form_for(finding, text) { a.button href=(href) { (label) } }
                }
            }
        }
    }
}

fn severity_word(tone: Tone) -> &'static str {
    match tone {
        Tone::Bad => "Error",
        Tone::Warn => "Warning",
        _ => "Information",
    }
}

/// The console's form for a remedy's command, if it has one.
fn form_for(finding: &FindingView, command: &str) -> Option<(String, &'static str)> {
    let of_cluster = |form: &str, label| Some((paths::cluster_page(finding.cluster.as_deref()?, form), label));
    match command.split(' ').take(3).collect::<Vec<_>>()[..] {
        ["pgstead", "node", "drain"] => Some((format!("{}/drain", paths::host(finding.node.as_deref()?)), "Drain…")),
        ["pgstead", "cluster", "switchover"] => of_cluster("switchover", "Switch over…"),
        ["pgstead", "cluster", "restart"] => of_cluster("restart", "Restart…"),
        ["pgstead", "backup", "drill"] => of_cluster("drill", "Drill…"),
        ["pgstead", "backup", "create"] => of_cluster("backup", "Back up…"),
        _ => None,
    }
}
