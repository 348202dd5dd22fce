//! The tap that gives a client's statements the names that they have on the present backend.

use super::names::{Known, Names, truncate};
use super::shape::Shape;
use super::shelf::{Context, MISSING, Number, PREFIX, Shelf};
use crate::protocol::messages::{self, Oid, take_text};
use crate::protocol::wire::encode_message;
use crate::relay::{Answer, Check, Edit, Outcome, Reply, Request, RequestId, Sent, Tap};
use crate::state::{Columns, deallocated_name};
use std::collections::VecDeque;
use std::sync::Arc;

const FLUSH: &[u8] = b"H\0\0\0\x04";
/// A pipeline waits for its answers once this many steps, or texts of this size, are unanswered.
const STEPS_MAX: usize = 1024;
const STEP_BYTES_MAX: usize = 4 << 20;
/// A buffer for the unnamed statement is reused up to this size.
const SPARE_BYTES_MAX: usize = 2048;

/// A change that takes effect with the outcome of a message.
enum Step {
    /// The client's Parse. Without `text`, the statement cannot be shared. The step ends with the hidden Describe.
    Parse {
        name: Box<[u8]>,
        number: Number,
        text: Option<Box<[u8]>>,
    },
    /// The same statement on another backend. The step ends with the hidden Describe.
    Repeat {
        shape: Arc<Shape>,
        number: Number,
    },
    Close(Box<[u8]>),
    /// The body of a Parse of the unnamed statement. It is empty for a Query or Close, which only drop the statement.
    Unnamed(Vec<u8>),
    RepeatUnnamed,
    DescribeUnnamed,
    /// A hidden Close of this name.
    Retire(Vec<u8>),
    /// A message that is made to fail with this SQLSTATE. The client gets the error that its own statement would have caused.
    Refuse(&'static str, Vec<u8>),
    /// The hidden Parse before a `DEALLOCATE`.
    Stand,
}

/// What a message that uses a statement needs.
enum Use {
    Unchanged,
    Renamed(Number),
    /// The statement must first be prepared on this backend.
    Repeat(Option<Arc<Shape>>),
    /// The answer depends on the outcome of an earlier message.
    Unsettled,
}

/// The statements of one client, and its unanswered changes to them.
#[derive(Default)]
pub struct Statements {
    pub names: Names,
    /// The present transaction may have changed a setting.
    pub has_set: bool,
    steps: VecDeque<(RequestId, Step)>,
    step_bytes: usize,
    /// The last description of the oldest step.
    described: (Vec<Oid>, Option<Columns>),
    /// The client's last message, while it has no outcome.
    unanswered: Option<RequestId>,
    last_sync: RequestId,
    /// The name in a `DEALLOCATE` that has been sent. An empty statement of that name stands in on the backend.
    deallocating: Option<Vec<u8>>,
    /// The statement of the waiting message has other columns now.
    is_stale: bool,
    /// Postgres has been asked for the answers to all messages so far. The relay asks about a waiting message many times.
    is_flushed: bool,
    spare: Vec<u8>,
}

impl Statements {
    /// Forgets a request that is sent again to another backend.
    pub fn roll_back(&mut self) {
        self.names.roll_back();
        *self = Self { names: std::mem::take(&mut self.names), ..Self::default() };
    }
}

pub struct Translator<'a> {
    pub statements: &'a mut Statements,
    pub shelf: &'a mut Shelf,
    /// The session's settings at the start of the transaction.
    pub settings: Context,
    /// This client alone.
    pub client: Context,
    /// The backend may be replaced between any two transactions, as a pinned session's is at a move.
    pub may_move: bool,
}

/// The position and the name of the statement in a Parse, Bind, Describe or Close.
fn find_name<'a>(request: &Request<'a>) -> Option<(usize, &'a [u8])> {
    let start = match request.kind {
        b'P' => 0,
        b'B' => request.head.iter().position(|byte| *byte == 0)? + 1,
        b'D' | b'C' if request.head.first() == Some(&b'S') => 1,
        _ => return None,
    };
    Some((start, take_text(&mut request.head.get(start..)?)?))
}

fn find_deallocated(request: &Request<'_>) -> Option<Vec<u8>> {
    let sql = match request.kind {
        b'Q' => request.head,
        b'P' => request.head.get(find_name(request)?.1.len() + 1..)?,
        _ => return None,
    };
    deallocated_name(sql)
}

/// An error that names Postgres' own routine, because drivers look at it to decide whether to prepare again.
fn error_as_postgres(code: &str, message: &[u8], routine: &str) -> Vec<u8> {
    let fields = [b"SERROR\0VERROR\0C", code.as_bytes(), b"\0M", message, b"\0R", routine.as_bytes(), b"\0\0"];
    encode_message(b'E', &fields)
}

impl Translator<'_> {
    fn push(&mut self, id: RequestId, step: Step) {
        self.statements.steps.push_back((id, step));
    }

    /// The latest unanswered step about a named statement.
    fn step_for(&self, name: &[u8]) -> Option<&Step> {
        let mut steps = self.statements.steps.iter().rev().map(|(_, step)| step);
        steps.find(|step| matches!(step, Step::Parse { name: other, .. } | Step::Close(other) if **other == *name))
    }

    fn resolve(&mut self, name: &[u8]) -> Use {
        let Statements { names, steps, unanswered, deallocating, last_sync, .. } = &*self.statements;
        if name.is_empty() {
            return match steps.iter().rev().find(|(_, step)| matches!(step, Step::Unnamed(_))) {
                _ if self.shelf.has_clients_unnamed => Use::Unchanged,
                // If Postgres skips that message, it skips this one too.
                Some((id, _)) if id > last_sync => Use::Unchanged,
                Some(_) => Use::Unsettled,
                None => Use::Repeat(None),
            };
        }
        if unanswered.is_some() && deallocating.as_deref() == Some(name) {
            return Use::Unsettled;
        }
        match (self.step_for(name), names.get(name)) {
            (Some(Step::Parse { number, .. }), _) | (None, Some(Known::Local(number))) => Use::Renamed(*number),
            (Some(_), _) => Use::Unsettled,
            (None, None) => Use::Unchanged,
            (None, Some(Known::Portable(shape))) => {
                let found = self.shelf.find(shape.id, self.settings).or_else(|| self.shelf.find(shape.id, self.client));
                found.map_or_else(|| Use::Repeat(Some(shape.clone())), Use::Renamed)
            }
        }
    }

    fn must_wait(&mut self, request: &Request<'_>) -> bool {
        let Statements { steps, step_bytes, unanswered, is_stale, .. } = &*self.statements;
        let (is_unsettled, is_stale) = (unanswered.is_some() || !steps.is_empty(), *is_stale);
        let is_full = steps.len() >= STEPS_MAX || *step_bytes > STEP_BYTES_MAX;
        if is_unsettled && (is_full || find_deallocated(request).is_some()) {
            return true;
        }
        let Some(name) = find_name(request).map(|(_, name)| truncate(name)) else { return false };
        match request.kind {
            b'P' if is_unsettled && !name.is_empty() => {
                self.step_for(name).is_some() || self.statements.names.get(name).is_some()
            }
            b'B' | b'D' => !is_stale && matches!(self.resolve(name), Use::Repeat(_) | Use::Unsettled),
            _ => false,
        }
    }

    fn rename(request: &Request<'_>, edit: &mut Edit<'_>, to: Option<Number>) {
        let Some((start, name)) = find_name(request) else { return };
        let mut head = Vec::with_capacity(start + 2 * MISSING.len());
        head.extend(&request.head[..start]);
        match to {
            Some(number) => number.write_name(&mut head),
            None => head.extend(MISSING),
        }
        edit.replace_head(start + name.len(), head);
    }

    fn on_parse(&mut self, request: &Request<'_>, name: &[u8], mut rest: &[u8], edit: &mut Edit<'_>) {
        let number = self.shelf.next_number();
        Self::rename(request, edit, Some(number));
        if self.statements.names.get(name).is_some() {
            edit.insert(&messages::parse(number.name(), "", &[]));
            self.shelf.to_close.push(number.name());
            let message = [b"prepared statement \"", name, b"\" already exists"].concat();
            let error = error_as_postgres("42P05", &message, "StorePreparedStatement");
            return self.push(request.id, Step::Refuse("42P05", error));
        }
        let text: Option<Box<[u8]>> = take_text(&mut rest).filter(|_| request.is_whole()).map(Box::from);
        self.statements.step_bytes += text.as_ref().map_or(0, |text| text.len());
        let id = edit.append(&messages::describe_statement(number.name()));
        self.push(id, Step::Parse { name: name.into(), number, text });
    }

    fn on_use(&mut self, request: &Request<'_>, name: &[u8], edit: &mut Edit<'_>) {
        if std::mem::take(&mut self.statements.is_stale) {
            Self::rename(request, edit, None);
            let error = error_as_postgres("0A000", b"cached plan must not change result type", "RevalidateCachedQuery");
            return self.push(request.id, Step::Refuse("26000", error));
        }
        match self.resolve(name) {
            Use::Renamed(number) => Self::rename(request, edit, Some(number)),
            Use::Unchanged if name.is_empty() && request.kind == b'D' => self.push(request.id, Step::DescribeUnnamed),
            Use::Unchanged if !name.starts_with(PREFIX) => {}
            // Postgres is skipping this message, or the name is one of the gateway's.
            _ => Self::rename(request, edit, None),
        }
    }

    /// Postgres runs the client's `DEALLOCATE` on a stand-in, so the answer is the real one also in a failed transaction.
    fn on_deallocate(&mut self, name: Vec<u8>, edit: &mut Edit<'_>) {
        if let Some(earlier) = self.statements.deallocating.take() {
            self.retire(earlier, edit);
        }
        if self.statements.names.get(&name).is_some() && !name.starts_with(PREFIX) {
            edit.insert(&messages::close_statement(&name));
            let id = edit.insert(&messages::parse(&name, "", &[]));
            self.push(id, Step::Stand);
            self.statements.deallocating = Some(name);
        }
    }

    fn retire(&mut self, name: Vec<u8>, edit: &mut Edit<'_>) {
        let id = edit.insert(&messages::close_statement(&name));
        self.push(id, Step::Retire(name));
    }

    fn forget(&mut self, name: Box<[u8]>) {
        if let Some(Known::Local(number)) = self.statements.names.set(name, None) {
            self.shelf.to_close.push(number.name());
        }
    }

    fn on_tag(&mut self, tag: &[u8]) {
        match tag.strip_suffix(b"\0").unwrap_or(tag) {
            b"DEALLOCATE" => match self.statements.deallocating.take() {
                Some(name) => self.forget(name.into()),
                None => self.shelf.has_reset = false,
            },
            b"DEALLOCATE ALL" | b"DISCARD ALL" => {
                self.statements.names.clear_named();
                self.shelf.forget_all();
                self.statements.has_set = true;
            }
            b"SET" | b"RESET" => self.statements.has_set = true,
            _ => {}
        }
    }

    fn finish(&mut self, step: Step, outcome: Outcome) {
        let (types, columns) = std::mem::take(&mut self.statements.described);
        let context = if self.statements.has_set { self.client } else { self.settings };
        let Statements { names, step_bytes, is_stale, spare, .. } = &mut *self.statements;
        match (step, outcome) {
            (Step::Parse { name, number, text }, _) => {
                *step_bytes -= text.as_ref().map_or(0, |text| text.len());
                let known = match (text.filter(|text| names.has_room(text.len())), columns) {
                    (Some(text), Some(columns)) => {
                        Known::Portable(self.shelf.put(Arc::new(Shape::new(text, types, columns)), context, number))
                    }
                    // Postgres skips the Describe unless the Parse has succeeded.
                    _ if outcome == Outcome::Skipped => return,
                    _ => Known::Local(number),
                };
                names.set(name, Some(known));
            }
            (Step::Repeat { shape, number }, _) if columns == Some(shape.columns) => {
                self.shelf.put(shape, context, number);
            }
            (Step::Repeat { number, .. }, _) => {
                *is_stale = outcome == Outcome::Done;
                self.shelf.to_close.push(number.name());
            }
            (Step::RepeatUnnamed, Outcome::Done) => {
                *is_stale = names.unnamed.columns.is_some_and(|known| columns != Some(known));
                self.shelf.has_clients_unnamed = !*is_stale;
            }
            (Step::Unnamed(mut parse), _) => {
                *step_bytes -= parse.len();
                if outcome != Outcome::Skipped {
                    names.unnamed.clear();
                    self.shelf.has_clients_unnamed = true;
                }
                if outcome == Outcome::Done && !parse.is_empty() {
                    std::mem::swap(&mut parse, &mut names.unnamed.parse);
                }
                if (1..=SPARE_BYTES_MAX).contains(&parse.capacity()) {
                    *spare = parse;
                }
            }
            (Step::Close(name), Outcome::Done) => self.forget(name),
            (Step::Retire(name), Outcome::Skipped) => self.shelf.to_close.push(name),
            _ => {}
        }
    }
}

impl Tap for Translator<'_> {
    fn check(&mut self, request: &Request<'_>) -> Check {
        if request.is_skipping || !matches!(request.kind, b'P' | b'B' | b'D' | b'C' | b'Q') {
            Check::Pass
        } else if self.must_wait(request) {
            Check::Wait
        } else if !request.is_whole() && (request.kind == b'P' || request.kind == b'B' && find_name(request).is_none())
        {
            Check::Gather
        } else {
            Check::Pass
        }
    }

    fn on_wait(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
        let is_repeating = |(_, step): &(RequestId, Step)| matches!(step, Step::Repeat { .. } | Step::RepeatUnnamed);
        if self.statements.steps.iter().any(is_repeating) || self.check(request) != Check::Wait {
            return;
        }
        let used = find_name(request).filter(|_| matches!(request.kind, b'B' | b'D'));
        match used.map(|(_, name)| self.resolve(truncate(name))) {
            Some(Use::Repeat(Some(shape))) => {
                let number = self.shelf.next_number();
                edit.insert(&shape.parse(&number.name()));
                let id = edit.insert(&messages::describe_statement(number.name()));
                self.push(id, Step::Repeat { shape, number });
            }
            Some(Use::Repeat(None)) => {
                let mut id = edit.insert(&self.statements.names.unnamed.message());
                if self.statements.names.unnamed.columns.is_some() {
                    id = edit.insert(&messages::describe_statement(""));
                }
                self.push(id, Step::RepeatUnnamed);
            }
            _ if self.statements.is_flushed => return,
            _ => {}
        }
        edit.insert(FLUSH);
        self.statements.is_flushed = true;
    }

    fn on_request(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
        if matches!(request.kind, b'P' | b'B' | b'D' | b'E' | b'C' | b'S' | b'Q' | b'F') {
            self.statements.unanswered = Some(request.id);
        }
        self.statements.is_flushed = false;
        if request.kind == b'S' {
            self.statements.last_sync = request.id;
        }
        if request.is_skipping {
            self.statements.is_stale = false;
            return;
        }
        if matches!(request.kind, b'P' | b'Q') || request.is_first {
            while let Some(name) = self.shelf.to_close.pop() {
                self.retire(name, edit);
            }
            if let Some(name) = find_deallocated(request) {
                self.on_deallocate(name, edit);
            }
        }
        match (request.kind, find_name(request).map(|(_, name)| name)) {
            (b'P', Some([])) if request.is_whole() => {
                let mut parse = std::mem::take(&mut self.statements.spare);
                parse.clear();
                parse.extend(request.head);
                self.statements.step_bytes += parse.len();
                self.push(request.id, Step::Unnamed(parse));
            }
            (b'Q', _) | (b'P' | b'C', Some([])) => self.push(request.id, Step::Unnamed(Vec::new())),
            (b'P', Some(name)) => self.on_parse(request, truncate(name), &request.head[name.len() + 1..], edit),
            (b'C', Some(name)) => {
                if name.starts_with(PREFIX) {
                    Self::rename(request, edit, None);
                }
                self.push(request.id, Step::Close(truncate(name).into()));
            }
            (_, Some(name)) => self.on_use(request, truncate(name), edit),
            (_, None) => {}
        }
    }

    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        let Some(to) = answer.to else { return Reply::Pass };
        let Statements { steps, names, described, .. } = &mut *self.statements;
        match (answer.kind, steps.front().filter(|(id, _)| *id == to.id).map(|(_, step)| step)) {
            (b't', Some(Step::DescribeUnnamed)) => answer.body.clone_into(&mut names.unnamed.types),
            (b'T' | b'n', Some(Step::DescribeUnnamed)) => names.unnamed.columns = Some(Columns::read(answer.body)),
            (b't', Some(_)) => described.0 = messages::read_parameter_types(answer.body).unwrap_or_default(),
            (b'T' | b'n', Some(_)) if to.is_hidden => described.1 = Some(Columns::read(answer.body)),
            (b'C', _) if !to.is_hidden => self.on_tag(answer.body),
            (b'S', _) if !answer.body.starts_with(b"application_name\0") => self.statements.has_set = true,
            // Postgres would now skip the client's Query without an answer.
            (b'E', Some(Step::Stand)) => return Reply::Halt,
            (b'E', Some(Step::Refuse(code, error))) if answer.error_field(b'C') == Some(code.as_bytes()) => {
                return Reply::Replace(error.clone());
            }
            (b'E', _) if answer.error_field(b'C') == Some(b"26000".as_slice()) => {
                // A routine may have run DEALLOCATE ALL unseen.
                let message = answer.error_field(b'M').unwrap_or_default();
                if message.windows(PREFIX.len()).any(|window| window == PREFIX) {
                    self.shelf.close_all();
                }
            }
            _ => {}
        }
        Reply::Pass
    }

    fn on_outcome(&mut self, sent: Sent, outcome: Outcome) {
        self.statements.unanswered.take_if(|id| *id == sent.id);
        if let Some((_, step)) = self.statements.steps.pop_front_if(|(id, _)| *id == sent.id) {
            self.finish(step, outcome);
        }
    }

    fn on_idle(&mut self) {
        self.shelf.to_close.extend(self.statements.deallocating.take());
        self.shelf.has_clients_unnamed &= !self.may_move;
    }
}
