//! The codes of findings and the kinds of events. Each list is declared once, and is a word in snake case on the wire and on disk.
//! Another build may know other words. Such a word is kept whole, so that it can be stored, shown and passed on.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::fmt;

/// Declares an enum with one variant for each word, and `Other` for the words of other builds.
macro_rules! words {
    ($(#[$about:meta])* $name:ident { $($(#[$note:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, PartialEq, Eq)]
        pub enum $name {
            $($(#[$note])* $variant,)*
            /// A word that this build does not know. Only `From<&str>` makes it, so it never holds a known word.
            #[non_exhaustive]
            Other(Box<str>),
        }

        impl $name {
            /// All words that this build knows.
            pub const KNOWN: &[&str] = &[$($word),*];

            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)*
                    Self::Other(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)*
                    _ => Self::Other(word.into()),
                }
            }
        }
    };
}

/// Makes these enums read, write, sort and compare as their words do.
macro_rules! like_text {
    ($($name:ident),*) => {$(
        /// The record keeps its open findings sorted by code, so every build must sort alike.
        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                self.as_str().cmp(other.as_str())
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        /// For a user's filter, and for tests. `tests/tidy` keeps the product from comparing with a literal.
        impl PartialEq<&str> for $name {
            fn eq(&self, word: &&str) -> bool {
                self.as_str() == *word
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Ok(Self::from(String::deserialize(deserializer)?.as_str()))
            }
        }
    )*};
}

mod events;
mod findings;

pub use events::EventKind;
pub use findings::FindingCode;

like_text!(EventKind, FindingCode);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::EventRecord;
    use serde_json::json;

    #[test]
    fn a_word_of_another_build_is_read_and_passed_on_whole() {
        for word in ["epoch_began", "of_a_newer_build", "", "Größe \"1\""] {
            let stored = json!({ "sequence": 1, "at": crate::WallTime(0), "kind": word, "message": "", "cluster": null, "node": null,
                "data": { "code": word } });
            let event: EventRecord = serde_json::from_value(stored.clone()).unwrap();
            assert_eq!(event.kind == EventKind::EpochBegan, word == "epoch_began");
            assert_eq!(serde_json::to_value(event).unwrap(), stored);
        }
    }

    fn assert_same(documented: &[&str], known: &[&str]) {
        let times = |list: &[&str], word: &str| list.iter().filter(|one| **one == word).count();
        let is_wrong = |word: &&&str| (times(documented, word), times(known, word)) != (1, 1);
        let wrong = Vec::from_iter(documented.iter().chain(known).filter(is_wrong));
        assert!(wrong.is_empty(), "the enum and its reference must each have these once: {wrong:?}");
    }

    #[test]
    fn every_finding_is_in_the_reference() {
        let rows = include_str!("../../../../docs/reference/findings.md").lines();
        let documented = Vec::from_iter(rows.filter_map(|row| Some(row.strip_prefix("| `")?.split_once("` | ")?.0)));
        assert_same(&documented, FindingCode::KNOWN);
    }

    #[test]
    fn every_kind_of_event_is_in_the_reference() {
        let (mut documented, mut column) = (Vec::new(), None);
        for line in include_str!("../../../../docs/reference/events.md").lines() {
            let mut cells = line.split('|').map(str::trim);
            match column.filter(|_| line.starts_with('|')) {
                Some(column) => {
                    // A cell may go on with the fields of its kind.
                    let kinds = cells.nth(column).and_then(|cell| cell.split(", with ").next());
                    documented.extend(kinds.unwrap_or_default().split('`').skip(1).step_by(2));
                }
                None => column = cells.position(|cell| matches!(cell, "kind" | "kinds")),
            }
        }
        assert_same(&documented, EventKind::KNOWN);
    }

    #[test]
    fn codes_sort_as_their_words_whether_known_or_not() {
        let mut words = [FindingCode::KNOWN, &["m_of_a_newer_build"][..]].concat();
        let mut codes = Vec::from_iter(words.iter().copied().map(FindingCode::from));
        words.sort_unstable();
        codes.sort();
        assert_eq!(codes, words);
    }
}
