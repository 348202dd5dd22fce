//! Keeps secrets in Postgres settings out of every answer, event and log line. pgstead's own passwords and keys are not part of a spec.

use pgstead_types::settings::Settings;
use pgstead_types::spec::{ClusterSpec, archive};

/// Stands for a setting's present value.
pub const HIDDEN: &str = "<secret>";

/// Words in the name of an extension's or an application's setting, such as `app.jwt_secret` or `app.jwtSecret`.
const SECRET_WORDS: [&str; 7] = ["credential", "key", "pass", "passphrase", "password", "secret", "token"];

/// Judges by the setting's name, and by a password in a connection string or a URL. No rule finds a secret in a shell command.
pub fn is_secret(name: &str, value: &str) -> bool {
    if archive::is_command(name) {
        return true;
    }
    let (name, value) = (name.to_ascii_lowercase(), value.to_ascii_lowercase());
    let is_word = |word: &str| {
        let has = |secret: &&str| word.ends_with(secret) || word.ends_with(&format!("{secret}s"));
        SECRET_WORDS.iter().any(|secret| has(secret) || secret.len() > "pass".len() && word.starts_with(secret))
    };
    let named = name.split_once('.').is_some_and(|(_, own)| own.split(['.', '_']).any(is_word));
    let in_url = value.split_once("://").and_then(|(_, rest)| rest.split_once('@'));
    named || value.replace(' ', "").contains("password=") || in_url.is_some_and(|(login, _)| login.contains(':'))
}

pub fn hidden_settings(mut settings: Settings) -> Settings {
    for (name, value) in &mut settings {
        if is_secret(name, value) {
            *value = HIDDEN.to_string();
        }
    }
    settings
}

pub fn hidden(spec: ClusterSpec) -> ClusterSpec {
    ClusterSpec { settings: hidden_settings(spec.settings), ..spec }
}

/// Replaces by [`HIDDEN`] each value of `asked` that could equal a secret of `held`, and returns the names of those settings. A plan then
/// gives the same answer to a right and to a wrong guess.
pub(crate) fn drop_guesses(asked: &mut ClusterSpec, held: &ClusterSpec) -> Vec<String> {
    let mut names = Vec::new();
    for (name, value) in &mut asked.settings {
        let is_held = secret_names(held).any(|own| own.eq_ignore_ascii_case(name));
        if is_held && value != HIDDEN && is_secret(name, value) {
            *value = HIDDEN.to_string();
            names.push(name.clone());
        }
    }
    names
}

/// The secret setting that a message of Postgres names. Such a message may quote the value.
pub(crate) fn named_in<'a>(message: &str, spec: &'a ClusterSpec) -> Option<&'a String> {
    let message = message.to_ascii_lowercase();
    secret_names(spec).find(|name| message.contains(&name.to_ascii_lowercase()))
}

fn secret_names(spec: &ClusterSpec) -> impl Iterator<Item = &String> {
    spec.settings.iter().filter(|(name, value)| is_secret(name, value)).map(|(name, _)| name)
}

/// A recorded event names settings with their values, as in `app.key = new (was old)`. Values are cut short and can hold any text, so
/// a message with a secret keeps only the names.
pub(crate) fn hidden_in_event(message: &str) -> String {
    let is_name =
        |word: &&str| word.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '.' | '$'));
    let mut changes: Vec<&str> =
        message.split("), ").filter_map(|change| Some(change.split_once(" = ")?.0)).filter(is_name).collect();
    if !message.contains("://") && !changes.iter().any(|name| is_secret(name, message)) {
        return message.to_string();
    }
    changes.dedup();
    format!("{} changed; the values are hidden, because one may be a secret", changes.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_with_a_secret_keeps_only_its_names() {
        let plain = "work_mem = 8MB (was the default), jit = off (was on)";
        assert_eq!(hidden_in_event(plain), plain);
        for secret in [
            "app.jwt_secret = the default (was MARK)",
            "app.url = pg://u:MARK (was x)",
            "app.dsn = password=MARK (was x)",
        ] {
            let shown = hidden_in_event(&format!("{plain}, {secret}"));
            assert!(shown.starts_with("work_mem, jit, app.") && !shown.contains("MARK"), "{shown}");
        }
    }

    #[test]
    fn secrets_are_known_by_their_name_or_their_form() {
        for (name, value, expected) in [
            ("app.JWT_secret", "x", true),
            ("app.jwtSecret", "x", true),
            ("app.tokenOfShop", "x", true),
            ("app.settings.api_keys", "x", true),
            ("app.source", "host=a password = x", true),
            ("app.source", "postgres://app:x@db/app", true),
            ("app.source", "postgres://app@db:5432/app", false),
            ("Archive_Command", "push --key x %p", true),
            ("password_encryption", "md5", false),
            ("passwordcheck.min_length", "12", false),
            ("app.keyboard", "de", false),
        ] {
            assert_eq!(is_secret(name, value), expected, "{name} = {value}");
        }
    }
}
