//! Only one module of the product builds a path to a Postgres program or starts one.

use pgstead_tidy::{assert_none, code_lines, files_ending, read};

const MODULE: &str = "replication/src/postgres_programs.rs";
/// `pgstead psql` opens the operator's own client from the `PATH`, on a machine that may have no node.
const OPERATORS_CLIENT: (&str, &str) = ("manager/cli/src/commands/psql.rs", "psql");

const PROGRAMS: &[&str] = &[
    "initdb",
    "pg_amcheck",
    "pg_archivecleanup",
    "pg_basebackup",
    "pg_checksums",
    "pg_combinebackup",
    "pg_config",
    "pg_controldata",
    "pg_ctl",
    "pg_dump",
    "pg_dumpall",
    "pg_isready",
    "pg_receivewal",
    "pg_recvlogical",
    "pg_resetwal",
    "pg_restore",
    "pg_rewind",
    "pg_upgrade",
    "pg_verifybackup",
    "pg_waldump",
    "pgbench",
    "postgres",
    "psql",
];
/// Calls that make a path or a process of their argument.
const CALLS: &[&str] = &[".join(", ".with_file_name(", "Path::new(", "PathBuf::from(", "Command::new(", "Run::new("];
/// These build a path to a program whose name is in a variable.
const INDIRECT: &[&str] = &["bin_dir.join(", "bin.join("];

fn offences(text: &str) -> Vec<(usize, &'static str)> {
    let product = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let offence = |line: &str| {
        let builds_path = |program: &&str| {
            line.contains(&format!("/{program}\"")) && line.contains("bin")
                || CALLS.iter().any(|call| line.contains(&format!("{call}\"{program}\")")))
        };
        let starts_file = line.contains(".file_of(") && (line.contains("Command::new(") || line.contains("Run::new("));
        let named =
            PROGRAMS.iter().copied().filter(|program| line.contains('"') && line.contains(program)).find(builds_path);
        named.or(INDIRECT.iter().copied().find(|call| line.contains(call))).or(starts_file.then_some("file_of"))
    };
    code_lines(product).filter_map(|(number, line)| Some((number, offence(line)?))).collect()
}

#[test]
fn postgres_programs_are_started_in_one_module() {
    let mut faults = Vec::new();
    for path in files_ending(".rs") {
        let file = path.to_string_lossy();
        if file == MODULE || file.starts_with("tests/") || file.contains("/tests/") || file.ends_with("tests.rs") {
            continue;
        }
        for (line, found) in offences(&read(&path).unwrap_or_default()) {
            if (&*file, found) != OPERATORS_CLIENT {
                faults.push(format!("{file}:{line} has `{found}`"));
            }
        }
    }
    assert_none(&format!("start Postgres programs through {MODULE}"), &faults);
}

#[test]
fn a_path_to_a_program_is_found_and_a_role_of_the_same_name_is_not() {
    for line in [
        r#"let program = directory.join("pg_ctl");"#,
        r#"Command::new("initdb")"#,
        r#"format!("{}/pg_waldump", bin.display())"#,
        r#"let program = "/usr/lib/postgresql/15/bin/postgres";"#,
        "config.bin_dir.join(name)",
        "Run::new(&programs.file_of(program), args)",
    ] {
        assert_eq!(offences(line).len(), 1, "{line}");
    }
    for line in [r#"options.dbname("postgres")"#, r#"run_dir.join("postgres.log")"#, r#"// bin.join("postgres")"#] {
        assert!(offences(line).is_empty(), "{line}");
    }
}
