//! What the routines, views and triggers of one database may do to a session. It is built from their text, without IO.

use super::effects::{Effects, Scope};
use super::scanner::scan_routine;
use super::words::{SeenWords, WordHash};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{PoisonError, RwLock};

/// Each name adds about a microsecond and 50 bytes to every probe.
const NAMES_MAX: usize = 512;
/// The routines that a finding names.
const EXAMPLES_MAX: usize = 5;
/// The most pairs of a routine and a word in it. That is 64 MiB while the catalog is read.
const USES_MAX: usize = 4 << 20;
/// Beyond this many called names, a new one no longer causes a check of the catalog.
const CALLS_MAX: usize = 16 * 1024;
/// With this text in its body, a routine's author says that it sets no custom setting under a computed name.
const NO_COMPUTED_NAMES: &[u8] = b"pgstead: no computed settings";

#[derive(Default)]
pub struct Catalog {
    /// The rows' count and age in each system catalog, read before the rows.
    pub(super) versions: Vec<String>,
    /// The custom settings that routines set, in the server's encoding.
    pub(super) names: BTreeSet<Vec<u8>>,
    /// Some of the routines that compute the name of a setting.
    pub(super) computing: Vec<String>,
    /// Only the routines, views and tables whose use may leave state.
    effects: HashMap<WordHash, Effects>,
    /// A user's routine is `IMMUTABLE`. Postgres puts its result into plans, even if it reads a setting.
    pub(super) has_immutable: bool,
    /// The names that clients have called before a check that found this catalog current. Any other may be that of a newer routine.
    checked_calls: RwLock<HashSet<WordHash>>,
}

impl Catalog {
    pub(super) fn has_checked(&self, call: WordHash) -> bool {
        let checked = self.checked_calls.read().unwrap_or_else(PoisonError::into_inner);
        checked.len() >= CALLS_MAX || checked.contains(&call)
    }

    pub(super) fn note_checked(&self, calls: &[WordHash]) {
        self.checked_calls.write().unwrap_or_else(PoisonError::into_inner).extend(calls);
    }

    pub(super) fn effects_of(&self, word: WordHash) -> Effects {
        self.effects.get(&word).copied().unwrap_or_default()
    }

    /// The effects of all routines that a session with these words may have called.
    pub(super) fn effects_among(&self, words: &SeenWords) -> Effects {
        let used = self.effects.iter().filter(|(word, _)| words.may_contain(**word));
        used.fold(Effects::NONE, |all, (_, effects)| all | *effects)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// SQL and PL/pgSQL.
    Sql,
    /// SQL that runs only when its table is written, such as a trigger.
    SqlOfWrites,
    Other,
}

#[derive(Default)]
pub struct CatalogBuilder {
    catalog: Catalog,
    /// A word, and the object whose text has it. That object is marked as a call if only writes run the text.
    uses: Vec<(WordHash, WordHash)>,
}

impl CatalogBuilder {
    /// Adds the text that runs when the routine, view or table `name` is used.
    pub fn add(&mut self, name: &[u8], language: Language, body: &[u8]) {
        let (object, mut words) = (WordHash::of(name), Vec::new());
        let mut on_word = |word| words.push(word);
        let found = match language {
            Language::Sql | Language::SqlOfWrites => scan_routine(body, &mut on_word),
            // Any string may be SQL, and its quotes follow other rules. So each quote starts a new statement.
            Language::Other => {
                let flat = body.iter().map(|byte| if b"'\"`".contains(byte) { b';' } else { *byte });
                scan_routine(&flat.collect::<Vec<u8>>(), &mut on_word)
            }
        };
        words.sort_unstable();
        words.dedup();
        let user = if language == Language::SqlOfWrites { object.as_call() } else { object };
        self.uses.extend(words.into_iter().map(|word| (word, user)));

        let mut effects = inherited(user, found.effects.only(Effects::REPEATED | Effects::NEEDS_LEADER));
        if effects.has(Effects::COMPUTED) && body.windows(NO_COMPUTED_NAMES.len()).any(|text| text == NO_COMPUTED_NAMES)
        {
            effects = effects.without(Effects::COMPUTED);
        }
        for (setting, scope) in found.names {
            let room = if scope == Scope::Session { NAMES_MAX } else { NAMES_MAX / 2 };
            if self.catalog.names.len() < room {
                self.catalog.names.insert(setting);
            } else if scope == Scope::Session && !self.catalog.names.contains(&setting) {
                effects |= Effects::COMPUTED;
            }
        }
        if effects.has(Effects::COMPUTED | Effects::COMPUTED_IN_ROUTINE) {
            effects = effects.without(Effects::COMPUTED) | Effects::COMPUTED_IN_ROUTINE;
            if self.catalog.computing.len() < EXAMPLES_MAX {
                self.catalog.computing.push(String::from_utf8_lossy(name).into_owned());
            }
        }
        if effects != Effects::NONE {
            *self.catalog.effects.entry(object).or_default() |= effects;
        }
    }

    pub fn add_volatile(&mut self, routine: &[u8]) {
        *self.catalog.effects.entry(WordHash::of(routine).as_call()).or_default() |= Effects::NEEDS_LEADER;
    }

    pub fn add_immutable(&mut self) {
        self.catalog.has_immutable = true;
    }

    pub fn add_unlogged(&mut self, relation: &[u8]) {
        *self.catalog.effects.entry(WordHash::of(relation)).or_default() |= Effects::UNLOGGED;
    }

    pub fn is_too_large(&self) -> bool {
        self.uses.len() > USES_MAX
    }

    /// Gives each caller the effects of the routines that it calls. The names of `earlier` stay, because a setting outlives its routine.
    pub fn finish(self, versions: Vec<String>, earlier: Option<&Catalog>) -> Catalog {
        let Self { mut catalog, mut uses } = self;
        uses.sort_unstable();
        let mut changed: Vec<WordHash> = catalog.effects.keys().copied().collect();
        while let Some(callee) = changed.pop() {
            let effects = catalog.effects_of(callee);
            let first = uses.partition_point(|(word, _)| *word < callee);
            for (_, caller) in uses[first..].iter().take_while(|(word, _)| *word == callee) {
                let (known, effects) =
                    (catalog.effects.entry(caller.as_name()).or_default(), inherited(*caller, effects));
                if *known | effects != *known {
                    *known |= effects;
                    changed.push(caller.as_name());
                }
            }
        }
        for name in earlier.into_iter().flat_map(|earlier| &earlier.names) {
            if catalog.names.len() < NAMES_MAX {
                catalog.names.insert(name.clone());
            }
        }
        Catalog { versions, ..catalog }
    }
}

/// A table's triggers and defaults are no reason to send its readers to the leader.
fn inherited(user: WordHash, effects: Effects) -> Effects {
    if user.is_call() { effects.without(Effects::NEEDS_LEADER) } else { effects }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(objects: &[(&str, &str)], earlier: Option<&Catalog>) -> Catalog {
        let mut builder = CatalogBuilder::default();
        objects.iter().for_each(|(name, body)| builder.add(name.as_bytes(), Language::Sql, body.as_bytes()));
        builder.finish(Vec::new(), earlier)
    }

    #[test]
    fn callers_and_tables_inherit_the_effects_of_routines() {
        let catalog = catalog(
            &[
                ("orders", "\"On Insert\""),
                ("On Insert", "begin perform ping(); return new; end"),
                ("ping", "select pong(), pg_advisory_lock(1)"),
                ("pong", "select ping(), set_config('app.user', 'x', false)"),
                ("plain", "begin update t set a = 1; set local work_mem = '1MB'; end"),
            ],
            None,
        );
        assert_eq!(catalog.effects_of(WordHash::of(b"orders")), Effects::CHANGES | Effects::PINS);
        assert_eq!(catalog.effects_of(WordHash::of(b"plain")), Effects::NONE);
        assert_eq!(catalog.names, BTreeSet::from([b"app.user".to_vec()]));
        assert!(catalog.computing.is_empty());
    }

    #[test]
    fn a_routine_can_be_cleared_of_computed_names() {
        let cleared = "-- pgstead: no computed settings\nselect 'Set ' || title from menus";
        assert_eq!(catalog(&[("a", cleared), ("b", "select 'Set ' || title from menus")], None).computing, ["b"]);
    }

    #[test]
    fn a_dropped_routine_leaves_its_names_but_not_its_finding() {
        let before = catalog(&[("a", "set app.a = 1"), ("b", "select set_config($1, '', false)")], None);
        assert_eq!(before.computing, ["b"]);
        let after = catalog(&[], Some(&before));
        assert_eq!((after.names, after.computing.len()), (before.names, 0));
    }

    #[test]
    fn strings_of_other_languages_count_as_sql() {
        let mut builder = CatalogBuilder::default();
        builder.add(b"a", Language::Other, b"# it's\nseen = set()\nplpy.execute(\"SET app.a = 1\")");
        builder.add(b"b", Language::Other, b"plpy.execute(f'SET {name} = 1')");
        let catalog = builder.finish(Vec::new(), None);
        assert_eq!((catalog.names, catalog.computing), (BTreeSet::from([b"app.a".to_vec()]), vec!["b".to_string()]));
    }
}
