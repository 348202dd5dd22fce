//! Builds the query for the definitions of a database's objects, and compares two definitions that different versions have printed.

use super::catalogs::COMPARED_BY_COLUMNS;

/// Selects the rows `m` of `pg_user_mappings` whose options Postgres hides from this session.
pub const IS_HIDDEN_MAPPING: &str =
    "m.umoptions IS NULL AND current_setting('is_superuser') = 'off' AND NOT CASE m.umuser
    WHEN 0 THEN (SELECT pg_has_role(srvowner, 'USAGE') FROM pg_foreign_server WHERE oid = m.srvid)
    ELSE m.usename = current_user AND has_server_privilege(m.srvid, 'USAGE') END";

pub struct Asked<'a> {
    pub major: u16,
    /// See [`ROLE_NAMES`](super::roles::ROLE_NAMES).
    pub role_names: &'a str,
    /// False on a way back, whose older side may lack the versions of extensions that the newer one has got.
    pub follows_extensions: bool,
}

/// The query for each name, definition and `xmin`.
pub fn query(asked: &Asked<'_>) -> String {
    let fits = |line: &&str| {
        let since = line.strip_suffix("..").and_then(|line| line.rsplit_once("-- ")?.1.parse::<u16>().ok());
        since.is_none_or(|since| asked.major >= since)
    };
    let sql = include_str!("definitions.sql").lines().filter(fits).collect::<Vec<_>>().join("\n");
    let plain = COMPARED_BY_COLUMNS
        .split_whitespace()
        .map(|catalog| format!("SELECT tableoid, oid, to_jsonb(o) - 'oid' FROM {catalog} o WHERE oid >= 16384"));
    // `GRANT ALL` includes MAINTAIN only from Postgres 17 on, so that privilege has a definition of its own.
    let access = |acl: &str| {
        format!(
            "ARRAY(SELECT DISTINCT concat(name, ' ', privilege_type, is_grantable) COLLATE \"C\" FROM aclexplode(nullif({acl}, '{{}}'))
               JOIN names ON id = grantee WHERE name !~ '^pgstead_' AND privilege_type <> 'MAINTAIN' ORDER BY 1)::text"
        )
    };
    let sql = expand(&sql, "%ACCESS(", access);
    expand(&sql, "%ROLE(", |role| format!("(SELECT name FROM names WHERE id = {role})"))
        .replace("%ROLE_NAMES%", asked.role_names)
        .replace("%PLAIN_ROWS%", &plain.collect::<Vec<_>>().join(" UNION ALL "))
        .replace("%IS_HIDDEN_MAPPING%", IS_HIDDEN_MAPPING)
        .replace("%FOLLOWS_EXTENSIONS%", &asked.follows_extensions.to_string())
        + "\n"
}

/// Replaces each `%NAME(argument)%`.
fn expand(sql: &str, opening: &str, with: impl Fn(&str) -> String) -> String {
    let mut parts = sql.split(opening);
    let head = parts.next().unwrap_or_default().to_string();
    parts.filter_map(|part| part.split_once(")%")).fold(head, |all, (argument, rest)| all + &with(argument) + rest)
}

/// Whether two major versions have printed one definition. A newer one quotes the names that have become keywords. From Postgres 16 on, it
/// also leaves out the table before a column's name if the query has only one table.
pub fn is_same_printed(older: &str, newer: &str) -> bool {
    let (older, newer) = (tokens(older), tokens(newer));
    let (mut older, mut newer) = (older.as_slice(), newer.as_slice());
    loop {
        (older, newer) = match (older, newer) {
            ([], []) => return true,
            ([_, ".", column, rest @ ..], [bare, more @ ..])
                if column == bare && !matches!(more.first(), Some(&("." | "("))) =>
            {
                (rest, more)
            }
            ([one, rest @ ..], [other, more @ ..]) if one == other => (rest, more),
            _ => return false,
        };
    }
}

/// Names, strings and single other characters. A name in lower case loses its quotes.
fn tokens(mut sql: &str) -> Vec<&str> {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
    let mut all = Vec::new();
    while let Some(first) = sql.chars().next() {
        let length = match first {
            '"' | '\'' => sql[1..].find(first).map_or(sql.len(), |end| end + 2),
            _ if is_plain(first) => sql.find(|letter| !is_plain(letter)).unwrap_or(sql.len()),
            _ => first.len_utf8(),
        };
        let token;
        (token, sql) = sql.split_at(length);
        let bare = token.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
        all.push(bare.filter(|name| name.chars().all(is_plain)).unwrap_or(token));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_may_differ_in_quotes_and_in_the_table_before_a_column() {
        let older = "SELECT t.json, t.t, \"T\".\"A b\" FROM public.t WHERE (t.n > 'a.b')";
        assert!(is_same_printed(older, "SELECT \"json\", t, \"A b\" FROM public.t WHERE (n > 'a.b')"));
        for (one, other) in
            [("a.x", "b.x"), ("s.f(1)", "f(1)"), ("'a.b'", "'b'"), ("'\"a\"'", "'a'"), ("x", "t.x"), ("x", "x + 1")]
        {
            assert!(!is_same_printed(one, other), "{one} {other}");
        }
    }
}
