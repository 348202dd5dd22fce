//! What a dry run has found, and the form that shows it.

use super::fields::Fields;
use crate::visit::Unread;
use crate::widgets::{Card, Tone, command, paths, prose, sentence};
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, FindingView};
use pgstead_types::text::shell_word;
use uuid::Uuid;

/// The cluster or host that an action is about.
#[derive(Clone, Default)]
pub(super) struct Subject {
    pub name: String,
    /// The path of its page.
    pub page: String,
}

impl Subject {
    pub fn cluster(name: &str) -> Self {
        Self { name: name.to_string(), page: paths::cluster(name) }
    }

    pub fn host(name: &str) -> Self {
        Self { name: name.to_string(), page: paths::host(name) }
    }

    pub fn heading(&self, title: &str) -> Markup {
        html! { h1 { a href=(self.page) { (self.name) } span { " / " } (title) } }
    }
}

#[derive(Default)]
pub(super) struct Proposal {
    pub subject: Subject,
    /// The inputs for the action's options.
    pub options: Option<Markup>,
    /// The results of the dry run, one sentence each.
    pub results: Vec<(Tone, String)>,
    /// A table or a list of facts below the results.
    pub details: Markup,
    /// The words of the equal command, after `pgstead`.
    pub command: Vec<String>,
    /// Why the action cannot be confirmed.
    pub obstacle: Option<String>,
    /// Hidden fields that tie the action to the state that the dry run saw.
    pub pinned: Vec<(&'static str, String)>,
    /// A checkbox that must be ticked, with its field and its label.
    pub consent: Option<(&'static str, &'static str)>,
    /// Describes the data that is lost. The subject's name must then be typed.
    pub loss: Option<String>,
    pub button: String,
}

impl Proposal {
    /// The action goes to the cluster's id, because a rollback gives the name to another cluster.
    pub fn for_cluster(cluster: &ClusterView) -> Self {
        let pinned = vec![
            ("cluster", cluster.id.to_string()),
            ("revision", cluster.revision.to_string()),
            ("epoch", cluster.epoch.to_string()),
        ];
        Self { subject: Subject::cluster(&cluster.name), pinned, ..Self::default() }
    }

    pub fn say(&mut self, tone: Tone, text: &str) {
        self.results.push((tone, sentence(text)));
    }

    pub fn say_findings(&mut self, findings: &[FindingView]) {
        findings.iter().for_each(|finding| self.say(finding.severity.into(), &finding.message));
    }

    pub fn refuse(&mut self, why: &str) {
        self.say(Tone::Bad, why);
        self.block();
    }

    pub fn block(&mut self) {
        self.obstacle.get_or_insert_with(|| "The dry run has found an obstacle.".to_string());
    }

    /// An action whose dry run has failed cannot be confirmed.
    pub fn refuse_unread(&mut self, unread: &Unread) {
        self.say(if unread.status().is_client_error() { Tone::Bad } else { Tone::Unknown }, &unread.text());
        self.obstacle.get_or_insert_with(|| "The dry run has not succeeded.".to_string());
    }

    pub fn add_words(&mut self, words: &[&str]) {
        self.command.extend(words.iter().map(|word| shell_word(word)));
    }

    /// Adds each option whose field has a value to the equal command.
    pub fn add_options(&mut self, fields: &Fields, options: &[(&str, &str)]) {
        for (option, field) in options {
            if let Some(value) = fields.given(field) {
                self.add_words(&[*option, value]);
            }
        }
    }

    /// The field `name`, once the dry run can begin. Until then, the form has an obstacle.
    pub fn name_in<'a>(&mut self, fields: &'a Fields) -> Option<&'a str> {
        if fields.given("name").is_none() {
            self.obstacle.get_or_insert_with(|| "Enter a name, and choose Check.".to_string());
        }
        fields.given("name").filter(|_| self.obstacle.is_none())
    }

    /// `checked` identifies the options that the dry run had. The first button is the one that Enter presses, so it only checks.
    pub fn form(&self, target: &str, checked: &str) -> Markup {
        let results = html! {
            ul.results {
                @for (tone, text) in &self.results { li.(tone.class()) { (tone.icon()) p { (prose(text)) } } }
                @if let (true, Some(why)) = (self.results.is_empty(), &self.obstacle) {
                    li.unknown { (Tone::Unknown.icon()) p { "It was not run. " (why) } }
                }
            }
            (self.details)
        };
        html! {
            form.action.split method="post" action=(target) {
                div.stack {
                    @if let Some(options) = &self.options {
                        (Card::new("Options").body(html! {
                            (options)
                            footer { button #check name="step" value="check" formnovalidate { "Check" @if !self.results.is_empty() { " again" } } }
                        }))
                    }
                    (Card::new("Dry run").hint("nothing has changed yet").id("dry-run").body(results))
                }
                div.stack { (Card::new("Confirm").body(self.confirmation(checked))) }
            }
        }
    }

    fn confirmation(&self, checked: &str) -> Markup {
        let is_risky = self.loss.is_some() || self.consent.is_some();
        html! {
            div.pad.fields {
                div.equal { small { "The same on the command line" } (command(&format!("pgstead {}", self.command.join(" ")))) }
                @if let Some(why) = &self.obstacle {
                    p.note #obstacle { (why) }
                } @else {
                    input type="hidden" name="key" value=(Uuid::now_v7());
                    input type="hidden" name="checked" value=(checked);
                    @for (name, value) in &self.pinned { input type="hidden" name=(name) value=(value); }
                    @if let Some((name, label)) = self.consent {
                        label.choice { input type="checkbox" name=(name) value="true" required; span { (label) } }
                    }
                    @if let Some(loss) = &self.loss {
                        p.note.bad { (prose(loss)) }
                        label.field {
                            span { "Type " b { (self.subject.name) } " to confirm" }
                            input #typed name="typed" required autocomplete="off" autocapitalize="none" spellcheck="false";
                        }
                    }
                }
                div.buttons {
                    @if self.obstacle.is_some() {
                        button type="button" aria-disabled="true" aria-describedby="obstacle" { (self.button) }
                    } @else {
                        button #confirm .primary[!is_risky].danger[is_risky] name="step" value="confirm" { (self.button) }
                    }
                    a.button href=(self.subject.page) { "Back" }
                }
            }
        }
    }
}

/// A line of text among the options. `hint` says what an empty one means, or gives an example.
pub(super) fn text_input(label: &str, name: &str, fields: &Fields, hint: &str) -> Markup {
    html! {
        label.field {
            span { (label) @if !hint.is_empty() { " " small { (hint) } } }
            input name=(name) value=(fields.text(name)) autocomplete="off" autocapitalize="none" spellcheck="false";
        }
    }
}

/// A checkbox among the options.
pub(super) fn checkbox(name: &str, is_ticked: bool, label: &str, hint: &str) -> Markup {
    html! {
        label.choice { input type="checkbox" name=(name) value="true" checked[is_ticked]; span { (label) " " small { (hint) } } }
    }
}

pub(super) fn radio(name: &str, value: &str, chosen: &str, label: &str, hint: &str) -> Markup {
    html! {
        label.choice {
            input type="radio" name=(name) value=(value) checked[value == chosen];
            span { (label) " " small { (hint) } }
        }
    }
}

/// A list to choose from. `default` is the label of the empty choice, if there is one.
pub(super) fn select<'a>(
    label: &str,
    name: &str,
    default: Option<&str>,
    values: impl IntoIterator<Item = &'a String>,
    chosen: &str,
) -> Markup {
    html! {
        label.field {
            (label)
            select name=(name) {
                @if let Some(default) = default { option value="" { (default) } }
                @for value in values { option value=(value) selected[value == chosen] { (value) } }
            }
        }
    }
}
