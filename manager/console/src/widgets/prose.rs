//! pgstead's own messages as HTML. A message may quote a stranger's text, so no part of it ever becomes markup.

use super::units;
use maud::{Markup, html};

/// The length of a time as messages have it, such as `2026-03-15T03:12:39.000Z`.
const TIME_BYTES: usize = 24;

/// Shows the parts between backticks as code, and times to the second.
pub(crate) fn prose(text: &str) -> Markup {
    if !text.matches('`').count().is_multiple_of(2) {
        return with_times(text);
    }
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (with_times(part)) }
        }
    }
}

fn with_times(text: &str) -> Markup {
    let time_in = |word: &str| word.get(..TIME_BYTES).filter(|start| start.ends_with('Z')).and_then(units::parse);
    html! {
        @for word in text.split_inclusive(' ') {
            @match time_in(word) {
                Some(at) => { time { (units::formatted(at, "%F %T")) } (word[TIME_BYTES..]) }
                None => (word),
            }
        }
    }
}

/// Makes a sentence of one of the API's messages. A first word that may be a name keeps its case.
pub(crate) fn sentence(text: &str) -> String {
    let text = text.trim_end_matches('.');
    match text.split_once(' ') {
        Some((word @ ("a" | "deleted," | "it" | "no" | "the" | "there" | "this" | "too"), rest)) => {
            format!("{}{} {rest}.", word[..1].to_uppercase(), &word[1..])
        }
        _ => format!("{text}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_time_is_shortened_except_in_a_command() {
        let shown = prose("since 2026-03-15T03:12:39.000Z; run `x --at 2026-03-15T03:12:39.000Z`").into_string();
        assert_eq!(shown, "since <time>2026-03-15 03:12:39</time>; run <code>x --at 2026-03-15T03:12:39.000Z</code>");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(2), ..Default::default() })]
        #[test]
        fn no_message_makes_a_tag_of_its_own(text in "(<b>|[`ä€ &\"Z]|2026-03-15T03:12:39\\.000Z?){0,30}") {
            let shown = prose(&text).into_string();
            let bare = ["<code>", "</code>", "<time>", "</time>"].iter().fold(shown, |rest, tag| rest.replace(tag, ""));
            prop_assert!(!bare.contains(['<', '>', '"']), "{}", bare);
        }
    }
}
