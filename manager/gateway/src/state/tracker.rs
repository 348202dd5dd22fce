//! Watches a session's messages for the facts that no probe can ask for, and for the moments when a probe is needed.
//! It sees every statement. A plain one costs one pass over its text, and no allocation.

use super::ask::{SET_CONFIG, Way};
use super::catalog::Catalog;
use super::effects::{Effects, Findings, NAMES_MAX, Scope};
use super::lexer::Dialect;
use super::scanner::{Scanner, scan};
use super::statements::Columns;
use super::unnamed::Unnamed;
use super::watched::{Key, Watched, read_bind};
use super::words::{SeenWords, WordHash};
use crate::checks::shared_snapshots::Exporter;
use crate::protocol::messages::{Oid, Parameters, read_parameter, take_text};
use crate::relay::{Answer, Check, Edit, Outcome, Reply, Request, Sent, Tap};
use pgstead_types::routes::session_list::Obstacle;
use std::sync::Arc;

const SETSEED: Oid = 1599;
const CURRVAL: Oid = 1575;
const LASTVAL: Oid = 2559;
const FIRST_USER_OID: Oid = 16384;
const UNDEFINED_FUNCTION: &[u8] = b"42883";
/// Further new calls of one transaction are checked in a later one.
const NEW_CALLS_MAX: usize = 64;

/// What has happened since the session's named statements were prepared.
#[derive(Clone, Copy, Default)]
pub(super) struct Doubts {
    has_set_context: bool,
    has_statements: bool,
    has_styled_literals: bool,
    /// The role or `search_path` has changed. A statement that fails now may still work when the client uses it.
    pub context: bool,
    /// A style has changed. Preparing a statement again could give its literals other values.
    pub literals: bool,
}

impl Doubts {
    fn note(&mut self, effects: Effects) {
        self.has_set_context |= effects.has(Effects::CONTEXT);
        self.context |= self.has_statements && self.has_set_context && effects.has(Effects::CONTEXT | Effects::RESET);
    }

    pub fn on_no_statements(&mut self) {
        *self = Self { has_set_context: self.has_set_context, ..Self::default() };
    }

    pub fn on_no_styled_literals(&mut self) {
        (self.has_styled_literals, self.literals) = (false, false);
    }
}

/// A Query or Parse whose text has not ended yet.
struct Reading {
    scanner: Scanner,
    /// The statement of a Parse.
    statement: Option<Key>,
    /// The effects of the routines that the text has named.
    called: Effects,
}

pub struct Tracker {
    pub(super) dialect: Dialect,
    /// The lasting effects, and the others since the last probe.
    pub(super) effects: Effects,
    /// The custom settings that the session has named, in the server's encoding.
    pub(super) names: Vec<(Vec<u8>, Scope)>,
    pub(super) words: SeenWords,
    catalog: Option<Arc<Catalog>>,
    /// The prepared statements have their effects from an earlier catalog.
    is_catalog_new: bool,
    /// The catalog may lack code that the last transaction has used, so the words of its requests say too little.
    pub doubts_catalog: bool,
    /// The database has had an unlogged table or sequence.
    has_met_unlogged: bool,
    /// The names that the session has called since the last probe, and that the catalog may not know yet.
    new_calls: Vec<WordHash>,
    /// One of them may not exist yet, so a later call must be checked again.
    has_missed_routine: bool,
    /// The last probe has failed, so the next request counts as a change.
    is_probe_owed: bool,
    watched: Watched,
    /// `None` if a pool keeps the statements.
    pub(super) unnamed: Option<Unnamed>,
    reading: Option<Box<Reading>>,
    pub(super) doubts: Doubts,
    /// The columns of the named statements on the current backend, sorted by the statements' identity.
    pub(super) described: Vec<(u64, Columns)>,
    /// A probe has seen a routine with computed names. Its settings stay when the routine is dropped.
    pub(super) has_met_computed_names: bool,
    /// The way that worked in the last probe.
    pub(super) way: Way,
    /// Only a session of the read-only port has one.
    pub exporter: Option<Box<Exporter>>,
}

impl Tracker {
    /// Tracks a session that has been told these parameters at its login.
    pub fn new(parameters: &Parameters) -> Self {
        Self { unnamed: Some(Unnamed::default()), ..Self::pooled(parameters) }
    }

    /// Like [`Self::new`], but it does not keep the unnamed statement.
    pub fn pooled(parameters: &Parameters) -> Self {
        Self {
            dialect: Dialect::of(parameters),
            effects: Effects::NONE,
            names: Vec::new(),
            words: SeenWords::default(),
            catalog: None,
            is_catalog_new: false,
            doubts_catalog: false,
            has_met_unlogged: false,
            new_calls: Vec::new(),
            has_missed_routine: false,
            is_probe_owed: false,
            watched: Watched::default(),
            unnamed: None,
            reading: None,
            doubts: Doubts::default(),
            described: Vec::new(),
            has_met_computed_names: false,
            way: Way::Call,
            exporter: None,
        }
    }

    /// Whether a statement since the last probe may have left or removed state.
    pub fn may_have_changed(&self) -> bool {
        self.effects.has(Effects::CHANGES)
    }

    /// Makes a probe necessary, for a reason that no word has given.
    pub fn note_change(&mut self) {
        self.effects |= Effects::CHANGES;
    }

    pub(super) fn on_probed(&mut self) {
        (self.effects, self.is_probe_owed) = (self.effects.without(Effects::CHANGES), false);
    }

    /// Puts a failed probe off until after the next request.
    pub fn owe_probe(&mut self) {
        (self.effects, self.is_probe_owed) = (self.effects.without(Effects::CHANGES), true);
    }

    /// Dynamic SQL may have used any table.
    pub fn uses_unlogged_data(&self) -> bool {
        self.effects.has(Effects::UNLOGGED) || (self.has_met_unlogged && self.effects.has(Effects::DYNAMIC))
    }

    /// Whether a transaction of this session may run with a setting that no probe sees.
    pub fn may_set_locally(&self) -> bool {
        self.effects.has(Effects::SETS_LOCALLY | Effects::DYNAMIC)
    }

    /// Whether the session itself has set this custom setting beyond a transaction.
    pub(super) fn has_set(&self, name: &[u8]) -> bool {
        self.names.iter().any(|(known, scope)| known == name && *scope == Scope::Session)
    }

    /// Whether the session has ever used `currval` or `lastval`.
    pub fn uses_sequence_values(&self) -> bool {
        self.effects.has(Effects::SEQUENCE)
    }

    /// Whether the session has ever asked for a commit that does not wait for a standby.
    pub fn has_weak_commits(&self) -> bool {
        self.effects.has(Effects::WEAK_COMMIT)
    }

    /// The reasons that tie the session to its backend for good, as far as its own words tell.
    pub fn obstacles(&self) -> Vec<Obstacle> {
        self.effects.obstacles()
    }

    /// From now on, the name of a routine, view or table has the effects that the catalog gives it.
    /// Returns whether the catalog is another one than before.
    pub fn set_catalog(&mut self, catalog: Arc<Catalog>) -> bool {
        let is_new = self.catalog.as_ref().is_none_or(|earlier| !Arc::ptr_eq(earlier, &catalog));
        if is_new {
            // The session may have used an object before any catalog knew it.
            self.effects |= catalog.effects_among(&self.words).only(Effects::LASTING);
            self.note_unlogged(&catalog);
            (self.catalog, self.is_catalog_new) = (Some(catalog), true);
        }
        is_new
    }

    pub(super) fn note_unlogged(&mut self, catalog: &Catalog) {
        self.has_met_unlogged |= catalog.has_unlogged;
    }

    /// Gives the prepared statements, each a name and a text, their effects again if the catalog has changed.
    pub fn follow_catalog<'a>(&mut self, statements: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
        if std::mem::take(&mut self.is_catalog_new) {
            for (name, text) in statements {
                let effects = self.preview(text).0.only(Effects::REPEATED);
                self.watched.add(Key::of(name), effects, Vec::new());
            }
        }
    }

    pub(super) fn has_new_calls(&self) -> bool {
        !self.new_calls.is_empty()
    }

    /// Takes a catalog whose routines a probe has just found current.
    pub(super) fn settle_calls(&mut self, catalog: Arc<Catalog>) {
        let calls = std::mem::take(&mut self.new_calls);
        if !std::mem::take(&mut self.has_missed_routine) && !calls.is_empty() {
            catalog.note_checked(&calls);
        }
        self.set_catalog(catalog);
    }

    /// Whether the session has sent DDL since the last call.
    pub fn take_ddl(&mut self) -> bool {
        self.take(Effects::DDL)
    }

    /// Whether the session has changed a setting since the last call.
    pub fn take_sets(&mut self) -> bool {
        self.take(Effects::SETS)
    }

    fn take(&mut self, effect: Effects) -> bool {
        let had = self.effects.has(effect);
        self.effects = self.effects.without(effect);
        had
    }

    /// Whether a standby must not begin this SQL. It may write, tie the session to its backend, or act outside the transaction.
    pub fn needs_leader(&self, sql: &[u8]) -> bool {
        let ties = Effects::LASTING.without(Effects::WEAK_COMMIT | Effects::LOCAL_CONTEXT | Effects::SETS_LOCALLY);
        self.preview(sql).0.has(Effects::PINS | Effects::NEEDS_LEADER | ties)
    }

    /// Whether this SQL may call a routine that is newer than the catalog.
    pub fn would_call_new_name(&self, sql: &[u8]) -> bool {
        self.preview(sql).1
    }

    fn of_every_text(&self) -> Effects {
        self.catalog.as_ref().map_or(Effects::NONE, |catalog| catalog.of_every_text)
    }

    /// The effects of a text that has not been sent, and whether it has a new call.
    fn preview(&self, sql: &[u8]) -> (Effects, bool) {
        let (mut called, mut has_new_call) = (self.of_every_text(), false);
        let mut on_word = |word: WordHash| {
            if let Some(catalog) = &self.catalog {
                called |= catalog.effects_of(word);
                has_new_call |= word.is_call() && !catalog.has_checked(word);
            }
        };
        let found = scan(sql, self.dialect, &mut on_word);
        (found.effects | called, has_new_call)
    }

    /// Takes a name in the server's encoding.
    pub(super) fn note_name(&mut self, name: Vec<u8>, scope: Scope) {
        let room = if scope == Scope::Session { NAMES_MAX } else { NAMES_MAX / 2 };
        let entry = (name, scope);
        if self.names.contains(&entry) {
            return;
        }
        if self.names.len() < room {
            self.names.push(entry);
        } else if scope == Scope::Session {
            self.effects |= Effects::COMPUTED;
        }
    }

    fn note(&mut self, found: Findings) {
        self.effects |= found.effects.only(Effects::LASTING | Effects::CHANGES | Effects::DDL | Effects::SETS);
        if found.effects.has(Effects::DYNAMIC) {
            self.note_change();
        }
        if let Some(exporter) = self.exporter.as_mut().filter(|_| found.effects.has(Effects::EXPORTS)) {
            exporter.note();
        }
        self.doubts.note(found.effects);
        for (name, scope) in found.names {
            if name.is_ascii() || (self.dialect.is_all_utf8() && std::str::from_utf8(&name).is_ok()) {
                self.note_name(name, scope);
            } else if scope == Scope::Session {
                self.effects |= Effects::COMPUTED;
            }
        }
    }

    fn begin_text(&mut self, statement: Option<Key>, piece: &[u8]) {
        let mut reading = Reading { scanner: Scanner::new(self.dialect), statement, called: self.of_every_text() };
        self.reading = if self.read_text(&mut reading, piece) { None } else { Some(Box::new(reading)) };
    }

    /// Returns whether the text has ended.
    fn read_text(&mut self, reading: &mut Reading, piece: &[u8]) -> bool {
        let end = std::ffi::CStr::from_bytes_until_nul(piece).ok().map(std::ffi::CStr::to_bytes);
        let text = end.unwrap_or(piece);
        if let (Some(Key::Unnamed), Some(unnamed)) = (reading.statement, &mut self.unnamed) {
            unnamed.push(text);
        }
        let (words, catalog, called) = (&mut self.words, self.catalog.as_deref(), &mut reading.called);
        let (new_calls, is_pooled) = (&mut self.new_calls, self.unnamed.is_none());
        let mut on_word = |word: WordHash| {
            if !word.is_call() {
                words.insert(word);
            }
            *called |= catalog.map_or(Effects::NONE, |catalog| catalog.effects_of(word));
            if word.is_call()
                && is_pooled
                && new_calls.len() < NEW_CALLS_MAX
                && !catalog.is_some_and(|catalog| catalog.has_checked(word))
                && !new_calls.contains(&word)
            {
                new_calls.push(word);
            }
        };
        reading.scanner.feed(text, &mut on_word);
        if end.is_some() {
            let mut found = reading.scanner.finish(&mut on_word);
            found.effects |= reading.called;
            self.on_text(reading.statement, found);
            if self.has_new_calls() {
                self.note_change();
            }
        }
        end.is_some()
    }

    fn on_text(&mut self, statement: Option<Key>, mut found: Findings) {
        if found.effects.has(Effects::EXECUTE) {
            let executed = self.watched.on_execute();
            found.effects |= executed.effects;
            found.names.extend(executed.names);
        }
        let (effects, calls) = (found.effects, std::mem::take(&mut found.bound_calls));
        if matches!(statement, Some(Key::Named(_))) || effects.has(Effects::PREPARE) {
            self.doubts.has_statements = true;
            self.doubts.has_styled_literals |= effects.has(Effects::STYLED_LITERAL);
        }
        if let Some(key) = statement {
            self.watched.add(key, effects.only(Effects::REPEATED | Effects::DDL), calls);
        }
        self.note(found);
    }

    /// Takes the start of a client's message.
    fn on_message(&mut self, request: &Request<'_>) {
        let mut body = request.head;
        self.reading = None;
        if self.is_probe_owed {
            self.note_change();
        }
        match request.kind {
            b'Q' => {
                self.forget_statement(Key::Unnamed);
                self.begin_text(None, body);
            }
            b'P' => {
                let Some(key) = take_text(&mut body).map(Key::of) else { return self.on_unreadable(request) };
                if key == Key::Unnamed {
                    self.watched.remove(key);
                    self.unnamed.iter_mut().for_each(|unnamed| unnamed.begin(request.id));
                }
                self.begin_text(Some(key), body);
            }
            b'B' => {
                let Some((key, rest)) = read_bind(body) else { return self.on_unreadable(request) };
                if key == Key::Unnamed {
                    self.unnamed.iter_mut().for_each(Unnamed::on_bind);
                }
                if !self.watched.is_empty() {
                    self.note(self.watched.on_bind(key, rest));
                }
            }
            b'C' if !request.is_skipping => {
                if let [b'S', name @ .., 0] = body {
                    self.forget_statement(Key::of(name));
                }
            }
            b'F' => self.on_function_call(body.first_chunk().map_or(0, |oid| Oid::from_be_bytes(*oid))),
            _ => {}
        }
    }

    /// A name is longer than the message's head. Postgres refuses a whole message without a name.
    fn on_unreadable(&mut self, request: &Request<'_>) {
        if !request.is_whole() {
            self.effects |= Effects::COMPUTED | Effects::CHANGES;
        }
    }

    fn forget_statement(&mut self, key: Key) {
        self.watched.remove(key);
        if key == Key::Unnamed {
            self.unnamed.iter_mut().for_each(Unnamed::forget);
        }
    }

    fn on_function_call(&mut self, function: Oid) {
        self.effects |= Effects::CHANGES;
        match function {
            SET_CONFIG => self.effects |= Effects::COMPUTED,
            SETSEED => self.effects |= Effects::SEED,
            CURRVAL | LASTVAL => self.effects |= Effects::SEQUENCE,
            FIRST_USER_OID.. => self.words.insert_all(),
            _ => {}
        }
    }

    pub(super) fn on_parameter(&mut self, name: &[u8], value: &[u8]) {
        self.dialect.note(name, value);
        match name {
            b"client_encoding" => self.unnamed.iter_mut().for_each(Unnamed::on_new_encoding),
            b"DateStyle" | b"TimeZone" | b"IntervalStyle" | b"standard_conforming_strings" => {
                self.doubts.literals |= self.doubts.has_styled_literals;
            }
            _ => {}
        }
    }
}

impl Tap for Tracker {
    fn check(&mut self, request: &Request<'_>) -> Check {
        let needs_values = request.kind == b'B'
            && !request.is_whole()
            && read_bind(request.head).is_some_and(|(key, _)| self.watched.needs_values(key));
        if needs_values { Check::Gather } else { Check::Pass }
    }

    fn on_request(&mut self, request: &Request<'_>, _edit: &mut Edit<'_>) {
        self.on_message(request);
    }

    fn on_body(&mut self, piece: &[u8], _left_bytes: usize) {
        if let Some(mut reading) = self.reading.take()
            && !self.read_text(&mut reading, piece)
        {
            self.reading = Some(reading);
        }
    }

    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        if answer.kind == b'S'
            && let Some((name, value)) = read_parameter(answer.body)
        {
            self.on_parameter(name, value);
        }
        self.has_missed_routine |= answer.error_field(b'C') == Some(UNDEFINED_FUNCTION);
        Reply::Pass
    }

    fn on_outcome(&mut self, sent: Sent, outcome: Outcome) {
        if outcome != Outcome::Done {
            self.unnamed.iter_mut().for_each(|unnamed| unnamed.on_failure(sent.id));
        }
    }

    fn on_idle(&mut self) {
        self.unnamed.iter_mut().for_each(Unnamed::shrink);
        self.exporter.iter_mut().for_each(|exporter| exporter.forget());
    }
}

#[cfg(test)]
mod tests;
