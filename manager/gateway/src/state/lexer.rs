//! Cuts SQL into words, literals and signs, as Postgres' own lexer does. The text may arrive in pieces of any size.
//! It allocates only for a literal that holds code. Rules: <https://www.postgresql.org/docs/current/sql-syntax-lexical.html>.

use crate::protocol::messages::Parameters;

/// Postgres truncates an identifier to this length.
pub const IDENTIFIER_BYTES_MAX: usize = 63;
/// The part of an ordinary literal that is kept. It is enough for the name of a setting.
const HEAD_BYTES: usize = 128;
const CODE_BYTES_MAX: usize = 1024 * 1024;

/// The settings that change how SQL is cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Dialect {
    /// `standard_conforming_strings` is off.
    pub has_backslash_escapes: bool,
    pub encoding: Encoding,
    /// The server's encoding is not UTF-8.
    pub is_server_other: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Encoding {
    #[default]
    Utf8,
    /// Every byte below 128 is an ASCII character.
    AsciiSafe,
    /// The second byte of a character can look like a backslash.
    DoubleByte,
    /// Like `DoubleByte`, but the bytes A1 to DF are whole characters.
    ShiftJis,
}

impl Dialect {
    pub fn of(parameters: &Parameters) -> Self {
        let mut dialect = Self::default();
        parameters.iter().for_each(|(name, value)| dialect.note(name, value));
        dialect
    }

    /// Whether a name has the same bytes in the client's text and in the server's catalog.
    pub fn is_all_utf8(self) -> bool {
        self.encoding == Encoding::Utf8 && !self.is_server_other
    }

    /// Takes a ParameterStatus.
    pub fn note(&mut self, name: &[u8], value: &[u8]) {
        match name {
            b"standard_conforming_strings" => self.has_backslash_escapes = value == b"off",
            b"server_encoding" => self.is_server_other = value != b"UTF8",
            b"client_encoding" => {
                self.encoding = match value {
                    b"UTF8" | b"UNICODE" => Encoding::Utf8,
                    b"SJIS" | b"SHIFT_JIS_2004" => Encoding::ShiftJis,
                    b"BIG5" | b"GBK" | b"UHC" | b"GB18030" | b"JOHAB" => Encoding::DoubleByte,
                    _ => Encoding::AsciiSafe,
                }
            }
            _ => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Token<'a> {
    /// A key word or an identifier, in lower case.
    Word(&'a [u8]),
    /// An identifier in double quotes.
    Quoted(&'a [u8]),
    /// A string's value. It is not exact if it was cut short, or has numeric escapes.
    Literal {
        text: &'a [u8],
        is_exact: bool,
    },
    /// `$1` is 1.
    Parameter(u16),
    Number,
    Sign(u8),
    /// A `U&"…"` identifier or an overlong dollar tag. It could hide anything.
    Obscure,
    End,
}

pub trait Sink {
    fn on_token(&mut self, token: Token<'_>);
    /// Whether the next literal must be kept whole.
    fn expects_code(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    Plain,
    Escapes,
    Unicode,
    Identifier,
    UnicodeIdentifier,
}

impl Quoting {
    fn quote(self) -> u8 {
        if matches!(self, Self::Identifier | Self::UnicodeIdentifier) { b'"' } else { b'\'' }
    }
}

#[derive(Clone, Copy)]
enum State {
    Between,
    Word,
    Number,
    /// After a `-` or `/`, which may start a comment.
    Opener(u8),
    LineComment,
    BlockComment {
        depth: u32,
        last: u8,
    },
    /// After `U&`.
    UnicodePrefix,
    Quoted(Quoting),
    Backslash,
    /// After a quote that ends the text, unless it is doubled.
    Closing(Quoting),
    /// After a `$`, and the start of a tag.
    Tag,
    Parameter(u16),
    /// With the number of bytes of the closing tag that have matched.
    DollarQuoted(usize),
}

/// Each byte of a word in lower case, and 0 for every other byte.
const IN_WORD: [u8; 256] = {
    let (mut table, mut at) = ([0; 256], 0);
    while at < 256 {
        let byte = at as u8;
        if byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 128..) {
            table[at] = byte.to_ascii_lowercase();
        }
        at += 1;
    }
    table
};

fn is_word_byte(byte: u8) -> bool {
    IN_WORD[usize::from(byte)] != 0
}

/// The text of the current token.
struct Text {
    head: [u8; HEAD_BYTES],
    code: Option<Vec<u8>>,
    /// Counts the dropped bytes too.
    length: usize,
}

impl Text {
    fn clear(&mut self) {
        (self.length, self.code) = (0, None);
    }

    fn push(&mut self, bytes: &[u8]) {
        if let Some(code) = &mut self.code {
            code.extend_from_slice(&bytes[..bytes.len().min(CODE_BYTES_MAX - code.len())]);
        } else if let Some(room) = self.head.get_mut(self.length..) {
            let taken = bytes.len().min(room.len());
            room[..taken].copy_from_slice(&bytes[..taken]);
        }
        self.length = self.length.saturating_add(bytes.len());
    }

    fn kept(&self) -> &[u8] {
        let kept = self.code.as_deref().unwrap_or(&self.head);
        &kept[..self.length.min(kept.len())]
    }

    fn identifier(&self) -> &[u8] {
        &self.head[..self.length.min(IDENTIFIER_BYTES_MAX)]
    }
}

pub struct Lexer {
    dialect: Dialect,
    state: State,
    text: Text,
    is_exact: bool,
    /// The current dollar tag, with both its signs.
    tag: [u8; IDENTIFIER_BYTES_MAX + 2],
    tag_length: usize,
    /// The last token was an `E'…'` string. A string on the next line continues it.
    follows_escapes: bool,
    /// The next byte is the second of a character.
    is_in_character: bool,
}

impl Lexer {
    pub fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            state: State::Between,
            text: Text { head: [0; HEAD_BYTES], code: None, length: 0 },
            is_exact: true,
            tag: [0; IDENTIFIER_BYTES_MAX + 2],
            tag_length: 0,
            follows_escapes: false,
            is_in_character: false,
        }
    }

    pub fn feed(&mut self, piece: &[u8], sink: &mut impl Sink) {
        let is_shift_jis = match self.dialect.encoding {
            Encoding::Utf8 | Encoding::AsciiSafe => return self.feed_safe(piece, sink),
            encoding => encoding == Encoding::ShiftJis,
        };
        for chunk in piece.chunks(256) {
            let mut safe = [0; 256];
            for (slot, &byte) in safe.iter_mut().zip(chunk) {
                *slot = if self.is_in_character { byte | 0x80 } else { byte };
                let is_single = byte.is_ascii() || (is_shift_jis && (0xa1..=0xdf).contains(&byte));
                self.is_in_character = !self.is_in_character && !is_single;
            }
            self.feed_safe(&safe[..chunk.len()], sink);
        }
    }

    /// Ends the text. A string without its closing quote still counts, because dynamic SQL is built from such parts.
    pub fn finish(&mut self, sink: &mut impl Sink) {
        self.feed_safe(b"\n", sink);
        if matches!(self.state, State::Quoted(_) | State::DollarQuoted(_)) {
            sink.on_token(Token::Literal { text: self.text.kept(), is_exact: false });
        }
        sink.on_token(Token::End);
    }

    fn feed_safe(&mut self, mut rest: &[u8], sink: &mut impl Sink) {
        while let Some(&byte) = rest.first() {
            let taken = self.step(byte, rest, sink);
            rest = &rest[taken..];
        }
    }

    /// Returns how many bytes it took. `byte` is the first of `rest`. A step that takes none changes the state.
    #[inline(always)]
    fn step(&mut self, byte: u8, rest: &[u8], sink: &mut impl Sink) -> usize {
        let (state, taken) = match self.state {
            State::Between => self.start_token(byte, sink),
            State::Word => self.read_word(rest, sink),
            State::Number if byte.is_ascii_digit() => (State::Number, 1),
            State::Number => emit(sink, Token::Number),
            State::Opener(b'-') if byte == b'-' => (State::LineComment, 1),
            State::Opener(b'/') if byte == b'*' => (State::BlockComment { depth: 1, last: 0 }, 1),
            State::Opener(sign) => {
                self.follows_escapes = false;
                emit(sink, Token::Sign(sign))
            }
            State::LineComment if matches!(byte, b'\n' | b'\r') => (State::Between, 1),
            State::LineComment => {
                (State::LineComment, rest.iter().position(|byte| matches!(byte, b'\n' | b'\r')).unwrap_or(rest.len()))
            }
            State::BlockComment { depth, last } => match (last, byte) {
                (b'*', b'/') if depth == 1 => (State::Between, 1),
                (b'*', b'/') => (State::BlockComment { depth: depth - 1, last: 0 }, 1),
                (b'/', b'*') => (State::BlockComment { depth: depth.saturating_add(1), last: 0 }, 1),
                _ => (State::BlockComment { depth, last: byte }, 1),
            },
            State::UnicodePrefix if byte == b'\'' => self.open(Quoting::Unicode, sink),
            State::UnicodePrefix if byte == b'"' => self.open(Quoting::UnicodeIdentifier, sink),
            State::UnicodePrefix => {
                sink.on_token(Token::Word(b"u"));
                emit(sink, Token::Sign(b'&'))
            }
            State::Quoted(quoting) => self.read_quoted(quoting, rest),
            State::Backslash => {
                self.is_exact &= !matches!(byte, b'x' | b'u' | b'U' | b'0'..=b'7');
                self.text.push(&[match byte {
                    b'n' | b'r' => b'\n',
                    b't' | b'f' | b'v' | b'b' => b' ',
                    other => other,
                }]);
                (State::Quoted(Quoting::Escapes), 1)
            }
            State::Closing(quoting) if byte == quoting.quote() => {
                self.text.push(&[byte]);
                (State::Quoted(quoting), 1)
            }
            State::Closing(Quoting::Identifier) => emit(sink, Token::Quoted(self.text.identifier())),
            State::Closing(Quoting::UnicodeIdentifier) => emit(sink, Token::Obscure),
            State::Closing(quoting) => {
                self.follows_escapes = quoting == Quoting::Escapes;
                emit(sink, self.literal())
            }
            State::Tag => self.read_tag(byte, sink),
            State::Parameter(number) if byte.is_ascii_digit() => {
                (State::Parameter(number.saturating_mul(10).saturating_add(u16::from(byte - b'0'))), 1)
            }
            State::Parameter(number) => emit(sink, Token::Parameter(number)),
            State::DollarQuoted(matched) => self.read_dollar_quoted(matched, rest, sink),
        };
        self.state = state;
        taken
    }

    #[inline(always)]
    fn start_token(&mut self, byte: u8, sink: &mut impl Sink) -> (State, usize) {
        let next = match byte {
            b' ' | b'\t'..=b'\r' => return (State::Between, 1),
            b'-' | b'/' => return (State::Opener(byte), 1),
            b'\'' if self.follows_escapes || self.dialect.has_backslash_escapes => self.open(Quoting::Escapes, sink),
            b'\'' => self.open(Quoting::Plain, sink),
            b'"' => self.open(Quoting::Identifier, sink),
            b'0'..=b'9' => (State::Number, 1),
            b'$' => {
                (self.tag[0], self.tag_length) = (b'$', 1);
                (State::Tag, 1)
            }
            _ if is_word_byte(byte) => {
                self.text.clear();
                (State::Word, 0)
            }
            _ => {
                sink.on_token(Token::Sign(byte));
                (State::Between, 1)
            }
        };
        self.follows_escapes = false;
        next
    }

    #[inline(always)]
    fn read_word(&mut self, rest: &[u8], sink: &mut impl Sink) -> (State, usize) {
        let mut length = self.text.length;
        let end = rest.iter().position(|byte| {
            let lower = IN_WORD[usize::from(*byte)];
            if lower != 0 && length < IDENTIFIER_BYTES_MAX {
                self.text.head[length] = lower;
                length += 1;
            }
            lower == 0
        });
        self.text.length = length;
        let Some(at) = end else { return (State::Word, rest.len()) };
        let (state, taken) = match (rest[at], self.text.identifier()) {
            (b'\'', b"e") => self.open(Quoting::Escapes, sink),
            (b'&', b"u") => (State::UnicodePrefix, 1),
            // Most words end with a blank, which then needs no step of its own.
            (byte, word) => (emit(sink, Token::Word(word)).0, usize::from(byte == b' ')),
        };
        (state, at + taken)
    }

    fn open(&mut self, quoting: Quoting, sink: &impl Sink) -> (State, usize) {
        self.text.clear();
        self.text.code = (quoting.quote() == b'\'' && sink.expects_code()).then(Vec::new);
        self.is_exact = quoting != Quoting::Unicode;
        (State::Quoted(quoting), 1)
    }

    fn literal(&self) -> Token<'_> {
        let text = self.text.kept();
        Token::Literal { text, is_exact: self.is_exact && text.len() == self.text.length }
    }

    fn read_quoted(&mut self, quoting: Quoting, rest: &[u8]) -> (State, usize) {
        let quote = quoting.quote();
        let escape = if quoting == Quoting::Escapes { b'\\' } else { quote };
        let end = rest.iter().position(|byte| *byte == quote || *byte == escape);
        self.text.push(&rest[..end.unwrap_or(rest.len())]);
        match end {
            None => (State::Quoted(quoting), rest.len()),
            Some(at) if rest[at] == quote => (State::Closing(quoting), at + 1),
            Some(at) => (State::Backslash, at + 1),
        }
    }

    fn read_tag(&mut self, byte: u8, sink: &mut impl Sink) -> (State, usize) {
        if byte.is_ascii_digit() && self.tag_length == 1 {
            return (State::Parameter(0), 0);
        }
        if !is_word_byte(byte) {
            return emit(sink, Token::Sign(b'$'));
        }
        let Some(slot) = self.tag.get_mut(self.tag_length) else { return emit(sink, Token::Obscure) };
        *slot = byte;
        self.tag_length += 1;
        if byte != b'$' {
            return (State::Tag, 1);
        }
        self.open(Quoting::Plain, sink);
        (State::DollarQuoted(0), 1)
    }

    fn read_dollar_quoted(&mut self, matched: usize, rest: &[u8], sink: &mut impl Sink) -> (State, usize) {
        if rest[0] != self.tag[matched] {
            let end = rest.iter().position(|byte| *byte == b'$').unwrap_or(rest.len());
            self.text.push(&rest[..end]);
            return (State::DollarQuoted(0), end);
        }
        self.text.push(&rest[..1]);
        if matched + 1 < self.tag_length {
            return (State::DollarQuoted(matched + 1), 1);
        }
        self.text.length -= self.tag_length;
        sink.on_token(self.literal());
        (State::Between, 1)
    }
}

/// Ends a token at a byte that belongs to the next one.
#[inline(always)]
fn emit(sink: &mut impl Sink, token: Token<'_>) -> (State, usize) {
    sink.on_token(token);
    (State::Between, 0)
}
