//! A finding with its remedy, its command, and a link to the form that does the same.

use super::cards::command;
use super::prose::prose;
use super::states::Tone;
use super::{paths, units};
use maud::{Markup, html};
use pgstead_api::view::FindingView;
use pgstead_types::WallTime;
use std::cmp::Reverse;

/// Groups the findings by code and severity. The most severe group comes first, and among equals the newest, as within each group.
pub(crate) fn merged(findings: &[FindingView]) -> Vec<Vec<&FindingView>> {
    let mut sorted = Vec::from_iter(findings);
    // A finding gets its start only after some seconds, so one without a start is the newest.
    let began = |one: &FindingView| one.since.as_deref().and_then(units::parse).unwrap_or(WallTime(i64::MAX));
    sorted.sort_by_key(|one| Reverse((one.severity, began(one))));
    let mut groups: Vec<Vec<&FindingView>> = Vec::new();
    for one in sorted {
        match groups.iter_mut().find(|group| group[0].code == one.code && group[0].severity == one.severity) {
            Some(group) => group.push(one),
            None => groups.push(vec![one]),
        }
    }
    groups
}

/// Several go into a card, below its heading.
pub(crate) fn finding(finding: &FindingView, now: WallTime) -> Markup {
    finding_group(&[finding], now)
}

/// The first finding in full. The others are folded below it.
pub(crate) fn finding_group(group: &[&FindingView], now: WallTime) -> Markup {
    let Some((finding, others)) = group.split_first() else { return html! {} };
    let tone = Tone::from(finding.severity);
    let title = if finding.title.is_empty() { finding.code.as_str() } else { finding.title.as_str() };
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
            @if !others.is_empty() { (folded(others)) }
        }
    }
}

fn folded(others: &[&FindingView]) -> Markup {
    let subjects = others.iter().filter_map(|one| one.member.as_ref().or(one.node.as_ref()));
    let (subjects, total) = (Vec::from_iter(subjects), others.len() as u64);
    html! {
        details {
            summary {
                @if subjects.len() == others.len() { "Also for " (units::names(&subjects, total, 3)) }
                @else { (total) " more of this kind" }
            }
            @for one in others { p { (prose(&one.message)) } }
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
        ["pgstead", "node", "maintain"] => {
            Some((format!("{}/maintain", paths::host(finding.node.as_deref()?)), "Maintenance…"))
        }
        ["pgstead", "member", action @ ("start" | "rebuild" | "checksums")] => {
            let (form, label) = of_cluster("member", "One member…")?;
            Some((paths::with_query(&form, &[("member", finding.member.as_deref()?), ("action", action)]), label))
        }
        ["pgstead", "cluster", "switchover"] => of_cluster("switchover", "Switch over…"),
        ["pgstead", "cluster", "restart"] => of_cluster("restart", "Restart…"),
        ["pgstead", "backup", "drill"] => of_cluster("drill", "Drill…"),
        ["pgstead", "backup", "create"] => of_cluster("backup", "Back up…"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn equal_findings_are_shown_once_and_the_newest_come_first() {
        let view = |(severity, code, member, since): (&str, &str, &str, Option<i64>)| {
            let since = since.map(|ms| WallTime(ms).to_string());
            let view = json!({ "severity": severity, "code": code, "message": "", "member": member, "since": since });
            serde_json::from_value::<FindingView>(view).unwrap()
        };
        let all = [
            ("error", "crash_loop", "app-1", Some(1)),
            ("warning", "a_slot", "app-1", Some(2)),
            ("warning", "a_slot", "app-2", Some(2)),
            ("warning", "a_slot", "app-3", Some(3)),
            ("warning", "b_lag", "app-2", Some(9)),
            ("warning", "c_new", "app-2", None),
        ]
        .map(view);
        let groups = merged(&all);
        let codes = Vec::from_iter(groups.iter().map(|group| group[0].code.as_str()));
        assert_eq!(codes, ["crash_loop", "c_new", "b_lag", "a_slot"]);
        let shown = finding_group(&groups[3], WallTime(10)).into_string();
        assert!(shown.contains("Also for app-1 and app-2") && shown.matches("<h3>").count() == 1, "{shown}");
    }
}
