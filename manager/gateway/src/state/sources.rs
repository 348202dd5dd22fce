//! The system catalogs that hold a database's code, the queries for one page of each, and the meaning of their rows.

use super::ask::{Row, one_line};
use super::catalog::{CatalogPart, Language, Object, ROUTINE_SOURCES, Version};

/// The system's own objects end here.
pub const LAST_SYSTEM_OID: u32 = 16383;

pub struct Source {
    catalog: &'static str,
    /// The column by which the rows are paged.
    id: &'static str,
    /// One query reads at most this many rows, which takes a few milliseconds.
    page_rows: u32,
    /// The columns of `page.sql`'s source after the id. `class` and `owner` identify a member of an extension.
    columns: &'static str,
    /// The rows that count for a page's version, and those of them that are read.
    filter: &'static str,
    matters: &'static str,
    /// Prints the tree of the row `id`.
    print: &'static str,
}

const PLAIN: Source =
    Source { catalog: "", id: "oid", page_rows: 1024, columns: "", filter: "true", matters: "true", print: "NULL" };

pub const SOURCES: [Source; 11] = [
    Source {
        catalog: "pg_proc",
        page_rows: 256,
        columns: "tableoid, oid, oid, proname, (SELECT pg_catalog.concat(provolatile, CASE WHEN lanname OPERATOR(pg_catalog.~) \
                  '^(sql|plpgsql|c|internal)$' THEN 'sql' ELSE 'other' END) FROM pg_catalog.pg_language WHERE oid OPERATOR(pg_catalog.=) prolang), \
                  prosrc, prosqlbody::pg_catalog.text",
        print: "pg_catalog.pg_get_function_sqlbody(id)",
        ..PLAIN
    },
    Source {
        catalog: "pg_rewrite",
        page_rows: 256,
        columns: "%TABLE%, ev_class, ev_class, %NAME% ev_class), \
                  CASE WHEN ev_type OPERATOR(pg_catalog.=) '1' THEN 'sql' ELSE 'write' END, '', pg_catalog.concat(ev_qual, ev_action)",
        print: "pg_catalog.pg_get_ruledef(id)",
        ..PLAIN
    },
    Source {
        catalog: "pg_trigger",
        columns: "tableoid, oid, tgrelid, %NAME% tgrelid), 'write', '', pg_catalog.concat(':funcid ', tgfoid, ' ', tgqual)",
        filter: "NOT tgisinternal",
        print: "pg_catalog.pg_get_triggerdef(id)",
        ..PLAIN
    },
    Source {
        catalog: "pg_policy",
        columns: "%TABLE%, polrelid, polrelid, %NAME% polrelid), 'sql', '', pg_catalog.concat(polqual, polwithcheck)",
        print: "(SELECT pg_catalog.concat(pg_catalog.pg_get_expr(polqual, polrelid), ' ', \
                pg_catalog.pg_get_expr(polwithcheck, polrelid)) FROM pg_catalog.pg_policy WHERE oid OPERATOR(pg_catalog.=) id)",
        ..PLAIN
    },
    Source {
        catalog: "pg_attrdef",
        columns: "%TABLE%, adrelid, adrelid, %NAME% adrelid), 'write', '', adbin::pg_catalog.text",
        // Calls of a user's routine, set_config, setseed, currval, lastval and the advisory locks.
        matters: "adbin::pg_catalog.text OPERATOR(pg_catalog.~) ':funcid ([0-9]{5,}|2078|1599|1575|2559|28[89][0-9]) '",
        print: "(SELECT pg_catalog.pg_get_expr(adbin, adrelid) FROM pg_catalog.pg_attrdef WHERE oid OPERATOR(pg_catalog.=) id)",
        ..PLAIN
    },
    // A write to a table also reaches its partitions and children, and the tables that its foreign keys cascade to.
    Source {
        catalog: "pg_inherits",
        id: "inhrelid",
        columns: "%NONE%, inhparent, '', 'sql', pg_catalog.concat('o', inhrelid), NULL::pg_catalog.text",
        ..PLAIN
    },
    Source {
        catalog: "pg_constraint",
        columns: "%NONE%, confrelid, '', 'write', pg_catalog.concat('o', conrelid), NULL::pg_catalog.text",
        filter: "pg_catalog.concat(confdeltype, confupdtype) OPERATOR(pg_catalog.~) '[cnd]'",
        ..PLAIN
    },
    Source {
        catalog: "pg_class",
        columns: "%NONE%, oid, relname, CASE WHEN relpersistence OPERATOR(pg_catalog.=) 'u' THEN 'unlogged' ELSE 'sql' END, '', NULL::pg_catalog.text",
        filter: "pg_catalog.concat(relpersistence, relkind) OPERATOR(pg_catalog.~) '[pu][rpvmf]|uS'",
        ..PLAIN
    },
    Source {
        catalog: "pg_aggregate",
        id: "aggfnoid::pg_catalog.oid",
        columns: "%NONE%, aggfnoid::pg_catalog.oid, '', 'sql', \
                  pg_catalog.concat('o', aggtransfn::pg_catalog.oid, '(),o', aggfinalfn::pg_catalog.oid, '()'), NULL::pg_catalog.text",
        ..PLAIN
    },
    // No word shows the use of an operator or a cast, so they belong to the object 0, which every text uses.
    Source {
        catalog: "pg_operator",
        columns: "tableoid, oid, 0, '', 'sql', pg_catalog.concat('o', oprcode::pg_catalog.oid, '()'), NULL::pg_catalog.text",
        ..PLAIN
    },
    Source {
        catalog: "pg_cast",
        columns: "tableoid, oid, 0, '', 'sql', pg_catalog.concat('o', castfunc, '()'), NULL::pg_catalog.text",
        ..PLAIN
    },
];

/// The answer to [`Source::page_version_sql`].
#[derive(Clone, Copy)]
pub struct PageSeen {
    /// A full page ends before the span that was asked for.
    pub upto: u32,
    /// The page has no rows at all. A version counts only those that pass the source's filter.
    pub is_empty: bool,
    pub version: Version,
}

/// The ids above `after`, up to and including `upto`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub after: u32,
    pub upto: u32,
}

impl Source {
    fn fill(&self, sql: &str, span: Span) -> String {
        sql.replace("%CATALOG%", self.catalog)
            .replace("%ID%", self.id)
            .replace("%FILTER%", self.filter)
            .replace("%ROWS%", &self.page_rows.to_string())
            .replace("%AFTER%", &span.after.to_string())
            .replace("%UPTO%", &span.upto.to_string())
    }

    pub fn page_version_sql(&self, span: Span) -> String {
        self.fill(&one_line(include_str!("sql/page_version.sql")), span)
    }

    pub fn read_page_version(&self, rows: &[Row]) -> Option<PageSeen> {
        let (upto, rest) = self.text_in(rows, "page")?.split_once(' ')?;
        let (size, version) = rest.split_once(' ')?;
        Some(PageSeen { upto: upto.parse().ok()?, is_empty: size == "0", version: Version::parse(version)? })
    }

    fn text_in<'a>(&self, rows: &'a [Row], kind: &str) -> Option<&'a str> {
        Some(&rows.iter().find(|row| row.kind == kind && row.name == self.catalog.as_bytes())?.text)
    }

    pub fn page_sql(&self, span: Span) -> String {
        let columns = self
            .columns
            .replace("%NONE%", "NULL::pg_catalog.oid, NULL::pg_catalog.oid")
            .replace("%TABLE%", "'pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid")
            .replace("%NAME%", "(SELECT relname FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=)");
        let source = format!(
            "SELECT %ID%, {columns} FROM pg_catalog.%CATALOG% WHERE %ID% OPERATOR(pg_catalog.>) '%AFTER%' \
             AND %ID% OPERATOR(pg_catalog.<=) '%UPTO%' AND %FILTER% AND {}",
            self.matters
        );
        let sql = one_line(include_str!("sql/page.sql")).replace("%SOURCE%", &source).replace("%PRINT%", self.print);
        self.fill(&sql, span)
    }
}

/// The query for the versions of all routines and all views.
pub fn routine_versions_sql() -> String {
    let sql = one_line(include_str!("sql/version.sql"));
    let queries = SOURCES[..ROUTINE_SOURCES].iter().map(|source| sql.replace("%CATALOG%", source.catalog));
    queries.collect::<Vec<_>>().join(" UNION ALL ")
}

/// The answer to [`routine_versions_sql`], if it is among these rows.
pub fn read_routine_versions(rows: &[Row]) -> Option<[Version; ROUTINE_SOURCES]> {
    let of = |at: usize| Version::parse(SOURCES[at].text_in(rows, "version")?);
    Some([of(0)?, of(1)?])
}

/// Adds the answer to [`Source::page_sql`]. Returns the id up to which `span` is now read, or `None` if the answer is malformed.
pub fn add_rows(part: &mut CatalogPart, rows: &[Row], span: Span) -> Option<u32> {
    let (mut last_id, mut count, mut total) = (span.after, 0, 0);
    for row in rows.iter().filter(|row| !matches!(row.kind.as_str(), "timeout" | "page")) {
        let mut numbers = row.text.split(' ').map(|number| number.parse::<u32>().ok());
        (last_id, count) = (last_id.max(numbers.next()??), count + 1);
        let object = Object { oid: numbers.next()??, name: &row.name };
        total = numbers.next()??;
        // The kind of a routine begins with its `provolatile`. A member of an extension has no text.
        let language = match row.kind.as_str() {
            "write" => Language::SqlOfWrites,
            kind if kind.ends_with("other") => Language::Other,
            _ => Language::Sql,
        };
        part.add(object, language, &row.value);
        match row.kind.as_str() {
            "unlogged" => part.add_unlogged(object),
            kind if kind.starts_with('v') => part.add_volatile(object),
            _ => {}
        }
    }
    Some(if count == total { span.upto } else { last_id })
}
