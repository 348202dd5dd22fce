//! Splits `pg_hba.conf` into lines, fields and words as Postgres does, and follows its includes and `@` files.

use super::files::{files_in, text_of};
use std::path::Path;

/// As in Postgres.
const DEPTH_MAX: usize = 10;

/// The records of a `pg_hba.conf`. It does not print, because options such as `ldapbindpasswd` have passwords.
#[derive(Default)]
pub struct Hba {
    pub(super) lines: Vec<Line>,
}

pub(super) struct Line {
    /// Such as `pg_hba.conf line 7`.
    pub place: String,
    /// A field is a list of words.
    pub fields: Vec<Vec<Word>>,
}

#[derive(Clone, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub(super) struct Word {
    pub text: String,
    /// A quoted word is never a keyword, a group or a file.
    pub is_quoted: bool,
}

impl Word {
    pub fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text == keyword
    }
}

pub fn read_hba(path: &Path) -> Result<Hba, String> {
    let mut hba = Hba::default();
    hba.add_file(path, 0)?;
    Ok(hba)
}

impl Hba {
    /// Reads lines that are in no file, and so can name no other file.
    pub(super) fn parse(name: &str, text: &str) -> Result<Self, String> {
        let mut hba = Self::default();
        hba.add(name, text, None, 0)?;
        Ok(hba)
    }

    fn add_file(&mut self, path: &Path, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(format!("{} includes itself, or is nested more than {DEPTH_MAX} files deep", path.display()));
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        self.add(&name, &text_of(path)?, path.parent(), depth)
    }

    fn add(&mut self, name: &str, text: &str, directory: Option<&Path>, depth: usize) -> Result<(), String> {
        for (number, line) in joined_lines(text) {
            let place = format!("{name} line {number}");
            let path_of = |file: &str| {
                let path = directory.map(|directory| directory.join(file));
                path.ok_or_else(|| format!("{place} names another file; expected the server's own pg_hba.conf"))
            };
            let mut fields = Vec::new();
            for field in fields_of(&line) {
                let mut words = Vec::new();
                for word in field {
                    match word.text.strip_prefix('@').filter(|file| !word.is_quoted && !file.is_empty()) {
                        Some(file) => {
                            let mut names = Self::default();
                            names.add_file(&path_of(file)?, depth + 1)?;
                            words.extend(names.lines.into_iter().flat_map(|line| line.fields).flatten());
                        }
                        None => words.push(word),
                    }
                }
                if !words.is_empty() {
                    fields.push(words);
                }
            }
            let directive = match fields.as_slice() {
                [] => continue,
                [first, second] => (first[0].text.as_str(), second[0].text.as_str()),
                _ => ("", ""),
            };
            let included = match directive {
                ("include", file) => vec![path_of(file)?],
                ("include_if_exists", file) => Vec::from_iter(Some(path_of(file)?).filter(|path| path.exists())),
                ("include_dir", files) => {
                    files_in(&path_of(files)?, |name| name.ends_with(".conf") && !name.starts_with('.'))?
                }
                _ => {
                    self.lines.push(Line { place, fields });
                    continue;
                }
            };
            included.iter().try_for_each(|path| self.add_file(path, depth + 1))?;
        }
        Ok(())
    }
}

/// Each line with its number. A backslash at the end continues it, also in quotes and in a comment.
fn joined_lines(text: &str) -> Vec<(usize, String)> {
    let (mut lines, mut goes_on) = (Vec::<(usize, String)>::new(), false);
    for (index, line) in text.lines().enumerate() {
        let continued = line.strip_suffix('\\');
        match lines.last_mut().filter(|_| goes_on) {
            Some((_, last)) => last.push_str(continued.unwrap_or(line)),
            None => lines.push((index + 1, continued.unwrap_or(line).to_string())),
        }
        goes_on = continued.is_some();
    }
    lines
}

/// A word is in the field of the word before it if a comma directly follows that one.
fn fields_of(line: &str) -> Vec<Vec<Word>> {
    let mut fields = Vec::<Vec<Word>>::new();
    let (mut word, mut in_quotes, mut in_list) = (None::<Word>, false, false);
    let mut letters = line.chars().peekable();
    loop {
        let letter = letters.next().filter(|letter| in_quotes || *letter != '#');
        match letter {
            Some('"') if in_quotes && letters.next_if_eq(&'"').is_some() => word.get_or_insert_default().text.push('"'),
            Some('"') => {
                word.get_or_insert(Word { text: String::new(), is_quoted: true });
                in_quotes = !in_quotes;
            }
            Some(letter) if in_quotes || !matches!(letter, ' ' | '\t' | '\r' | ',') => {
                word.get_or_insert_default().text.push(letter);
            }
            _ => {
                if let Some(word) = word.take() {
                    match fields.last_mut().filter(|_| in_list) {
                        Some(field) => field.push(word),
                        None => fields.push(vec![word]),
                    }
                    in_list = letter == Some(',');
                }
                if letter.is_none() {
                    return fields;
                }
            }
        }
    }
}
