//! What the scanner finds in the SQL of clients and routines, however the text is cut.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn found(sql: &str) -> Findings {
    scan(sql.as_bytes(), Dialect::default(), &mut |_| {})
}

fn names(findings: &Findings) -> Vec<String> {
    findings.names.iter().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect()
}

fn in_routine(body: &str) -> Findings {
    scan_routine(body.as_bytes(), &mut |_| {})
}

const HARMLESS: &[&str] = &[
    "SELECT abalance FROM pgbench_accounts WHERE aid = 7",
    "update t set a.b = 1, load = 'x', temp = hold where lastval > 2",
    "insert into t values ('; load ''x''; setseed(1)', $a$ ; $$ listen c $a$, E'\\'; listen c') on conflict do nothing",
    "select 1 -- ; listen c\n /* ; /* nested */ ; listen c */",
    "select E'a'\n'\\'; listen c'",
    "select \"a;listen\", a$$b, u&x, 1-2/3 from t",
    "begin; set local work_mem = '1MB'; set transaction read only; set constraints all deferred; commit",
    "select set_config('work_mem', '1MB', true), pg_advisory_xact_lock(1), current_setting('app.x')",
    "show synchronous_commit; set local synchronous_commit to on; select * from pg_settings",
    "revoke execute on function set_config(text, text, boolean) from public",
    "insert into notes values ('Set the table first')",
];

const NAMING: &[&str] = &[
    "SET app.tenant = 1",
    "select 1;/* c */set/**/session\n\"App\" . -- c\n\"Tenant\" to 'x'",
    "SET \"app.tenant\" FROM CURRENT",
    "select pg_catalog.\"set_config\" ( 'APP.tenant' , f(1, array[2, 3]), false)",
    "select set_config(cast(E'app.tenant' as text), 'a', 'f')",
    "select set_config(($x$app.tenant$x$)::pg_catalog.text, $1, x)",
    "select set_config('work_mem', set_config('app.tenant', '1MB', false), false)",
    "do $$ begin if true then set app.tenant = 1; end if; end $$",
    "do 'begin execute ''set app.tenant = '' || 1; end'",
    "do E'begin\\nperform set_config(\\'app.tenant\\', \\'1\\', false); end' language plpgsql",
    "do $a$ begin execute format($b$SET app.tenant TO %L$b$, 1); end $a$",
    "create function f() returns void as $$ set app.tenant = 1 $$ language sql",
    "select run('SET app.tenant = 1')",
    "do $$ begin execute 'set search_path = a; ' || 'set app.tenant = ' || 1; end $$",
];

const COMPUTED: &[&str] = &[
    "select set_config('app.' || k, '1', false) from t",
    "select set_config('app.'\n'tenant', '1', false)",
    "select set_config(lower('APP.X'), '1', false)",
    "select set_config('app.tenant'::char(5), '1', false)",
    "select set_config(k, '1', true and false) from t",
    "select set_config(E'app.\\x61', '1', false)",
    "select set_config(U&'app.!0061' uescape '!', '1', false)",
    "select U&\"set_confi\\0067\"('app.x', '1', false)",
    "prepare p as select set_config($1, '1', false)",
    "do $$ begin execute 'set app.' || k || ' = 1'; end $$",
    "do $$ begin execute 'SET app.x_' || k || ' = 1'; end $$",
    "do $$ begin execute 'SET app' || k || ' = 1'; end $$",
    "do $$ begin execute concat('update t set a = 1; ', 'set ', k, ' = 1'); end $$",
    "do $$ begin execute format('SET SESSION %I = 1', k); end $$",
    "do $$ begin execute 'select set_config(''app.x' || k || ''', ''1'', false)'; end $$",
    "do E'begin \\x73et app.x = 1; end'",
    "do language plpython3u $$ pass $$",
];

#[test]
fn plain_statements_have_no_effect() {
    for sql in HARMLESS {
        assert_eq!(
            found(sql).effects.without(Effects::STYLED_LITERAL | Effects::NEEDS_LEADER | Effects::SETS_LOCALLY),
            Effects::NONE,
            "{sql}"
        );
    }
}

#[test]
fn the_names_of_custom_settings_are_found() {
    for sql in NAMING {
        let found = found(sql);
        assert_eq!(names(&found), ["app.tenant"], "{sql}");
        assert_eq!(
            found.effects.only(Effects::LASTING | Effects::CHANGES).without(Effects::DYNAMIC),
            Effects::CHANGES,
            "{sql}"
        );
    }
    assert_eq!(
        names(&found("set local.a = 1; set session session.b = 2; set local app.c = 3")),
        ["local.a", "session.b", "app.c"]
    );
}

#[test]
fn a_computed_name_counts_unless_it_is_local() {
    for sql in COMPUTED {
        assert!(found(sql).effects.has(Effects::COMPUTED), "{sql}");
    }
    for sql in
        ["select set_config(k, v, true) from t", "do $$ begin execute format('set local %I = 1', k); end $$", "set x;"]
    {
        assert!(!found(sql).effects.has(Effects::COMPUTED), "{sql}");
    }
    let created = found("create or replace function f(k text) returns text as $$ select set_config(k, '', false) $$");
    assert_eq!(created.effects.only(Effects::COMPUTED | Effects::COMPUTED_IN_ROUTINE), Effects::COMPUTED_IN_ROUTINE);
}

#[test]
fn each_kind_of_state_has_its_effect() {
    for (sql, effect) in [
        ("select SetSeed (0.5)", Effects::SEED),
        ("set local seed = 0.5", Effects::SEED),
        ("LOAD 'auto_explain'", Effects::LOAD),
        ("set dynamic_library_path = ''", Effects::LOAD),
        ("select dblink_connect('a', 'b')", Effects::DBLINK),
        ("select pg_replication_origin_session_setup('a')", Effects::UNSEEN),
        ("select lastval()", Effects::SEQUENCE),
        ("select pg_try_advisory_lock(1)", Effects::PINS),
        ("create global temporary table t ()", Effects::PINS),
        ("select 1 into temp t", Effects::PINS),
        ("create type pg_temp.t as ()", Effects::PINS),
        ("declare c cursor with hold for select 1", Effects::PINS),
        ("listen c", Effects::PINS),
        ("select pg_try_advisory_xact_lock(1)", Effects::NEEDS_LEADER),
        ("create unlogged table t as select 1", Effects::UNLOGGED),
        ("set local search_path = a", Effects::LOCAL_CONTEXT),
        ("set local synchronous_commit = off", Effects::WEAK_COMMIT),
        ("select set_config('synchronous_commit', $1, true)", Effects::WEAK_COMMIT),
        ("update pg_catalog.pg_settings set setting = 'off'", Effects::WEAK_COMMIT),
        ("set local role admin", Effects::CONTEXT),
        ("set session authorization admin", Effects::CONTEXT),
        ("set time zone 'UTC'", Effects::CHANGES),
        ("set session characteristics as transaction read only", Effects::CHANGES),
        ("discard all", Effects::CHANGES),
        ("drop table t", Effects::CHANGES),
        ("create table t ()", Effects::DDL),
        ("alter table t set unlogged", Effects::UNLOGGED),
        ("explain analyze create temp table t as select 1", Effects::PINS),
        ("do $$ begin execute s; end $$", Effects::DYNAMIC),
        ("select set_config(k, v, true) from t", Effects::SETS_LOCALLY),
        ("select '1/2/2020'::date", Effects::STYLED_LITERAL),
    ] {
        assert!(found(sql).effects.has(effect), "{sql}");
    }
}

#[test]
fn a_temporary_table_is_no_change_of_the_schema() {
    assert!(!found("create temp table t (id serial); drop table t").effects.has(Effects::DDL));
}

#[test]
fn ordinary_dynamic_sql_computes_no_name() {
    for body in [
        "begin execute 'update t ' || 'set ' || c || ' = 1'; execute format('UPDATE %I SET %I = 1', a, b); end",
        "begin raise notice 'Set % to %', a, b; if op = 'SET' then return 'Set the value first'; end if; end",
        "begin execute 'SET ROLE ' || r; execute format('set search_path to %I', s); x := E'\\001'; end",
        "select case c when 'n' then 'SET NULL' when 'd' then 'SET DEFAULT' else 'CASCADE' end, 'Set password'",
        "begin execute concat('update ', t, ' set ', c, ' = 1'); end",
        "begin execute format('UPDATE %I '\n 'SET %I = 1', t, c); end",
    ] {
        assert!(!in_routine(body).effects.has(Effects::COMPUTED), "{body}");
    }
}

#[test]
fn a_backslash_ends_no_string_where_postgres_reads_on() {
    let listens = |sql: &[u8], dialect| scan(sql, dialect, &mut |_| {}).effects.has(Effects::PINS);
    assert!(listens(b"select '\\'; listen c", Dialect::default()));
    assert!(!listens(b"select '\\'; listen c'", Dialect { has_backslash_escapes: true, ..Dialect::default() }));
    // The second byte of this character is that of a backslash.
    let shift_jis = Dialect { encoding: Encoding::ShiftJis, ..Dialect::default() };
    assert!(listens(b"select E'\x95\x5c'; listen c", shift_jis));
    assert!(!listens(b"select E'\xb1\\'; listen c'", shift_jis));
}

fn scan_in_pieces(sql: &[u8], step: usize, dialect: Dialect) -> (Findings, Vec<WordHash>) {
    let (mut scanner, mut words) = (Scanner::new(dialect), Vec::new());
    sql.chunks(step).for_each(|piece| scanner.feed(piece, &mut |word| words.push(word)));
    (scanner.finish(&mut |word| words.push(word)), words)
}

#[test]
fn a_statement_may_be_cut_anywhere() {
    for sql in [HARMLESS, NAMING, COMPUTED].concat() {
        for step in 1..8 {
            assert_eq!(scan_in_pieces(sql.as_bytes(), step, Dialect::default()).0, found(sql), "{sql}");
        }
    }
}

const PARTS: &[&str] = &[
    "'",
    "''",
    "\"",
    "\\",
    "$",
    "$$",
    "$a$",
    "$1",
    "e",
    "u&",
    "--",
    "/*",
    "*/",
    "\n",
    " ",
    ";",
    "(",
    ")",
    ",",
    ".",
    "::",
    "=",
    "||",
    "set ",
    "local ",
    "app",
    "do ",
    "set_config(",
    "true",
    "é",
    "99999",
    "create function ",
    "execute ",
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(8), cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn cuts_change_nothing_in_arbitrary_text(
        parts in prop::collection::vec((prop::sample::select(PARTS), prop::sample::select(vec![1, 1, 1, 1, 1, 1, 1, 70])), 0..30),
        step in 1usize..9,
        has_backslash_escapes in any::<bool>(),
        encoding in prop::sample::select(vec![Encoding::Utf8, Encoding::ShiftJis]),
    ) {
        let sql: Vec<u8> = parts.iter().flat_map(|(part, times)| part.repeat(*times).into_bytes()).collect();
        let dialect = Dialect { has_backslash_escapes, encoding, ..Dialect::default() };
        prop_assert_eq!(scan_in_pieces(&sql, step, dialect), scan_in_pieces(&sql, usize::MAX, dialect));
    }

    #[test]
    fn no_quoted_text_hides_the_next_statement(parts in prop::collection::vec(prop::sample::select(PARTS), 0..20)) {
        let text = parts.concat();
        for quoted in [
            format!("'x{}'", text.replace('\'', "''")),
            format!("E'x{}'", text.replace('\\', "\\\\").replace('\'', "\\'")),
            format!("\"x{}\"", text.replace('"', "\"\"")),
            format!("$tag$x{text}$tag$"),
        ] {
            let found = found(&format!("select {quoted}; set a.b = 1"));
            prop_assert_eq!(names(&found), ["a.b"]);
            prop_assert_eq!(found.effects.without(Effects::STYLED_LITERAL), Effects::CHANGES | Effects::SETS);
        }
    }
}
