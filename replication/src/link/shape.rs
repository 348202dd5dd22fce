//! Compares the schemas of two sides. A definition must read the same on both, with one exception: a dump and a new version of Postgres can
//! print it differently. So each side notes its definitions at the start, and two that are both untouched since then count as equal.

use super::definitions::{self, Asked, is_same_printed};
use super::error::Result;
use super::roles::{self, ROLE_NAMES};
use super::session::{Session, text_array};
use super::suspension::{KEPT_PATH, PINNED, SUSPENDED};
use pgstead_types::links::{Link, Purpose, Side};
use pgstead_types::majors;
use std::collections::{BTreeMap, BTreeSet};

const KIND: &str = "first definition";
const DOING: &str = "read the schema";
/// Precedes each statement that joins whole catalogs. Their statistics are stale after a restore or many new tables, and with a wrong
/// estimate Postgres would read one catalog for each row of another. `NOT IN` does so too, unless its list fits into `work_mem`.
const WITH_HASHES: &str =
    "SET LOCAL enable_nestloop = off; SET LOCAL enable_hashjoin = on; SET LOCAL work_mem = '64MB';";
/// An import leaves these out, and says so before it begins. One that is made later counts as a difference.
const LEFT_OUT: [&str; 4] = ["publication ", "subscription ", "security label ", "privilege on parameter "];

#[derive(Clone, PartialEq, Eq, Debug)]
struct Definition {
    /// Empty if the session may not read the definition.
    hash: String,
    is_untouched: bool,
}

type Shape = BTreeMap<String, Definition>;

/// One side's query for its definitions.
struct Reading<'a> {
    session: &'a Session,
    definitions: String,
}

impl<'a> Reading<'a> {
    fn new(link: &Link, side: Side, session: &'a Session) -> Self {
        // Both sides use the cluster's names of roles.
        let of_source = roles::names_for(&Link { writer: Side::From, ..link.clone() });
        let asked = Asked {
            major: session.major,
            role_names: if side == Side::From { &of_source } else { ROLE_NAMES },
            follows_extensions: link.purpose != Purpose::WayBack && link.writer == Side::From,
        };
        Self { session, definitions: format!("({}) found (name, definition, version)", definitions::query(&asked)) }
    }

    async fn shape(&self, mut noted: BTreeMap<String, String>) -> Result<Shape> {
        let query = format!("{WITH_HASHES} SELECT name, md5(definition), version FROM {}", self.definitions);
        let entry = |[name, hash, version]: [String; 3]| {
            // An unchanged row prints differently after a rename of an object that it names. That object has its own definition.
            let is_untouched = noted.remove(&name).is_some_and(|note| {
                note.split_once(' ').is_some_and(|(was, row)| was == hash || (!row.is_empty() && row == version))
            });
            (name, Definition { hash, is_untouched })
        };
        Ok(self.session.rows(DOING, &query).await?.into_iter().map(entry).collect())
    }

    async fn texts(&self, names: &[String]) -> Result<BTreeMap<String, String>> {
        let names = text_array(names.iter().map(|name| bare(name)));
        let query = format!(
            "{WITH_HASHES} SELECT name, definition FROM {} WHERE replace(name, '\"', '') = ANY ({names})",
            self.definitions
        );
        Ok(self.session.rows(DOING, &query).await?.into_iter().map(|[name, text]| (bare(&name), text)).collect())
    }
}

/// Everybody can read notes, so the hash of a user mapping's password must not get into one.
fn notable(reading: &Reading<'_>) -> String {
    format!(
        "SELECT DISTINCT ON (1) name COLLATE \"C\" AS name, concat(md5(definition), ' ', version) AS value FROM {}
         WHERE name !~ '^user mapping '",
        reading.definitions
    )
}

/// Notes this side's definitions as the ones that the copy begins with.
pub async fn note(link: &Link, side: Side, session: &Session) -> Result<()> {
    let (schema, found) = (&session.link, notable(&Reading::new(link, side, session)));
    let replace = format!(
        "{WITH_HASHES} DELETE FROM {schema}.notes WHERE kind = '{KIND}'; INSERT INTO {schema}.notes SELECT '{KIND}', * FROM ({found}) o"
    );
    session.run(DOING, &replace).await
}

/// Forgets the source's definitions that have changed while its schema was copied. The copy may have either form, also if the source
/// goes back to the first.
pub async fn forget_touched(link: &Link, source: &Session) -> Result<()> {
    let (schema, found) = (&source.link, notable(&Reading::new(link, Side::From, source)));
    let forget = format!(
        "{WITH_HASHES} DELETE FROM {schema}.notes WHERE kind = '{KIND}' AND (name || value) COLLATE \"C\" IN
           (SELECT (name || value) COLLATE \"C\" FROM {schema}.notes EXCEPT SELECT (name || value) COLLATE \"C\" FROM ({found}) o)"
    );
    source.run(DOING, &forget).await
}

/// Lists the differences. A database without the link's schema has no notes, so all its definitions must read the same.
pub async fn differences(link: &Link, writer: &Session, reader: &Session) -> Result<Vec<String>> {
    let of_writer = Reading::new(link, link.writer, writer);
    let of_reader = Reading::new(link, link.writer.other(), reader);
    let (mut wanted, mut held) =
        tokio::try_join!(async { of_writer.shape(notes(writer, KIND).await?).await }, async {
            of_reader.shape(notes(reader, KIND).await?).await
        })?;
    let mut own: BTreeSet<String> = notes(reader, SUSPENDED).await?.into_keys().collect();
    for (session, kind) in [(reader, PINNED), (reader, KEPT_PATH), (writer, KEPT_PATH)] {
        own.extend(notes(session, kind).await?.keys().map(|function| format!("the search_path of {function}")));
    }
    let knows_maintain = majors::MAINTAIN.is_in(writer.major.min(reader.major));
    for shape in [&mut wanted, &mut held] {
        shape.retain(|name, _| !own.contains(name) && (knows_maintain || !name.starts_with("privilege MAINTAIN ")));
    }
    let (mut found, mut unequal) = compare(&wanted, &held);
    if writer.major != reader.major && !unequal.is_empty() {
        let [older, newer] =
            if writer.major < reader.major { [&of_writer, &of_reader] } else { [&of_reader, &of_writer] };
        let (older, newer) = tokio::try_join!(older.texts(&unequal), newer.texts(&unequal))?;
        let texts = |name: &str| older.get(&bare(name)).zip(newer.get(&bare(name)));
        unequal.retain(|name| texts(name).is_none_or(|(older, newer)| !is_same_printed(older, newer)));
    }
    found.extend(unequal.into_iter().map(|name| match wanted[&name].is_untouched {
        true => format!("{name} has changed only on the subscriber"),
        false => format!("{name} has changed on the publisher, and differs on the subscriber"),
    }));
    Ok(found)
}

async fn notes(session: &Session, kind: &str) -> Result<BTreeMap<String, String>> {
    if session.has_notes().await? { session.notes(kind).await } else { Ok(BTreeMap::new()) }
}

/// A new version quotes the names that have become keywords.
fn bare(name: &str) -> String {
    name.replace('"', "")
}

/// Describes the objects that one side lacks, and names those whose definitions are unequal.
fn compare(writer: &Shape, reader: &Shape) -> (Vec<String>, Vec<String>) {
    let [of_writer, of_reader] =
        [writer, reader].map(|shape| shape.iter().map(|(name, of)| (bare(name), of)).collect::<BTreeMap<_, _>>());
    let is_left_out =
        |name: &str, of: &Definition| of.is_untouched && LEFT_OUT.iter().any(|kind| name.starts_with(kind));
    let (mut lacking, mut unequal) = (Vec::new(), Vec::new());
    for (name, wanted) in writer {
        match reader.get(name).or_else(|| of_reader.get(&bare(name)).copied()) {
            None if is_left_out(name, wanted) => {}
            None => lacking.push(format!("{name} is missing on the subscriber")),
            // `checks::of_user_mappings` sees to the hidden ones.
            Some(held) if wanted.hash == held.hash || wanted.hash.is_empty() || held.hash.is_empty() => {}
            Some(held) if wanted.is_untouched && held.is_untouched => {}
            Some(_) => unequal.push(name.clone()),
        }
    }
    // A new database has the schema `public`, and its spec can name extensions.
    let is_harmless = |name: &str| name == "schema public" || name.starts_with("extension ");
    let extra = reader
        .iter()
        .filter(|(name, held)| !of_writer.contains_key(&bare(name)) && !is_harmless(name) && !is_left_out(name, held));
    lacking.extend(extra.map(|(name, _)| format!("{name} exists only on the subscriber")));
    (lacking, unequal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(name: &str, hash: &str) -> Shape {
        [(name.to_string(), Definition { hash: hash.into(), is_untouched: hash.starts_with("old") })].into()
    }

    #[test]
    fn unequal_definitions_count_unless_both_are_untouched() {
        let count = |writer, reader| compare(&shape("v", writer), &shape("v", reader)).1.len();
        assert_eq!([count("old 15", "old 17"), count("new", "new")], [0, 0]);
        assert_eq!([count("new", "old 17"), count("old 15", "new"), count("new", "other")], [1, 1, 1]);
    }

    #[test]
    fn names_must_match_except_for_their_quotes() {
        assert_eq!(compare(&shape("public.json", "old"), &shape("public.\"json\"", "old")).0, [""; 0]);
        assert_eq!(compare(&shape("a", "old"), &shape("b", "old")).0.len(), 2);
    }

    #[test]
    fn only_a_publication_from_before_the_start_is_left_out() {
        let count = |hash| compare(&shape("publication feed", hash), &Shape::new()).0.len();
        assert_eq!([count("old"), count("new")], [0, 1]);
    }
}
