//! The boxes that pages are made of: cards, figures, commands to copy, and the text for an empty list.

use super::states::Tone;
use maud::{Markup, Render, html};

/// A box with a heading. Its body has no padding, so that tables reach the edges; `div.pad` adds it.
pub(crate) struct Card<'a> {
    title: &'a str,
    hint: Option<&'a str>,
    aside: Option<Markup>,
    id: Option<&'a str>,
}

impl<'a> Card<'a> {
    pub(crate) fn new(title: &'a str) -> Self {
        Self { title, hint: None, aside: None, id: None }
    }

    /// A few grey words after the title.
    pub(crate) fn hint(self, hint: &'a str) -> Self {
        Self { hint: Some(hint), ..self }
    }

    /// A link or a legend at the right end of the heading.
    pub(crate) fn aside(self, aside: Markup) -> Self {
        Self { aside: Some(aside), ..self }
    }

    /// The target of links, and the card's identity when the page is patched.
    pub(crate) fn id(self, id: &'a str) -> Self {
        Self { id: Some(id), ..self }
    }

    pub(crate) fn body(self, body: Markup) -> Markup {
        html! {
            section.card id=[self.id] {
                header {
                    h2 { (self.title) }
                    @if let Some(hint) = self.hint { small { (hint) } }
                    @if let Some(aside) = self.aside { div.aside { (aside) } }
                }
                (body)
            }
        }
    }
}

/// A link to the page that has the rest.
pub(crate) fn more(href: &str, text: &str) -> Markup {
    html! { a.more href=(href) { (text) span aria-hidden="true" { " →" } } }
}

/// Lets a wide table scroll sideways, also by keyboard, so that the page never does.
pub(crate) fn scrolling(label: &str, table: Markup) -> Markup {
    html! { div.scroll tabindex="0" role="group" aria-label=(label) { (table) } }
}

/// One entry of a `dl.figures`. `rest` follows the value in small type, such as `of 6`, and may be empty.
pub(crate) fn figure(label: &str, tone: Tone, value: impl Render, rest: &str) -> Markup {
    html! {
        div {
            dt { (label) }
            dd.(tone.class()) { (value) @if !rest.is_empty() { " " small { (rest) } } }
        }
    }
}

/// A shell command with a button that copies it.
pub(crate) fn command(text: &str) -> Markup {
    html! { div.command { code { (text) } button type="button" data-copy { "Copy" } } }
}

/// Stands in for a list without entries, with the command that makes the first one.
pub(crate) fn empty(text: &str, first_command: Option<&str>) -> Markup {
    html! { div.empty { p { (text) } @if let Some(first) = first_command { (command(first)) } } }
}
