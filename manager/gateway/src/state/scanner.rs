//! Finds the words of SQL that may leave state in a session or need the leader, and the names of custom settings. It is no parser.
//! A string is data, except in `DO`, in `CREATE FUNCTION` and in a routine's body: there it may be SQL, and is scanned too.

use super::effects::{Argument, Effects, Findings, Scope, SetConfig};
use super::lexer::{Dialect, Encoding, Lexer, Sink, Token};
use super::words::WordHash;

/// How deep strings within strings are followed.
const DEPTH_MAX: u8 = 4;
/// The most calls of `set_config` within each other, and the most calls with bound names in one statement.
const OPEN_CALLS_MAX: usize = 8;
pub const BOUND_CALLS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;

/// Receives every word and identifier. One that a parenthesis follows comes a second time, [as a call](WordHash::as_call).
pub type OnWord<'a> = dyn FnMut(WordHash) + 'a;

/// Scans one text of a client, piece by piece.
pub struct Scanner {
    lexer: Lexer,
    matcher: Matcher,
}

impl Scanner {
    pub fn new(dialect: Dialect) -> Self {
        Self { lexer: Lexer::new(dialect), matcher: Matcher::new(dialect, 0) }
    }

    pub fn feed(&mut self, piece: &[u8], on_word: &mut OnWord<'_>) {
        self.lexer.feed(piece, &mut Run { matcher: &mut self.matcher, on_word });
    }

    pub fn finish(&mut self, on_word: &mut OnWord<'_>) -> Findings {
        self.lexer.finish(&mut Run { matcher: &mut self.matcher, on_word });
        std::mem::take(&mut self.matcher.findings)
    }
}

/// Scans a client's whole text.
pub fn scan(sql: &[u8], dialect: Dialect, on_word: &mut OnWord<'_>) -> Findings {
    let mut scanner = Scanner::new(dialect);
    scanner.feed(sql, on_word);
    scanner.finish(on_word)
}

/// Scans the body of a routine in SQL or PL/pgSQL.
pub fn scan_routine(body: &[u8], on_word: &mut OnWord<'_>) -> Findings {
    scan_code(body, Matcher::new(Dialect::default(), 1), on_word)
}

fn scan_code(code: &[u8], matcher: Matcher, on_word: &mut OnWord<'_>) -> Findings {
    // The outer lexer has made the bytes safe already.
    let lexer = Lexer::new(Dialect { encoding: Encoding::AsciiSafe, ..matcher.dialect });
    let mut scanner = Scanner { lexer, matcher };
    scanner.feed(code, on_word);
    scanner.finish(on_word)
}

struct Run<'a, 'b> {
    matcher: &'a mut Matcher,
    on_word: &'a mut OnWord<'b>,
}

impl Sink for Run<'_, '_> {
    #[inline]
    fn on_token(&mut self, token: Token<'_>) {
        self.matcher.on_token(token, self.on_word);
    }

    fn expects_code(&self) -> bool {
        self.matcher.expects_code()
    }
}

/// The kind of the current statement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Command {
    Other,
    /// `BEGIN` or `START TRANSACTION`, until `READ ONLY` follows.
    Begin,
    Create,
    CreateRoutine,
    Do,
    Grant,
    Prepare,
    Raise,
    /// Its words name only a savepoint, a cursor or a statement. Some clients use a new name each time.
    OfOwnNames,
}

/// What the last token means for the next one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum After {
    Other,
    /// A statement starts.
    Start,
    /// `TEMP` would be a key word here.
    Create,
    Concatenation,
    Execute,
    Language,
    Load,
    Read,
    With,
    /// The name of a function that has these effects when it is called.
    Function(Effects),
    SetConfig,
    /// `nextval`, and then its parenthesis. The string after that names a sequence.
    Nextval,
    /// A string that ends with `SET` and a name.
    OpenName,
    /// `SET`, or a dot in the setting's name.
    NameStart,
    NamePart,
    /// The setting's name is complete, and `=` or `TO` has followed.
    Assignment,
}

/// A call of `set_config` whose closing parenthesis has not come yet.
struct OpenCall {
    arguments: [Option<Argument>; 3],
    index: usize,
    /// The open parentheses within the arguments.
    nesting: u32,
    is_in_cast: bool,
}

struct Matcher {
    dialect: Dialect,
    /// 0 is the client's own text, and each string around the text adds 1.
    depth: u8,
    command: Command,
    after: After,
    has_update: bool,
    /// An earlier string of this statement has begun an `UPDATE`.
    has_update_in_string: bool,
    /// The last token, if it was a word.
    last_word: Option<WordHash>,
    /// The name and scope in the current `SET`.
    name: Vec<u8>,
    scope: Scope,
    calls: Vec<OpenCall>,
    findings: Findings,
}

impl Matcher {
    fn new(dialect: Dialect, depth: u8) -> Self {
        Self {
            dialect,
            depth,
            command: Command::Other,
            after: After::Start,
            has_update: false,
            has_update_in_string: false,
            last_word: None,
            name: Vec::new(),
            scope: Scope::Session,
            calls: Vec::new(),
            findings: Findings::default(),
        }
    }

    fn expects_code(&self) -> bool {
        match self.command {
            Command::Do | Command::CreateRoutine => true,
            Command::Raise => false,
            _ => self.depth > 0,
        }
    }

    /// Notes these effects, and asks for a probe.
    fn changes(&mut self, effects: Effects) {
        self.findings.effects |= effects | Effects::CHANGES;
    }

    fn on_token(&mut self, token: Token<'_>, on_word: &mut OnWord<'_>) {
        if !self.calls.is_empty() {
            self.on_argument(token);
        }
        if matches!(self.after, After::NameStart | After::NamePart | After::Assignment) {
            self.after = self.on_set(token);
            if self.after != After::Other {
                return;
            }
        }
        let after = std::mem::replace(&mut self.after, After::Other);
        let last_word = self.last_word.take();
        if let Token::Word(word) | Token::Quoted(word) = token
            && self.command != Command::OfOwnNames
        {
            let hash = if self.dialect.is_all_utf8() { WordHash::of(word) } else { WordHash::in_any_encoding(word) };
            on_word(*self.last_word.insert(hash));
        }
        match token {
            Token::Word(word) => self.after = self.on_word(word, after),
            Token::Quoted(name) => {
                self.after = self.on_identifier(name);
            }
            Token::Literal { text, is_exact } => self.on_literal(text, is_exact, after, on_word),
            Token::Sign(b'(') => {
                last_word.into_iter().for_each(|word| on_word(word.as_call()));
                match after {
                    After::Function(effects) => self.changes(effects),
                    After::SetConfig if self.command != Command::Grant => self.open_call(),
                    After::Nextval => self.after = after,
                    _ => {}
                }
            }
            Token::Sign(b'|') => {
                if after == After::OpenName {
                    self.on_effects_of_string(Effects::COMPUTED | Effects::WEAK_COMMIT | Effects::CONTEXT);
                }
                self.after = After::Concatenation;
            }
            Token::Sign(b';') | Token::End => {
                while !self.calls.is_empty() {
                    self.close_call();
                }
                self.findings.effects |= match self.command {
                    Command::Create | Command::CreateRoutine => Effects::DDL,
                    Command::Begin => Effects::NEEDS_LEADER,
                    _ => Effects::NONE,
                };
                (self.command, self.after, self.has_update) = (Command::Other, After::Start, false);
                self.has_update_in_string = false;
            }
            Token::Obscure => self.changes(Effects::COMPUTED),
            Token::Sign(_) | Token::Number | Token::Parameter(_) => {}
        }
    }

    fn on_word(&mut self, word: &[u8], after: After) -> After {
        match after {
            After::Start => {
                if let Some(after) = self.on_first_word(word) {
                    return after;
                }
            }
            After::Create if matches!(word, b"temp" | b"temporary") => {
                self.changes(Effects::PINS);
                // No other session can use the object, so it is no reason to check the catalog.
                if self.command == Command::Create {
                    self.command = Command::Other;
                }
            }
            After::With if word == b"hold" => self.changes(Effects::PINS),
            After::Language => self.on_language(word),
            After::Read if word == b"write" => self.findings.effects |= Effects::READ_WRITE,
            After::Read if word == b"only" && self.command == Command::Begin => self.command = Command::Other,
            _ => {}
        }
        match word {
            b"create" | b"into" | b"local" | b"global" | b"replace" => return After::Create,
            b"unlogged" => self.findings.effects |= Effects::UNLOGGED,
            b"with" => return After::With,
            b"read" if self.depth == 0 => return After::Read,
            b"language" if self.command == Command::Do => return After::Language,
            b"begin" | b"then" | b"else" | b"loop" if self.depth > 0 => return After::Start,
            b"function" | b"procedure" if self.command == Command::Create => self.command = Command::CreateRoutine,
            b"update" => self.has_update = true,
            b"execute" if self.command != Command::Grant => {
                self.findings.effects |= if self.depth == 0 { Effects::EXECUTE } else { Effects::DYNAMIC };
                return After::Execute;
            }
            _ => return self.on_identifier(word),
        }
        After::Other
    }

    fn on_first_word(&mut self, word: &[u8]) -> Option<After> {
        // A standby would refuse these. It could also lack their table, or the request could be too large to be sent again.
        let writes = matches!(
            word,
            b"insert" | b"update" | b"delete" | b"merge" | b"truncate" | b"notify" | b"create" | b"alter" | b"drop"
        );
        if writes && self.depth == 0 {
            self.findings.effects |= Effects::NEEDS_LEADER;
        }
        match word {
            b"begin" | b"start" if self.depth == 0 => self.command = Command::Begin,
            b"set" => {
                self.name.clear();
                self.scope = Scope::Session;
                return Some(After::NameStart);
            }
            b"load" => return Some(After::Load),
            b"create" => {
                self.changes(Effects::NONE);
                self.command = Command::Create;
                return Some(After::Create);
            }
            b"alter" => self.changes(Effects::DDL),
            b"do" => {
                self.changes(Effects::NEEDS_LEADER);
                self.command = Command::Do;
            }
            b"prepare" => {
                self.changes(Effects::PINS | Effects::PREPARE);
                self.command = Command::Prepare;
            }
            b"listen" => self.changes(Effects::PINS),
            b"reset" => self.changes(Effects::RESET),
            b"discard" | b"drop" | b"unlisten" => self.changes(Effects::NONE),
            b"deallocate" | b"close" if self.depth == 0 => {
                self.changes(Effects::NONE);
                self.command = Command::OfOwnNames;
            }
            b"deallocate" => self.changes(Effects::NONE),
            b"savepoint" | b"release" | b"rollback" | b"fetch" | b"move" if self.depth == 0 => {
                self.command = Command::OfOwnNames
            }
            b"grant" | b"revoke" => self.command = Command::Grant,
            b"raise" => self.command = Command::Raise,
            _ => {}
        }
        None
    }

    fn on_identifier(&mut self, name: &[u8]) -> After {
        match name {
            b"set_config" => return After::SetConfig,
            b"setseed" => return After::Function(Effects::SEED),
            b"currval" | b"lastval" => return After::Function(Effects::SEQUENCE),
            b"dblink_connect" | b"dblink_connect_u" => return After::Function(Effects::DBLINK),
            b"pg_replication_origin_session_setup" | b"pg_backup_start" => return After::Function(Effects::UNSEEN),
            b"pg_advisory_lock"
            | b"pg_advisory_lock_shared"
            | b"pg_try_advisory_lock"
            | b"pg_try_advisory_lock_shared"
            | b"pg_advisory_unlock"
            | b"pg_advisory_unlock_shared" => return After::Function(Effects::PINS),
            b"pg_advisory_unlock_all" | b"set_limit" => return After::Function(Effects::NONE),
            b"nextval" => {
                // A standby's refusal within a routine is final.
                if self.depth > 0 {
                    self.findings.effects |= Effects::NEEDS_LEADER;
                }
                return After::Nextval;
            }
            b"pg_advisory_xact_lock"
            | b"pg_advisory_xact_lock_shared"
            | b"pg_try_advisory_xact_lock"
            | b"pg_try_advisory_xact_lock_shared" => self.findings.effects |= Effects::NEEDS_LEADER,
            b"pg_export_snapshot" => self.findings.effects |= Effects::EXPORTS,
            b"pg_temp" => self.changes(Effects::PINS),
            // A rule turns the update into `set_config`. It reaches only the settings that a probe sees.
            b"pg_settings" if self.has_update => self.changes(Effects::WEAK_COMMIT | Effects::CONTEXT),
            _ => {}
        }
        After::Other
    }

    /// The strings and comments of another language are not those of SQL.
    fn on_language(&mut self, language: &[u8]) {
        if language != b"plpgsql" {
            self.changes(Effects::COMPUTED);
        }
    }

    fn on_literal(&mut self, text: &[u8], is_exact: bool, after: After, on_word: &mut OnWord<'_>) {
        match after {
            After::Load => return self.changes(Effects::LOAD),
            After::Language => return self.on_language(text),
            After::Nextval => return drop(scan_code(text, Matcher::new(self.dialect, DEPTH_MAX), on_word)),
            _ => {}
        }
        if self.expects_code() {
            return self.on_code(text, is_exact, after, on_word);
        }
        if is_styled(text) {
            self.findings.effects |= Effects::STYLED_LITERAL;
        }
        // A routine may run its argument as SQL. The text may also be prose, so only names count.
        if self.depth == 0 && (starts_with(text, b"set ") || starts_with(text, b"select set_config")) {
            for (name, scope) in scan_code(text, Matcher::new(self.dialect, 1), on_word).names {
                self.findings.note_setting(Some(&name), None, scope);
            }
        }
    }

    fn on_code(&mut self, code: &[u8], is_exact: bool, after: After, on_word: &mut OnWord<'_>) {
        let mut found = Findings::default();
        let may_set = || self.depth == 0 || code.windows(3).any(|three| three.eq_ignore_ascii_case(b"set"));
        if (!is_exact || self.depth == DEPTH_MAX) && may_set() {
            found.effects = Effects::COMPUTED | Effects::CHANGES;
        }
        if self.depth < DEPTH_MAX {
            let mut matcher = Matcher::new(self.dialect, self.depth + 1);
            // The second part of a dynamic UPDATE starts with SET too, and 'SET' alone is mostly a value.
            if after == After::Concatenation
                || self.has_update_in_string
                || (code.len() == 3 && after != After::Execute)
            {
                matcher.after = After::Other;
                // It may be a statement of its own too, and a needless name does no harm.
                if starts_with(code.trim_ascii_start(), b"set ") {
                    found.names = scan_code(code, Matcher::new(self.dialect, DEPTH_MAX), on_word).names;
                }
            }
            let inner = scan_code(code, matcher, on_word);
            // A string within code runs only through a word of that code.
            let is_run = self.depth == 0 && self.command == Command::Do;
            found.effects |=
                inner.effects.without(if is_run { Effects::OPEN_NAME } else { Effects::OPEN_NAME | Effects::DYNAMIC });
            found.names.extend(inner.names);
            if inner.effects.has(Effects::OPEN_NAME) {
                self.after = After::OpenName;
            }
            let last = code.rsplit(|byte| *byte == b';').next().unwrap_or_default().trim_ascii_start();
            let is_same_statement = last.len() == code.trim_ascii_start().len();
            self.has_update_in_string =
                starts_with(last, b"update ") || (self.has_update_in_string && is_same_statement);
        }
        self.on_effects_of_string(found.effects);
        found.names.into_iter().for_each(|(name, scope)| self.findings.note_name(name, scope));
    }

    fn on_effects_of_string(&mut self, effects: Effects) {
        self.findings.effects |= match self.command == Command::CreateRoutine && effects.has(Effects::COMPUTED) {
            true => effects.without(Effects::COMPUTED) | Effects::COMPUTED_IN_ROUTINE,
            false => effects,
        };
    }

    /// Takes a token of `SET [LOCAL | SESSION] name {= | TO} value`. `After::Other` ends the match.
    fn on_set(&mut self, token: Token<'_>) -> After {
        let is_modifier = self.after == After::NamePart && matches!(self.name.as_slice(), b"local" | b"session");
        if is_modifier && !matches!(token, Token::Sign(b'.')) {
            if self.name == b"local" {
                self.scope = Scope::Transaction;
            }
            self.name.clear();
            self.after = After::NameStart;
        }
        match (self.after, token) {
            (After::NameStart, Token::Word(part) | Token::Quoted(part)) if self.name.len() < NAME_BYTES_MAX => {
                self.name.extend_from_slice(part);
                return After::NamePart;
            }
            (After::NamePart, Token::Sign(b'.')) => {
                self.name.push(b'.');
                return After::NameStart;
            }
            (After::NamePart, Token::Sign(b'=') | Token::Word(b"to")) => return After::Assignment,
            (After::Assignment, Token::Word(value) | Token::Literal { text: value, is_exact: true }) => {
                self.findings.note_setting(Some(&self.name), Some(value), self.scope);
            }
            (After::NamePart, _) if matches!(self.name.as_slice(), b"transaction" | b"constraints") => {}
            // A string such as 'SET NULL' is complete. A probe finds a built-in setting without its name.
            (After::NamePart, Token::End | Token::Sign(b';'))
                if self.depth > 0 && self.is_name_open() && !self.name.contains(&b'.') =>
            {
                let is_open = token == Token::End && self.scope == Scope::Session;
                self.changes(if is_open { Effects::OPEN_NAME } else { Effects::NONE });
            }
            // In dynamic SQL the rest of the name is added at run time. In the client's own text this is a syntax error.
            (_, Token::End | Token::Sign(b';' | b'%' | b'{' | b'$')) if self.is_name_open() => {
                if self.depth > 0 {
                    self.findings.note_setting(None, None, self.scope);
                }
            }
            (After::NameStart, _) if self.name.is_empty() => {}
            _ => self.findings.note_setting(Some(&self.name), None, self.scope),
        }
        After::Other
    }

    fn is_name_open(&self) -> bool {
        let needs_no_assignment = matches!(self.name.as_slice(), b"role" | b"authorization" | b"schema" | b"names");
        self.after != After::Assignment && !needs_no_assignment
    }

    fn open_call(&mut self) {
        if self.calls.len() == OPEN_CALLS_MAX {
            return self.changes(Effects::COMPUTED);
        }
        // The inner call takes the closing parenthesis.
        if let Some(outer) = self.calls.last_mut() {
            outer.nesting = outer.nesting.saturating_sub(1);
        }
        self.calls.push(OpenCall { arguments: [None, None, None], index: 0, nesting: 0, is_in_cast: false });
    }

    /// An argument is known if it is one literal or parameter, perhaps in parentheses or with a cast.
    fn on_argument(&mut self, token: Token<'_>) {
        let Some(call) = self.calls.last_mut() else { return };
        let value = match token {
            Token::Sign(b')') if call.nesting == 0 => {
                call.index = 3;
                return self.close_call();
            }
            Token::Sign(b',') if call.nesting == 0 => {
                (call.index, call.is_in_cast) = ((call.index + 1).min(3), false);
                return;
            }
            Token::Sign(b'(' | b'[') => {
                call.nesting = call.nesting.saturating_add(1);
                return;
            }
            Token::Sign(b')' | b']') => {
                call.nesting = call.nesting.saturating_sub(1);
                return;
            }
            Token::Sign(b':') | Token::Word(b"as") => {
                call.is_in_cast = true;
                return;
            }
            Token::Word(b"cast") => return,
            Token::Word(b"text" | b"varchar" | b"character" | b"varying" | b"bool" | b"boolean" | b"pg_catalog")
            | Token::Quoted(b"text" | b"pg_catalog")
            | Token::Sign(b'.')
                if call.is_in_cast =>
            {
                return;
            }
            Token::Literal { text, is_exact: true } => Argument::Text(text[..text.len().min(NAME_BYTES_MAX)].to_vec()),
            Token::Word(word @ (b"true" | b"false")) => Argument::Text(word.to_vec()),
            Token::Parameter(number) => Argument::Parameter(number),
            _ => Argument::Computed,
        };
        if let Some(argument) = call.arguments.get_mut(call.index) {
            *argument = Some(if argument.is_none() { value } else { Argument::Computed });
        }
    }

    fn close_call(&mut self) {
        let Some(mut open) = self.calls.pop() else { return };
        // A text that ends within an argument is continued at run time.
        if let Some(unfinished) = open.arguments.get_mut(open.index) {
            *unfinished = None;
        }
        let call: SetConfig = open.arguments.map(|argument| argument.unwrap_or(Argument::Computed));
        let is_bound = [&call[0], &call[2]].iter().any(|argument| matches!(argument, Argument::Parameter(_)));
        let is_own_statement = self.depth == 0 && !matches!(self.command, Command::Prepare | Command::CreateRoutine);
        if is_bound && is_own_statement && self.findings.bound_calls.len() < BOUND_CALLS_MAX {
            self.findings.bound_calls.push(call);
        } else {
            self.findings.note_call(&call);
        }
    }
}

fn starts_with(text: &[u8], start: &[u8]) -> bool {
    text.get(..start.len()).is_some_and(|head| head.eq_ignore_ascii_case(start))
}

/// Whether the literal could be a date, a time or an interval, or has a backslash.
fn is_styled(text: &[u8]) -> bool {
    text.iter().filter(|byte| byte.is_ascii_digit()).nth(1).is_some()
        || text.contains(&b'\\')
        || ["now", "today", "tomorrow", "yesterday"].iter().any(|day| starts_with(text, day.as_bytes()))
}

#[cfg(test)]
mod tests;
