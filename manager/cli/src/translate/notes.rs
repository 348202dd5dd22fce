//! The list of what a translation leaves out or changes. A note names keys and places, and never has a value, which may be a secret.

#[derive(Default)]
pub(super) struct Notes(pub Vec<String>);

impl Notes {
    /// What several hosts have in common is listed once.
    pub fn add(&mut self, place: &str, text: &str) {
        let note = format!("{place}: {text}");
        if !self.0.contains(&note) {
            self.0.push(note);
        }
    }
}

/// A key as far as it looks like a name. With a space missing, `{password:secret}` is one key.
pub(super) fn shown(key: &str) -> &str {
    key.split(|letter: char| !letter.is_alphanumeric() && !"_-.".contains(letter)).next().unwrap_or_default()
}
