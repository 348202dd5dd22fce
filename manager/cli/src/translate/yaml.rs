//! Reads Patroni's YAML. Every scalar stays the text that was written, because Patroni's YAML 1.1 gives `on` and `0600` other types than
//! YAML 1.2 does.

use super::files::{files_in, text_of};
use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::Path;

const DEPTH_MAX: usize = 32;
/// Bounds what aliases of aliases can make of a small file. A value counts as one, and so does each byte of its text.
const SIZE_MAX: usize = 1 << 20;

/// Reads a file, or merges the YAML files of a directory as Patroni does.
pub fn read_patroni(path: &Path) -> Result<Value, String> {
    let files = match path.is_dir() {
        true => files_in(path, |name| name.ends_with(".yml") || name.ends_with(".yaml"))?,
        false => vec![path.to_path_buf()],
    };
    if files.is_empty() {
        return Err(format!("{} has no .yml or .yaml file; expected Patroni's configuration", path.display()));
    }
    let mut all = Value::Null;
    for file in files {
        patch(&mut all, patroni_yaml(&text_of(&file)?).map_err(|why| format!("{}: {why}", file.display()))?);
    }
    Ok(all)
}

/// A later file removes a key by giving it no value.
fn patch(held: &mut Value, later: Value) {
    match (held, later) {
        (Value::Object(held), Value::Object(later)) => {
            for (key, value) in later {
                if value.is_null() {
                    held.remove(&key);
                } else {
                    patch(held.entry(key).or_insert(Value::Null), value);
                }
            }
        }
        (held, later) => *held = later,
    }
}

/// Returns an object. An error names the line and does not repeat it, because it may have a password.
pub fn patroni_yaml(text: &str) -> Result<Value, String> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    if text.contains('\0') {
        return Err("it is binary; expected Patroni's configuration in YAML".to_string());
    }
    let mut reader = Reader { parser: Parser::new_from_str(&text), anchors: BTreeMap::new(), size: 0, line: 1 };
    let document = reader.document().map_err(|why| format!("line {}: {why}", reader.line))?;
    match document.is_object() {
        true => Ok(document),
        false => Err("it has no keys; expected Patroni's configuration, with scope and postgresql".to_string()),
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// Each anchor's value, with its size.
    anchors: BTreeMap<usize, (Value, usize)>,
    size: usize,
    line: usize,
}

impl<'a> Reader<'a> {
    fn event(&mut self) -> Result<Event<'a>, String> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.line = error.marker().line();
                Err(format!("this is not YAML: {}", error.info()))
            }
            None => Ok(Event::StreamEnd),
        }
    }

    fn document(&mut self) -> Result<Value, String> {
        let mut document = None;
        loop {
            match self.event()? {
                Event::StreamEnd => return Ok(document.unwrap_or_default()),
                Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
                _ if document.is_some() => return Err("a second document begins; expected one".to_string()),
                first => document = Some(self.value(first, 0)?),
            }
        }
    }

    fn grow(&mut self, size: usize) -> Result<(), String> {
        self.size += size;
        if self.size > SIZE_MAX { Err("it has too many values; expected less than 1 MiB".to_string()) } else { Ok(()) }
    }

    fn value(&mut self, first: Event<'a>, depth: usize) -> Result<Value, String> {
        if depth > DEPTH_MAX {
            return Err(format!("the values are nested too deeply; expected at most {DEPTH_MAX} levels"));
        }
        let before = self.size;
        self.grow(1)?;
        let (value, anchor, tag) = match first {
            Event::Alias(anchor) => {
                let (value, size) = self.anchors.get(&anchor).cloned().ok_or("an alias is inside its own anchor")?;
                self.grow(size)?;
                return Ok(value);
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.grow(text.len())?;
                let is_plain = style == ScalarStyle::Plain && tag.is_none();
                (if is_plain { plain(&text) } else { Value::String(text.into_owned()) }, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (self.sequence(depth + 1)?, anchor, tag),
            Event::MappingStart(anchor, tag) => (self.mapping(depth + 1)?, anchor, tag),
            _ => return Err("a value is missing".to_string()),
        };
        if tag.is_some_and(|tag| !tag.is_yaml_core_schema()) {
            return Err("a value has a tag such as !vault; expected the file as Patroni reads it".to_string());
        }
        if anchor != 0 {
            self.anchors.insert(anchor, (value.clone(), self.size - before));
        }
        Ok(value)
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => return Ok(Value::Array(items)),
                first => items.push(self.value(first, depth)?),
            }
        }
    }

    /// Of two equal keys the last wins. Own keys win over those of `<<`, and there the first wins.
    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        let mut keys = Map::new();
        loop {
            let key = match self.event()? {
                Event::MappingEnd => return Ok(Value::Object(keys)),
                first => self.value(first, depth)?,
            };
            let Value::String(key) = key else {
                return Err("a key is no text; expected a name, and no template such as {{ name }}".to_string());
            };
            let first = self.event()?;
            let merged = match self.value(first, depth)? {
                Value::Array(all) if key == "<<" => all,
                one if key == "<<" => vec![one],
                value => {
                    keys.insert(key, value);
                    continue;
                }
            };
            for one in merged {
                let Value::Object(one) = one else { return Err("<< merges something without keys".to_string()) };
                for (key, value) in one {
                    keys.entry(key).or_insert(value);
                }
            }
        }
    }
}

fn plain(text: &str) -> Value {
    let is_number = text.starts_with(|first: char| first.is_ascii_digit())
        && text.chars().all(|letter| letter.is_ascii_digit() || letter == '_');
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        _ if is_number => text.replace('_', "").into(),
        _ => text.into(),
    }
}
