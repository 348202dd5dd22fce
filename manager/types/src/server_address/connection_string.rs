//! Splits libpq's two forms of a connection string into parameters. See "Connection Strings" in the Postgres manual.

use std::collections::BTreeMap;

type Parameters = BTreeMap<String, String>;

const EXPECTED: &str = "expected a URI such as postgresql://user:password@host:5432/database, or key=value pairs";
const ENCODE: &str = "the URI cannot be read; in a password, write % as %25, / as %2F, ? as %3F and a space as %20";

pub fn parameters(text: &str) -> Result<Parameters, &'static str> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')).collect();
    match lines.first().and_then(|line| uri_in(line)) {
        Some(_) if lines.len() > 1 => Err("expected one URI; list its hosts with commas, as in @db1:5432,db2:5432"),
        Some(rest) => of_uri(rest).ok_or(ENCODE),
        None => of_pairs(lines.join("\n").trim()).filter(|found| !found.is_empty()).ok_or(EXPECTED),
    }
}

/// A URI without its scheme. It may stand in quotes, and after a variable's name as in an environment file.
fn uri_in(line: &str) -> Option<&str> {
    let is_variable = |name: &str| name.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_');
    let value = line.split_once('=').filter(|(name, _)| is_variable(name)).map_or(line, |(_, value)| value).trim();
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    ["postgresql://", "postgres://"].into_iter().find_map(|scheme| unquoted.unwrap_or(value).strip_prefix(scheme))
}

fn of_uri(text: &str) -> Option<Parameters> {
    let (rest, query) = text.split_once('?').unwrap_or((text, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    if database.contains('@') || text.contains(char::is_whitespace) {
        return None;
    }
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (hosts, ports): (Vec<&str>, Vec<&str>) = hosts.split(',').map(host_and_port).collect::<Option<_>>()?;
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
    let query = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('='));
    parts.map(Some).into_iter().chain(query).map(|pair| Some((decode(pair?.0)?, decode(pair?.1)?))).collect()
}

fn host_and_port(text: &str) -> Option<(&str, &str)> {
    let Some(bracketed) = text.strip_prefix('[') else { return Some(text.split_once(':').unwrap_or((text, ""))) };
    let (host, rest) = bracketed.split_once(']')?;
    Some((host, if rest.is_empty() { rest } else { rest.strip_prefix(':')? }))
}

fn decode(text: &str) -> Option<String> {
    let (mut bytes, mut decoded) = (text.bytes(), Vec::new());
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(if byte == b'%' { u8::try_from(digit()? * 16 + digit()?).ok()? } else { byte });
    }
    String::from_utf8(decoded).ok()
}

fn of_pairs(mut text: &str) -> Option<Parameters> {
    let mut found = Parameters::new();
    while !text.is_empty() {
        let (key, rest) = text.split_once('=')?;
        let key =
            Some(key.trim()).filter(|key| key.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_'))?;
        let (value, rest) = split_value(rest.trim_start())?;
        found.insert(key.to_string(), value);
        text = rest.trim_start();
    }
    Some(found)
}

/// Returns the value at the start of `text`, and the text after it.
fn split_value(text: &str) -> Option<(String, &str)> {
    let is_quoted = text.starts_with('\'');
    let (mut letters, mut value) = (text.strip_prefix('\'').unwrap_or(text).chars(), String::new());
    loop {
        match letters.next() {
            None => return (!is_quoted).then_some((value, "")),
            Some('\\') => value.push(letters.next()?),
            Some('\'') if is_quoted => return Some((value, letters.as_str())),
            Some(letter) if letter.is_whitespace() && !is_quoted => return Some((value, letters.as_str())),
            Some(letter) => value.push(letter),
        }
    }
}
