//! Carries roles, memberships, passwords, and a database's owner, privileges and settings. Each fact is a statement with its reverse. The
//! reader notes the statements that it has run, so a later call runs only the changes.

use super::error::Result;
use super::logins::keyed_hash;
use super::session::{Session, THIS_DATABASE, text_array};
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::links::{Link, Purpose, Side};
use pgstead_types::majors;

const KIND: &str = "role fact";
const DOING: &str = "copy the roles";
/// Many managed services call their customer's role `postgres`. Here that name is the superuser's.
pub const POSTGRES_HEIR: &str = "imported_postgres";
pub const ORDINARY_POSTGRES: &str = "pg_roles WHERE rolname = 'postgres' AND NOT rolsuper";
/// A common table expression that gives each role, and PUBLIC, its name on the reader.
pub const ROLE_NAMES: &str =
    "names (id, name) AS (SELECT 0::oid, 'public' UNION ALL SELECT oid, rolname::text FROM pg_roles)";
const IS_CARRIED: &str = "name !~ '^(pg_|pgstead_|postgres$)'";

/// Like [`ROLE_NAMES`], for the writer of this link.
pub fn names_for(link: &Link) -> String {
    let name = match (link.purpose, link.writer) {
        (Purpose::Import, Side::From) => {
            format!("CASE WHEN rolname = 'postgres' AND NOT rolsuper THEN '{POSTGRES_HEIR}' ELSE rolname::text END")
        }
        (Purpose::Import, Side::To) => {
            format!("CASE rolname WHEN '{POSTGRES_HEIR}' THEN 'postgres' ELSE rolname::text END")
        }
        _ => return ROLE_NAMES.to_string(),
    };
    ROLE_NAMES.replace("rolname::text", &name)
}

pub async fn reads_passwords(session: &Session) -> Result<bool> {
    Ok(session.row(DOING, "SELECT has_table_privilege('pg_authid', 'SELECT')").await? == ["t"])
}

/// An import's roles lose every right that leads to the host, unless the operator has named them.
fn facts(link: &Link, catalog: &str, reader: &Session) -> String {
    let (names, database) = (names_for(link), quote_literal(&reader.database));
    let has_grant_options = majors::GRANT_OPTIONS.is_in(reader.major);
    let is_own = link.purpose != Purpose::Import;
    let trusted = format!("({is_own} OR name = ANY ({}))", text_array(&link.superusers));
    let login = if catalog == "pg_authid" { "rolcanlogin" } else { "rolcanlogin AND (trusted OR NOT rolsuper)" };
    let no = |condition: &str| format!("CASE WHEN NOT ({condition}) THEN 'NO' END");
    let options = [
        login,
        "rolinherit",
        "rolcreatedb",
        "rolbypassrls",
        "rolsuper AND trusted",
        &format!("rolcreaterole AND (trusted OR {has_grant_options})"),
        &format!("rolreplication AND {is_own}"),
    ];
    let options = options.map(no).join(", ");
    format!(
        r#"WITH {names}, roles AS (SELECT *, {trusted} AS trusted FROM {catalog} JOIN names ON id = oid WHERE {IS_CARRIED}),
           d AS (SELECT *, coalesce(datacl, acldefault('d', datdba)) AS acl FROM pg_database WHERE datname = current_database())
         SELECT format('ALTER ROLE %I %sLOGIN %sINHERIT %sCREATEDB %sBYPASSRLS %sSUPERUSER %sCREATEROLE %sREPLICATION CONNECTION LIMIT %s',
           name, {options}, rolconnlimit), format('ALTER ROLE %I NOLOGIN', name) FROM roles
         UNION ALL SELECT format('ALTER ROLE %I VALID UNTIL %L', name, rolvaliduntil), format('ALTER ROLE %I VALID UNTIL ''infinity''', name) FROM roles WHERE rolvaliduntil IS NOT NULL
         UNION ALL SELECT format('ALTER ROLE %I PASSWORD %L', name, nullif(rolpassword, '********')), '' FROM roles
         UNION ALL SELECT format('GRANT %I TO %I%s', of.name, roles.name, CASE
             WHEN {has_grant_options} THEN format(' WITH ADMIN %s, INHERIT %s, SET %s', bool_or(admin_option)::text,
               bool_or(coalesce((to_jsonb(m) ->> 'inherit_option')::bool, rolinherit))::text, bool_or(coalesce((to_jsonb(m) ->> 'set_option')::bool, true))::text)
             WHEN bool_or(admin_option) THEN ' WITH ADMIN OPTION' END), format('REVOKE %I FROM %I CASCADE', of.name, roles.name)
           FROM pg_auth_members m JOIN roles ON roles.id = member JOIN names of ON of.id = roleid WHERE of.name !~ '^pgstead_' AND (trusted
             OR of.name !~ '^(postgres|pg_(read|write)_server_files|pg_execute_server_program|pg_create_subscription)$'
               AND roleid NOT IN (SELECT id FROM roles WHERE trusted)) GROUP BY of.name, roles.name
         UNION ALL SELECT format('COMMENT ON ROLE %I IS %L', name, description), format('COMMENT ON ROLE %I IS NULL', name)
           FROM roles JOIN pg_shdescription ON objoid = id AND classoid = 'pg_authid'::regclass
         UNION ALL SELECT format('COMMENT ON DATABASE %I IS %L', {database}, description), format('COMMENT ON DATABASE %I IS NULL', {database})
           FROM d JOIN pg_shdescription ON objoid = d.oid AND classoid = 'pg_database'::regclass
         UNION ALL SELECT format('ALTER DATABASE %I OWNER TO %I', {database}, name), '' FROM d JOIN names ON id = datdba
         UNION ALL SELECT format('GRANT %s ON DATABASE %I TO %I%s', privilege_type, {database}, name, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END),
           format('REVOKE %s ON DATABASE %I FROM %I CASCADE', privilege_type, {database}, name) FROM d, aclexplode(acl) JOIN roles ON id = grantee WHERE grantee <> datdba
         UNION ALL SELECT format('REVOKE %s ON DATABASE %I FROM PUBLIC', privilege, {database}), format('GRANT %s ON DATABASE %I TO PUBLIC', privilege, {database})
           FROM d, unnest(ARRAY['CONNECT', 'TEMPORARY']) privilege WHERE NOT has_database_privilege('public', d.oid, privilege)
         UNION ALL SELECT format('%s SET %I = %s', target, key, CASE WHEN key ~ '^(search_path|temp_tablespaces|.*_preload_libraries)$'
             THEN (SELECT coalesce(string_agg(quote_literal(coalesce(replace(part[1], '""', '"'), part[2])), ', '), quote_literal(''))
               FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^, ]+)', 'g') part) ELSE quote_literal(value) END), format('%s RESET %I', target, key)
           FROM pg_db_role_setting LEFT JOIN roles ON id = setrole, unnest(setconfig) setting, LATERAL (SELECT split_part(setting, '=', 1),
             substr(setting, strpos(setting, '=') + 1), concat('ALTER ROLE ', coalesce(quote_ident(name), 'ALL'),
               CASE WHEN setdatabase <> 0 THEN ' IN DATABASE ' || quote_ident({database}) END)) parts (key, value, target)
           WHERE setdatabase IN (0, {THIS_DATABASE}) AND (setrole = 0 OR name IS NOT NULL)"#
    )
}

pub async fn copy(link: &Link, writer: &Session, reader: &Session) -> Result<()> {
    let names = format!("WITH {} SELECT name FROM names JOIN pg_roles ON oid = id WHERE {IS_CARRIED}", names_for(link));
    let create = format!(
        "SELECT format('CREATE ROLE %I', name) FROM unnest({}) name WHERE name NOT IN (SELECT rolname FROM pg_roles)",
        text_array(writer.values(DOING, &names).await?)
    );
    reader.run_generated(DOING, &create).await?;
    let catalog = if reads_passwords(writer).await? { "pg_authid" } else { "pg_roles" };
    let mut facts = writer.rows(DOING, &facts(link, catalog, reader)).await?;
    if let Some(password) = link.server().and_then(|server| server.password.as_ref()).filter(|_| catalog == "pg_roles")
    {
        for own in writer.values(DOING, &format!("{names} AND rolname = current_user")).await? {
            facts.push([
                format!("ALTER ROLE {} PASSWORD {}", quote_identifier(&own), quote_literal(password.expose())),
                String::new(),
            ]);
        }
    }
    let (mut outdated, mut added) = (reader.notes(KIND).await?, Vec::new());
    for [statement, reverse] in facts {
        // Everybody can read a note's name, and the statement may have a password.
        let name = keyed_hash(link, &statement);
        if outdated.remove(&name).is_none() {
            added.extend([statement, reader.noting(KIND, &name, &reverse)]);
        }
    }
    let undone = outdated.into_iter().flat_map(|(name, reverse)| [reverse, reader.forgetting(KIND, &name)]);
    reader.run_all(DOING, &undone.chain(added).collect::<Vec<_>>()).await
}

/// The logins of an import that would stop working, because the source does not show their passwords.
pub async fn without_password(link: &Link, writer: &Session, reader: &Session) -> Result<Vec<String>> {
    if reads_passwords(writer).await? {
        return Ok(Vec::new());
    }
    let query = format!(
        "SELECT format('role %1$I has no password here; give it with `pgstead cluster password %2$s --role %1$I --set`, or run here: \
           ALTER ROLE %1$I NOLOGIN', name, {}) FROM pg_authid, LATERAL (SELECT rolname) r (name) WHERE rolcanlogin AND rolpassword IS NULL AND {IS_CARRIED}",
        quote_literal(&link.name)
    );
    reader.values(DOING, &query).await
}
