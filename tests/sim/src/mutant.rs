//! Reads the files in `mutants/`. Each removes one rule of the protocol by search and replace, and the simulation must detect that.
//! `bin/mutants` applies them to a copy of the tree, never to the tree itself.

use std::path::Path;

/// One file of `mutants/`: a title, a safety rule, and the source edits that remove the rule.
pub struct Mutant {
    pub name: String,
    pub title: String,
    pub rule: String,
    /// The option of `sim`, such as `--overrides`, whose simulations need the safety rule that this mutant removes. `None` if the default
    /// simulations do.
    pub courses: Option<String>,
    pub edits: Vec<Edit>,
}

pub struct Edit {
    /// The path of the source file, relative to the root of the repository.
    pub file: String,
    /// The text to replace. It must occur exactly once in the file.
    pub before: String,
    pub after: String,
}

impl Mutant {
    /// Parses the lines `title:`, `rule:` and optionally `courses:`. Each edit follows as `file:`, then `before:` and `after:` with their
    /// texts below.
    pub fn parse(name: &str, text: &str) -> Result<Self, String> {
        let mut mutant = Self {
            name: name.to_string(),
            title: String::new(),
            rule: String::new(),
            courses: None,
            edits: Vec::new(),
        };
        let mut into: Option<&str> = None;
        for line in text.lines() {
            if let Some(title) = line.strip_prefix("title:") {
                mutant.title = title.trim().to_string();
            } else if let Some(rule) = line.strip_prefix("rule:") {
                mutant.rule = rule.trim().to_string();
            } else if let Some(courses) = line.strip_prefix("courses:") {
                mutant.courses = Some(courses.trim().to_string());
            } else if let Some(file) = line.strip_prefix("file:") {
                let file = file.trim().to_string();
                mutant.edits.push(Edit { file, before: String::new(), after: String::new() });
                into = None;
            } else if line == "before:" || line == "after:" {
                into = Some(line);
            } else if let (Some(part), Some(edit)) = (into, mutant.edits.last_mut()) {
                let text = if part == "before:" { &mut edit.before } else { &mut edit.after };
                text.push_str(line);
                text.push('\n');
            } else if !line.trim().is_empty() {
                return Err(format!("{name}: {line:?} stands outside of every part"));
            }
        }
        for text in mutant.edits.iter_mut().flat_map(|edit| [&mut edit.before, &mut edit.after]) {
            // A mutant's search and replacement texts lose their final newline, so that they can match part of a source line.
            text.truncate(text.trim_end_matches('\n').len());
        }
        let empty = mutant.title.is_empty() || mutant.rule.is_empty() || mutant.edits.is_empty();
        if empty || mutant.edits.iter().any(|edit| edit.before.trim().is_empty()) {
            return Err(format!("{name} needs a title, a rule, and edits with file, before and after"));
        }
        Ok(mutant)
    }

    /// Reads every mutant in a directory, sorted by name.
    pub fn all(directory: &Path) -> Result<Vec<Self>, String> {
        let entries = std::fs::read_dir(directory).map_err(|why| format!("{}: {why}", directory.display()))?;
        let mut files: Vec<_> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
        files.sort();
        let read = |path: &std::path::PathBuf| {
            let name = path.file_stem().unwrap_or_default().to_string_lossy().to_string();
            let text = std::fs::read_to_string(path).map_err(|why| format!("{}: {why}", path.display()))?;
            Self::parse(&name, &text)
        };
        files.iter().map(read).collect()
    }
}

impl Edit {
    /// Returns the source file's text with this edit applied.
    pub fn applied(&self, text: &str) -> Result<String, String> {
        match text.matches(self.before.as_str()).count() {
            1 => Ok(text.replacen(self.before.as_str(), &self.after, 1)),
            found => Err(format!("{} has the text to be replaced {found} times, expected once", self.file)),
        }
    }
}
