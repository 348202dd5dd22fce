//! A cluster's spec in TOML or JSON, from a file or standard input, as editors and shells of any system write it.

use crate::exit::Failure;
use pgstead_api::SpecChange;
use pgstead_types::json;
use pgstead_types::spec::keys::{MayChange, names_of_keys};
use pgstead_types::spec::{ClusterSpec, members_of};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::fs::File;
use std::io::{BufRead, Read};
use std::path::Path;

/// The API takes no larger one.
const BYTES_MAX: u64 = 256 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Toml,
    Json,
}

/// `-` is standard input. The cluster gets this name, which the spec may leave out.
pub fn read(path: &Path, input: &mut dyn BufRead, name: &str) -> Result<ClusterSpec, Failure> {
    let fields = fields(path, input, name)?;
    let has_members = fields.get("members").is_some();
    let mut spec: ClusterSpec = read_keys(&fields).map_err(|why| unusable(path, &why))?;
    spec.members = members_of(&spec.members_in).filter(|_| !has_members).unwrap_or(spec.members);
    Ok(spec)
}

/// Reads a spec file as a change of an existing cluster. Omitted fields stay unchanged, but a table of settings replaces all settings.
pub fn read_change(path: &Path, input: &mut dyn BufRead, held: &ClusterSpec) -> Result<SpecChange, Failure> {
    let mut value = fields(path, input, &held.name)?;
    let said = value.as_object_mut().ok_or_else(|| unusable(path, "it is not an object; expected fields"))?;
    said.remove("name");
    // pgstead chose this value when it created the cluster, and a saved spec includes it.
    said.remove("memory_default");
    let present = serde_json::to_value(held).map_err(|error| unusable(path, &error.to_string()))?;
    for fixed in names_of_keys(MayChange::Never) {
        let is_kept = |said: &Value| present.get(fixed).map_or(*said == "failover", |held| held == said);
        if said.remove(fixed).is_some_and(|said| !is_kept(&said)) {
            let advice = pgstead_api::how_to_change(fixed, &held.name);
            let why = format!("{fixed} of a cluster cannot be changed by its spec; remove this field{advice}");
            return Err(unusable(path, &why));
        }
    }
    if let Some(settings) = said.get_mut("settings").and_then(Value::as_object_mut) {
        for name in held.settings.keys() {
            if !settings.keys().any(|said| said.eq_ignore_ascii_case(name)) {
                settings.insert(name.clone(), Value::Null);
            }
        }
    }
    read_keys(&value).map_err(|why| unusable(path, &why))
}

/// Decodes the keys of a file. An error begins with the key, because serde's message about a value does not name it.
pub(crate) fn read_keys<T: DeserializeOwned>(keys: &Value) -> Result<T, String> {
    // The API decodes its bodies in the same way, so both share the machine code.
    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(&json::bytes_of(keys)))
        .map_err(|error| json::for_people(json::without_position(&error.to_string())))
}

fn unusable(path: &Path, why: &str) -> Failure {
    let whose = if path == Path::new("-") { "on standard input".to_string() } else { path.display().to_string() };
    Failure::usage(format!("the spec {whose} cannot be used: {why}"))
}

/// Reads a file in TOML or JSON. `-` is standard input.
pub fn read_value(path: &Path, input: &mut dyn BufRead, bytes_max: u64) -> Result<Value, String> {
    let piped = path == Path::new("-");
    let mut bytes = Vec::new();
    let mut limited: Box<dyn Read + '_> = match piped {
        true => Box::new(input.take(bytes_max + 1)),
        false => Box::new(File::open(path).map_err(|error| error.to_string())?.take(bytes_max + 1)),
    };
    limited.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > bytes_max {
        return Err(format!("it is larger than {bytes_max} bytes"));
    }
    let text = decode(&bytes).ok_or("it is neither UTF-8 nor UTF-16; save it as one of them")?;
    if piped && text.trim().is_empty() {
        return Err("it is empty; did the program before the pipe fail?".to_string());
    }
    match form(path, &text)? {
        Form::Json => serde_json::from_str(&text).map_err(|error| error.to_string()),
        Form::Toml => toml::from_str(&text).map_err(|error| without_secrets(&error.to_string())),
    }
}

/// The parser's message repeats the faulty line, and pipelines log it.
fn without_secrets(message: &str) -> String {
    let has_secret = |line: &str| line.split([' ', '"', '\'', '=']).any(|word| pgstead_api::is_secret(word, line));
    Vec::from_iter(message.lines().filter(|line| !has_secret(line))).join("\n")
}

/// The fields of a spec, as the API takes them.
fn fields(path: &Path, input: &mut dyn BufRead, name: &str) -> Result<Value, Failure> {
    let bad = |why: String| unusable(path, &why);
    let mut value = read_value(path, input, BYTES_MAX).map_err(bad)?;
    let fields = value.as_object_mut().ok_or_else(|| bad("it is not an object; expected fields".to_string()))?;
    match fields.get("name") {
        None => {
            fields.insert("name".to_string(), name.into());
        }
        Some(said) if said.as_str() == Some(name) => {}
        Some(said) => {
            return Err(bad(format!("it names {said}, but the command names {name}; expected the same name or none")));
        }
    }
    flatten_settings(fields).map_err(bad)?;
    Ok(value)
}

/// Brings the `settings` among a spec's fields into the form that the API takes.
pub fn flatten_settings(fields: &mut Map<String, Value>) -> Result<(), String> {
    if let Some(Value::Object(settings)) = fields.get_mut("settings") {
        let mut flat = Map::new();
        flatten("", std::mem::take(settings), &mut flat)?;
        *settings = flat;
    }
    let rules = fields.get_mut("hosts").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut);
    for rule in rules.filter_map(Value::as_object_mut) {
        flatten_settings(rule)?;
    }
    Ok(())
}

/// Detects the file's format from its extension, or else from its first character.
fn form(path: &Path, text: &str) -> Result<Form, String> {
    let ending = path.extension().map(|ending| ending.to_string_lossy().to_ascii_lowercase());
    match ending.as_deref() {
        Some("json") => Ok(Form::Json),
        Some("toml") => Ok(Form::Toml),
        None if text.trim_start().starts_with('{') => Ok(Form::Json),
        None => Ok(Form::Toml),
        Some(_) => Err("its name ends neither in .toml nor in .json; expected one of the two".to_string()),
    }
}

/// UTF-8, or UTF-16 as Windows' shells and editors write it; with a byte-order mark or without, and lines that end as they do there.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let wide = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xEF, 0xBB, 0xBF, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        [0xFF, 0xFE, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => wide(rest, u16::from_be_bytes),
        // No spec begins with a NUL, or has one after its first letter.
        [_, 0, ..] => wide(bytes, u16::from_le_bytes),
        [0, _, ..] => wide(bytes, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    }?;
    Some(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Postgres takes settings as text under one name. People write `max_connections = 200`, `cron.database_name = "app"`, which TOML reads as a
/// table of its own, and lists.
fn flatten(within: &str, settings: Map<String, Value>, flat: &mut Map<String, Value>) -> Result<(), String> {
    for (key, value) in settings {
        let name = if within.is_empty() { key } else { format!("{within}.{key}") };
        let text = match value {
            Value::Object(inner) => {
                flatten(&name, inner, flat)?;
                continue;
            }
            Value::Array(items) => {
                let items: Option<Vec<String>> =
                    items.iter().map(|item| plain(item).map(|text| list_item(&name, text))).collect();
                items.map(|items| items.join(", "))
            }
            other => plain(&other),
        };
        let wanted = "expected text, a number, true or false, or a list of these";
        let text = text.ok_or_else(|| format!("settings.{name} has a value that Postgres cannot accept; {wanted}"))?;
        if flat.insert(name.clone(), text.into()).is_some() {
            return Err(format!("settings.{name} is there twice"));
        }
    }
    Ok(())
}

fn plain(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(true) => Some("on".to_string()),
        Value::Bool(false) => Some("off".to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Lists of SQL names, which Postgres folds to lower case unless they are quoted.
const LISTS_OF_NAMES: [&str; 2] = ["search_path", "temp_tablespaces"];

/// Postgres parts a list by commas and blanks, except between double quotes.
fn list_item(setting: &str, text: String) -> String {
    let folded = LISTS_OF_NAMES.iter().any(|list| list.eq_ignore_ascii_case(setting)) && text != text.to_lowercase();
    let quoted = text.len() > 1 && text.starts_with('"') && text.ends_with('"');
    let parted = text.is_empty() || text.contains(|letter: char| letter == ',' || letter.is_whitespace());
    if (parted || folded) && !quoted { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn read_file(suffix: &str, bytes: &[u8]) -> Result<ClusterSpec, String> {
        let mut file = tempfile::Builder::new().suffix(suffix).tempfile().unwrap();
        file.write_all(bytes).unwrap();
        read(file.path(), &mut std::io::empty(), "app").map_err(|failure| failure.message)
    }

    #[test]
    fn a_toml_file_takes_its_name_from_the_command_and_numbers_as_settings() {
        let text = b"members = 5\nsync_replicas = 2\n[settings]\nmax_connections = 200\njit = false\n";
        let spec = read_file(".toml", text).unwrap();
        assert_eq!((spec.name.as_str(), spec.members, spec.sync_replicas), ("app", 5, Some(2)));
        assert_eq!((spec.settings["max_connections"].as_str(), spec.settings["jit"].as_str()), ("200", "off"));
    }

    #[test]
    fn a_json_file_that_names_another_cluster_or_an_unknown_key_is_refused() {
        assert!(read_file(".json", br#"{"name":"b"}"#).unwrap_err().contains("the same name or none"));
        assert!(read_file(".json", br#"{"replicas":3}"#).unwrap_err().contains("unknown field `replicas`"));
        assert!(read_file(".yaml", b"name: app").unwrap_err().contains(".toml"));
    }

    #[test]
    fn a_table_of_settings_replaces_those_that_there_are() {
        let mut held = ClusterSpec::named("app");
        held.settings = [("jit", "off"), ("work_mem", "8MB")].map(|(name, value)| (name.into(), value.into())).into();
        let change = |text: &str| read_change(Path::new("-"), &mut text.as_bytes(), &held).map_err(|why| why.message);
        let changed = change("owner = \"app\"\n[settings]\nJIT = true\n").unwrap();
        assert_eq!(changed.members, None);
        assert_eq!(changed.apply_to(held.clone()).settings, [("JIT".to_string(), "on".to_string())].into());
        assert!(change("members = 5").unwrap().settings.is_empty());
        assert!(change("owner = \"other\"").unwrap_err().contains("owner of a cluster cannot be changed"));
        assert!(change("postgres = 17").unwrap_err().contains("pgstead cluster upgrade app"));
    }

    #[test]
    fn a_spec_is_read_as_any_system_writes_it() {
        let wide = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let (toml, json) = (
            "members = 5\r\n[settings]\r\nwork_mem = \"8MB\"\r\n",
            "{\r\n\"members\": 5, \"settings\": {\"work_mem\": \"8MB\"}}",
        );
        for (suffix, text) in [(".toml", toml), (".TOML", toml), (".Json", json), ("", toml), ("", json)] {
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.as_bytes().to_vec(),
                marked.as_bytes().to_vec(),
                text.replace("\r\n", "\r").into_bytes(),
                wide(&marked, u16::to_le_bytes),
                wide(&marked, u16::to_be_bytes),
                wide(text, u16::to_le_bytes),
            ] {
                let spec = read_file(suffix, &bytes).unwrap_or_else(|why| panic!("{suffix} {bytes:?}: {why}"));
                assert_eq!((spec.members, spec.settings["work_mem"].as_str()), (5, "8MB"));
            }
        }
        assert!(read_file(".toml", b"members = 5 # gr\xf6\xdfer").unwrap_err().contains("neither UTF-8 nor UTF-16"));
    }

    #[test]
    fn settings_have_dotted_names_and_lists() {
        let text = r#"
            [settings]
            cron.database_name = "app"
            shared_preload_libraries = ["pg_cron", "auto_explain"]
            search_path = ['"$user"', "my schema", "public"]
            [settings.auto_explain]
            log_min_duration = 250
        "#;
        let spec = read_file(".toml", text.as_bytes()).unwrap();
        let settings: Vec<(&str, &str)> =
            spec.settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let expected = [
            ("auto_explain.log_min_duration", "250"),
            ("cron.database_name", "app"),
            ("search_path", r#""$user", "my schema", public"#),
            ("shared_preload_libraries", "pg_cron, auto_explain"),
        ];
        assert_eq!(settings, expected);
        let twice = r#"{"settings":{"cron.database_name":"a","cron":{"database_name":"b"}}}"#;
        assert!(
            read_file(".json", twice.as_bytes()).unwrap_err().contains("settings.cron.database_name is there twice")
        );
    }

    #[test]
    fn whatever_is_wrong_is_told_with_its_key() {
        for (text, key, form) in [
            ("volume_size = 200", "volume_size: ", "such as \"200GB\""),
            ("volume_size = \"200 apples\"", "volume_size: ", "such as 200GB"),
            ("replace_after = 10", "replace_after: ", "such as \"10m\""),
            ("members = \"five\"", "members: the value is the text \"five\"", "expected a whole number without quotes"),
            ("[io_limits]\nread_rate = 5", "io_limits.read_rate: ", "such as \"200MB\""),
            ("[settings]\nwork_mem = []\nx = [[1]]", "settings.x ", "expected text"),
        ] {
            let refused = read_file(".toml", text.as_bytes()).unwrap_err();
            assert!(refused.contains(key) && refused.contains(form), "{refused}");
        }
    }

    #[test]
    fn names_in_a_list_keep_their_case() {
        let mut fields = Map::new();
        let lists = serde_json::json!({"search_path": ["$user", "Shop", "public"], "datestyle": ["ISO", "DMY"]});
        fields.insert("settings".to_string(), lists);
        flatten_settings(&mut fields).unwrap();
        assert_eq!(fields["settings"]["search_path"], "$user, \"Shop\", public");
        assert_eq!(fields["settings"]["datestyle"], "ISO, DMY");
    }
}
