//! What the routines, views and triggers of one database may do to a session. It is built from their text, without IO.

use super::effects::{Effects, Scope};
use super::scanner::scan_routine;
use super::words::{SeenWords, WordHash};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, PoisonError, RwLock};

/// The number of catalogs that are read first, and have the routines and the views. Nearly all names of settings are there.
pub const ROUTINE_SOURCES: usize = 2;

/// The count of some rows and the sum of their `xmin`. Each change to them changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Version {
    pub rows: u64,
    pub sum: u64,
}

impl Version {
    /// The sum of no rows is an empty text.
    pub fn parse(text: &str) -> Option<Self> {
        let (rows, sum) = text.split_once(' ')?;
        Some(Self { rows: rows.parse().ok()?, sum: if sum.is_empty() { 0 } else { sum.parse().ok()? } })
    }
}

/// Each name adds about a microsecond and 50 bytes to every probe.
const NAMES_MAX: usize = 512;
/// The routines that a finding names.
const EXAMPLES_MAX: usize = 5;
/// Beyond this many called names, a new one no longer causes a check of the catalog.
const CALLS_MAX: usize = 16 * 1024;
/// With this text in its body, a routine's author says that it sets no custom setting under a computed name.
const NO_COMPUTED_NAMES: &[u8] = b"pgstead: no computed settings";
/// With this text, the author says that the routine's dynamic SQL leaves no state, uses no unlogged table and calls no volatile routine.
const PLAIN_DYNAMIC_SQL: &[u8] = b"pgstead: plain dynamic SQL";
/// With this text, the author says that the routine keeps no client's data under the backend's process id.
const NO_BACKEND_KEY: &[u8] = b"pgstead: no data by backend";

/// Some of the objects whose code meets a limit of the gateway. Findings name them.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Examples {
    /// They compute the name of a setting.
    pub computing: Vec<String>,
    /// They call `pg_backend_pid()`, which pooled clients share.
    pub keyed_by_backend: Vec<String>,
}

#[derive(Default)]
pub struct Catalog {
    /// The versions of the routines and the views, read before their rows.
    pub(super) versions: [Version; ROUTINE_SOURCES],
    /// The custom settings that routines set, in the server's encoding.
    pub(super) names: BTreeSet<Vec<u8>>,
    pub(super) examples: Examples,
    /// Only the routines, views and tables whose use may leave state.
    effects: HashMap<WordHash, Effects>,
    /// The effects of the user's operators and casts, which no word shows.
    pub(super) of_every_text: Effects,
    pub(super) has_unlogged: bool,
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
        used.fold(self.of_every_text, |all, (_, effects)| all | *effects)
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

/// A routine, view or table. Parsed code names it by its OID, and SQL by its name, which is empty if another row has it.
#[derive(Clone, Copy)]
pub struct Object<'a> {
    pub oid: u32,
    pub name: &'a [u8],
}

impl Object<'_> {
    fn word(self) -> WordHash {
        WordHash::of(format!("o{}", self.oid).as_bytes())
    }

    fn names(self) -> [WordHash; 2] {
        [WordHash::of(self.name), WordHash::in_any_encoding(self.name)]
    }
}

/// An object whose code sets custom settings.
struct Setter {
    object: WordHash,
    name: String,
    settings: Vec<(Vec<u8>, Scope)>,
    computes_names: bool,
}

/// What some rows of a system catalog say.
#[derive(Default)]
pub struct CatalogPart {
    /// A word, and the object whose text has it. That object is marked as a call if only writes run the text.
    uses: Vec<(WordHash, WordHash)>,
    effects: Vec<(WordHash, Effects)>,
    setters: Vec<Setter>,
    keyed_by_backend: Vec<String>,
    has_unlogged: bool,
}

impl CatalogPart {
    /// Adds the text that runs when the object is used.
    pub fn add(&mut self, object: Object<'_>, language: Language, body: &[u8]) {
        let mut words = Vec::new();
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
        let (word, [name, other_name]) = (object.word(), object.names());
        let says = |text: &[u8]| body.windows(text.len()).any(|window| window == text);
        // A view that hides its own session from `pg_stat_activity` stores nothing.
        let has = |word: &[u8]| words.binary_search(&WordHash::of(word)).is_ok();
        if has(b"pg_backend_pid")
            && !has(b"pg_stat_activity")
            && !says(NO_BACKEND_KEY)
            && self.keyed_by_backend.len() < EXAMPLES_MAX
        {
            self.keyed_by_backend.push(String::from_utf8_lossy(object.name).into_owned());
        }
        let user = if language == Language::SqlOfWrites { word.as_call() } else { word };
        self.uses.extend(words.into_iter().map(|used| (used, user)));
        if !object.name.is_empty() {
            self.uses.push((word, name));
            self.uses.extend((other_name != name).then_some((word, other_name)));
        }

        let mut effects = inherited(user, found.effects.only(Effects::REPEATED | Effects::NEEDS_LEADER));
        for (effect, denial) in [(Effects::COMPUTED, NO_COMPUTED_NAMES), (Effects::DYNAMIC, PLAIN_DYNAMIC_SQL)] {
            if effects.has(effect) && says(denial) {
                effects = effects.without(effect);
            }
        }
        let computes_names = effects.has(Effects::COMPUTED | Effects::COMPUTED_IN_ROUTINE);
        if computes_names || !found.names.is_empty() {
            let name = String::from_utf8_lossy(object.name).into_owned();
            self.setters.push(Setter { object: word, name, settings: found.names, computes_names });
        }
        if effects != Effects::NONE {
            self.effects.push((word, effects.without(Effects::COMPUTED)));
        }
    }

    pub fn add_volatile(&mut self, routine: Object<'_>) {
        let words = routine.names().into_iter().chain([routine.word()]);
        self.effects.extend(words.map(|word| (word.as_call(), Effects::NEEDS_LEADER)));
    }

    pub fn add_unlogged(&mut self, relation: Object<'_>) {
        self.effects.push((relation.word(), Effects::UNLOGGED));
        self.has_unlogged = true;
    }

    pub fn uses(&self) -> usize {
        self.uses.len()
    }
}

impl Catalog {
    /// Gives each caller the effects of the routines that it calls. The names of `earlier` stay, because a setting outlives its routine.
    pub fn build(parts: &[Arc<CatalogPart>], versions: [Version; ROUTINE_SOURCES], earlier: Option<&Self>) -> Self {
        let mut catalog =
            Self { versions, has_unlogged: parts.iter().any(|part| part.has_unlogged), ..Self::default() };
        for (word, effects) in parts.iter().flat_map(|part| &part.effects) {
            *catalog.effects.entry(*word).or_default() |= *effects;
        }
        parts.iter().flat_map(|part| &part.setters).for_each(|setter| catalog.add_setter(setter));
        let keyed = BTreeSet::from_iter(parts.iter().flat_map(|part| &part.keyed_by_backend));
        catalog.examples.keyed_by_backend.extend(keyed.into_iter().take(EXAMPLES_MAX).cloned());
        let mut uses: Vec<_> = parts.iter().flat_map(|part| part.uses.iter().copied()).collect();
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
        Self { of_every_text: catalog.effects_of(Object { oid: 0, name: b"" }.word()), ..catalog }
    }

    fn add_setter(&mut self, setter: &Setter) {
        let mut computes_names = setter.computes_names;
        for (setting, scope) in &setter.settings {
            let room = if *scope == Scope::Session { NAMES_MAX } else { NAMES_MAX / 2 };
            if self.names.len() < room {
                self.names.insert(setting.clone());
            }
            computes_names |= *scope == Scope::Session && !self.names.contains(setting);
        }
        if computes_names {
            *self.effects.entry(setter.object).or_default() |= Effects::COMPUTED_IN_ROUTINE;
            if self.examples.computing.len() < EXAMPLES_MAX {
                self.examples.computing.push(setter.name.clone());
            }
        }
    }
}

/// A table's triggers and defaults are no reason to send its readers to the leader, or to probe them for dynamic SQL.
fn inherited(user: WordHash, effects: Effects) -> Effects {
    if user.is_call() { effects.without(Effects::NEEDS_LEADER | Effects::DYNAMIC) } else { effects }
}

#[cfg(test)]
impl Catalog {
    /// The catalog of routines with these names and bodies.
    pub(super) fn of(language: Language, routines: &[(&str, &str)], earlier: Option<&Self>) -> Self {
        let mut part = CatalogPart::default();
        for (oid, (name, body)) in (16384..).zip(routines) {
            part.add(Object { oid, name: name.as_bytes() }, language, body.as_bytes());
        }
        Self::build(&[Arc::new(part)], Default::default(), earlier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(objects: &[(&str, &str)], earlier: Option<&Catalog>) -> Catalog {
        Catalog::of(Language::Sql, objects, earlier)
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
        assert_eq!(catalog.effects_of(WordHash::of(b"orders")), Effects::CHANGES | Effects::PINS | Effects::SETS);
        assert_eq!(catalog.effects_of(WordHash::of(b"plain")), Effects::SETS_LOCALLY);
        assert_eq!(catalog.names, BTreeSet::from([b"app.user".to_vec()]));
        assert!(catalog.examples.computing.is_empty());
    }

    #[test]
    fn a_routine_can_be_cleared_of_computed_names() {
        let cleared = "-- pgstead: no computed settings\nselect 'Set ' || title from menus";
        assert_eq!(
            catalog(&[("a", cleared), ("b", "select 'Set ' || title from menus")], None).examples.computing,
            ["b"]
        );
    }

    #[test]
    fn a_dropped_routine_leaves_its_names_but_not_its_finding() {
        let before = catalog(&[("a", "set app.a = 1"), ("b", "select set_config($1, '', false)")], None);
        assert_eq!(before.examples.computing, ["b"]);
        let after = catalog(&[], Some(&before));
        assert_eq!((after.names, after.examples.computing.len()), (before.names, 0));
    }

    #[test]
    fn strings_of_other_languages_count_as_sql() {
        let routines =
            [("a", "# it's\nseen = set()\nplpy.execute(\"SET app.a = 1\")"), ("b", "plpy.execute(f'SET {name} = 1')")];
        let catalog = Catalog::of(Language::Other, &routines, None);
        assert_eq!(
            (catalog.names, catalog.examples.computing),
            (BTreeSet::from([b"app.a".to_vec()]), vec!["b".to_string()])
        );
    }
}
