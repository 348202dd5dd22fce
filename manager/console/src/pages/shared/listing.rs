//! The parameters of a page that lists things, the links between its pages, and the page that stands in for an unread list.

use crate::frame::{Page, Section};
use crate::visit::Unread;
use crate::widgets::{paths, units};
use axum::extract::{FromRequestParts, Query};
use http::request::Parts;
use maud::{Markup, html};
use std::collections::BTreeMap;

/// Longer than any name or id.
const VALUE_CHARS_MAX: usize = 100;

/// The query of a page's address. People edit addresses, so a parameter that makes no sense counts as absent.
pub(crate) struct Asked(BTreeMap<String, String>);

impl<S: Sync> FromRequestParts<S> for Asked {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        let given: BTreeMap<String, String> = Query::try_from_uri(&parts.uri).map(|query| query.0).unwrap_or_default();
        let tidy = |(name, value): (String, String)| (name, value.trim().chars().take(VALUE_CHARS_MAX).collect());
        Ok(Self(given.into_iter().map(tidy).collect()))
    }
}

impl Asked {
    /// Empty if the parameter is absent.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(crate) fn paging(&self, size: u64) -> Paging {
        Paging { number: self.text("page").parse::<u16>().map_or(1, u64::from).max(1), size }
    }
}

/// One page of a list. The first page has the number 1.
#[derive(Clone, Copy)]
pub(crate) struct Paging {
    number: u64,
    size: u64,
}

impl Paging {
    fn offset(self) -> u64 {
        (self.number - 1) * self.size
    }

    /// This page of a list that was read whole.
    pub(crate) fn of<T>(self, all: &[T]) -> &[T] {
        all.chunks(self.size as usize).nth(self.number as usize - 1).unwrap_or_default()
    }

    /// The API's address for this page of a list.
    pub(crate) fn request(self, path: &str, filters: &[(&str, &str)]) -> String {
        let (limit, offset) = (self.size.to_string(), self.offset().to_string());
        let range = [("limit", limit.as_str()), ("offset", offset.as_str())];
        paths::with_query(path, &[filters, &range[..]].concat())
    }

    /// The last line of a card, if the list has other pages. `filters` stay in the links.
    pub(crate) fn footer(self, path: &str, filters: &[(&str, &str)], total: u32) -> Markup {
        let (total, end) = (u64::from(total), self.offset() + self.size);
        let link = |number: u64| {
            let number = number.to_string();
            paths::with_query(path, &[filters, &[("page", number.as_str())][..]].concat())
        };
        let previous = (self.number - 1).min(total.div_ceil(self.size)).max(1);
        html! {
            @if self.number > 1 || total > end {
                footer {
                    @if self.offset() < total {
                        span { (self.offset() + 1) " to " (end.min(total)) " of " (units::count(total)) }
                    } @else {
                        span { "The list ends before this page." }
                    }
                    @if self.number > 1 { a.more href=(link(previous)) rel="prev" { "Previous" } }
                    @if total > end { a.more href=(link(self.number + 1)) rel="next" { "Next" } }
                }
            }
        }
    }
}

/// A text field of a `form.filters`.
pub(crate) fn filter(label: &str, name: &str, value: &str) -> Markup {
    html! { label.field { (label) input type="search" name=(name) value=(value) maxlength="63" autocomplete="off"; } }
}

/// A choice of a `form.filters`. Each option is a value and its text.
pub(crate) fn choice(label: &str, name: &str, options: &[(&str, &str)], chosen: &str) -> Markup {
    html! {
        label.field {
            (label)
            select name=(name) {
                @for (value, text) in options { option value=(value) selected[*value == chosen] { (text) } }
            }
        }
    }
}

/// The page stays live, so it shows its content as soon as the API answers.
pub(crate) fn unread_page(title: &str, section: Section, unread: &Unread) -> Page {
    Page::live(title, section, html! { div.heading { h1 { (title) } } (unread) }).with_status(unread.status())
}
