//! Only one module of the product compares a major version of Postgres with a number.

use pgstead_tidy::{assert_none, code_lines, files_ending, read};

const MODULE: &str = "manager/types/src/majors.rs";

fn compares_a_major(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let is_version = |word: &str| {
        let digits = word.split(|letter: char| !letter.is_ascii_digit()).next().unwrap_or_default();
        digits.parse().is_ok_and(|number: u16| (10..30).contains(&number))
    };
    words.windows(3).any(|three| {
        let is_major = three[0].to_lowercase().contains("major") && !three[0].ends_with(".len()");
        (is_major && ["<", "<=", ">", ">=", "==", "!="].contains(&three[1]) && is_version(three[2]))
            || (three[0] == "match" && three[1].ends_with("major") && three[2] == "{" && !line.contains("=>"))
    })
}

#[test]
fn what_depends_on_the_version_of_postgres_stands_in_one_module() {
    let mut faults = Vec::new();
    for path in files_ending(".rs") {
        let file = path.to_string_lossy();
        if file == MODULE || file.starts_with("tests/") || file.contains("/tests/") || file.ends_with("tests.rs") {
            continue;
        }
        let text = read(&path).unwrap_or_default();
        let lines = code_lines(text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default());
        faults.extend(lines.filter(|(_, line)| compares_a_major(line)).map(|(number, _)| format!("{file}:{number}")));
    }
    assert_none(&format!("name the difference between the versions in {MODULE}"), &faults);
}

#[test]
fn a_comparison_with_a_number_is_found_and_one_with_another_version_is_not() {
    for line in ["if config.major >= 17 {", "more.extend((major < 14).then(text));", "let lost = match self.major {"] {
        assert!(compares_a_major(line), "{line}");
    }
    for line in ["if major == cluster.postgres_major {", "if count > 15 {", "match majors::SLOT_SYNC.is_in(major) {"] {
        assert!(!compares_a_major(line), "{line}");
    }
}
