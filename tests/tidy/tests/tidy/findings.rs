//! How the product uses the codes of findings and the kinds of events. `manager/types/src/codes` holds their lists to the references.

use pgstead_tidy::{assert_none, code_lines, files_ending, read};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const REFERENCE: &str = "docs/reference/findings.md";

/// Codes that reach `Finding::error` through a function: the file, and what stands before them there.
const HANDED_ON: [(&str, &str); 3] = [
    ("manager/core/src/situations/forced_failover.rs", "refuse("),
    ("manager/core/src/situations/switchover_check.rs", "block("),
    ("manager/types/src/report/member_trouble.rs", "=>"),
];

/// The only file that looks into a message of pgstead: one of an older build, which had no field for the fact.
const OLDER_MESSAGES: &str = "manager/types/src/older_messages.rs";

/// The names under which code holds a message of pgstead, each with its folder. Elsewhere they also hold the words of other programs.
const MESSAGES: [(&str, &str); 4] =
    [("", ".message"), ("manager/", "why"), ("manager/cli/", "message"), ("manager/console/", "message")];

/// Each file of the product, with its code outside comments and tests.
fn product() -> Vec<(String, String)> {
    let is_product = |file: &String| {
        let of_product = ["manager/", "replication/", "volumes/", "drills/"].iter().any(|top| file.starts_with(top));
        of_product && !file.contains("/tests/") && !file.ends_with("tests.rs") && !file.ends_with("testing.rs")
    };
    let code = |file: String| {
        let text = read(Path::new(&file)).unwrap_or_default();
        let lines = code_lines(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default());
        let code = Vec::from_iter(lines.map(|(_, line)| line.trim())).concat();
        (file, code)
    };
    files_ending(".rs").iter().map(|path| path.to_string_lossy().into_owned()).filter(is_product).map(code).collect()
}

/// The variants of `FindingCode` that follow `before`, in lower case.
fn codes_after<'a>(code: &'a str, before: &'a str) -> impl Iterator<Item = String> + 'a {
    let variants = code.split(before).skip(1).filter_map(|rest| rest.trim_start().strip_prefix("FindingCode::"));
    variants.map(|rest| rest.chars().take_while(char::is_ascii_alphanumeric).collect::<String>().to_lowercase())
}

#[test]
fn every_finding_is_shown_with_the_severities_of_its_reference() {
    let mut shown: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (file, code) in product() {
        let calls = ["error", "warning", "info"].map(|severity| (format!("Finding::{severity}("), severity));
        let handed_on = HANDED_ON.iter().filter(|(of, _)| *of == file).map(|(_, before)| (before.to_string(), "error"));
        for (before, severity) in calls.into_iter().chain(handed_on) {
            for variant in codes_after(&code, &before) {
                shown.entry(variant).or_default().insert(severity);
            }
        }
    }
    let reference = read(Path::new(REFERENCE)).unwrap_or_default();
    let mut faults = Vec::new();
    for (code, rest) in reference.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | ")) {
        let named: BTreeSet<&str> = rest.split(" | ").next().unwrap_or_default().split(", ").collect();
        let found = shown.remove(&code.replace('_', "")).unwrap_or_default();
        if named != found {
            faults.push(format!("{REFERENCE} calls {code} {named:?}; the calls that name it make {found:?}"));
        }
    }
    faults.extend(shown.keys().map(|variant| format!("{REFERENCE} has no row for the variant {variant}")));
    assert_none("findings and their reference", &faults);
}

/// The places where the code looks into a message. Give the fact a field or a type instead.
fn searches(file: &str, code: &str) -> Vec<String> {
    let methods = ["contains", "starts_with", "ends_with", "strip_", "split", "rsplit", "find", "rfind", "replace"];
    let names = MESSAGES.iter().filter(|(folder, _)| file.starts_with(folder) && file != OLDER_MESSAGES);
    let calls = names.flat_map(|(_, name)| methods.map(|method| format!("{name}.{method}")));
    calls.filter(|call| code.contains(call.as_str())).collect()
}

#[test]
fn a_search_in_a_message_is_found_under_each_of_its_names() {
    for (file, code) in [
        ("manager/api/src/a.rs", "failure.message.replace(old, new)"),
        ("manager/daemon/src/a.rs", "why.starts_with(PREFIX)"),
        ("manager/console/src/a.rs", "message.rsplit_once(':')"),
    ] {
        assert_eq!((searches(file, code).len(), searches(OLDER_MESSAGES, code).len()), (1, 0), "{code}");
    }
}

#[test]
fn the_product_names_codes_and_kinds_by_their_variants_and_takes_no_message_apart() {
    let mut literals = vec!["FindingCode::from(\"".to_string(), "EventKind::from(\"".to_string()];
    literals.extend(["error", "warning", "info"].map(|severity| format!("Finding::{severity}(\"")));
    for field in ["finding.code", "found.code", "event.kind"] {
        literals.extend([" == \"", " != \"", ".as_str() {", ".as_str(), \""].map(|rest| format!("{field}{rest}")));
    }
    let mut faults = Vec::new();
    for (file, code) in product() {
        let found = literals.iter().filter(|text| code.contains(text.as_str())).cloned().chain(searches(&file, &code));
        faults.extend(found.map(|text| format!("{file}: {text}")));
    }
    assert_none("codes, kinds and messages as text", &faults);
}
