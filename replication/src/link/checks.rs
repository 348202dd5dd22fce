//! Finds the obstacles to publishing a database. It changes nothing.

use super::definitions::IS_HIDDEN_MAPPING;
use super::error::Result;
use super::session::{Session, THIS_DATABASE, text_array};
use super::tables::{Choice, HAS_KEY, NAMED, QUOTED, STORED, linked, relations};
use super::{catalogs, unpublished};
use std::collections::BTreeSet;

const NO_OPERATOR: &str = "42883";
const DOING: &str = "check the tables";

/// A publication makes `UPDATE` and `DELETE` fail on a table without a usable replica identity.
pub async fn of_tables(session: &Session, choice: Choice<'_>) -> Result<Vec<String>> {
    let (tables, mut found) = (linked(choice), Vec::new());
    let names = if let Choice::Named(names) = choice { names } else { &BTreeSet::new() };
    let unknown = format!(
        "SELECT format('there is no table %s; views and unlogged tables cannot be linked', name) FROM unnest({}) name
         WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = {NAMED} AND relkind IN ('r', 'p') AND relpersistence = 'p')",
        text_array(names)
    );
    found.extend(session.values(DOING, &unknown).await?);
    let keyless = format!(
        "SELECT oid::regclass, relreplident FROM {tables} c WHERE NOT {HAS_KEY} AND pg_has_role(relowner, 'USAGE')
           AND NOT row_security_active(oid) ORDER BY 1"
    );
    for [table, identity] in session.rows(DOING, &keyless).await? {
        match session.run(DOING, &format!("SELECT DISTINCT true, (NULL::{table}).*")).await {
            Ok(()) if identity == "f" => {}
            Ok(()) => found.push(format!(
                "table {table} has no usable key, so its updates would fail once it is published; add a primary key \
                 that is not deferrable, or run: ALTER TABLE {table} REPLICA IDENTITY FULL"
            )),
            Err(error) if error.code() == Some(NO_OPERATOR) => found.push(format!(
                "table {table} has no usable key, and a column of a type without equality, such as json; run: ALTER \
                 TABLE {table} ADD PRIMARY KEY (...), REPLICA IDENTITY DEFAULT"
            )),
            Err(error) => return Err(error),
        }
    }
    let others = format!(
        "SELECT DISTINCT format('role %1$I cannot publish the tables of %2$s; run: GRANT %2$s TO %1$I', current_user, relowner::regrole)
           FROM {tables} c WHERE NOT pg_has_role(relowner, 'USAGE')
         UNION ALL SELECT format('row security hides rows of table %s from the copy; run: ALTER ROLE %I BYPASSRLS', oid::regclass, current_user)
           FROM {tables} c WHERE row_security_active(oid) AND pg_has_role(relowner, 'USAGE')
         UNION ALL SELECT DISTINCT format('the replica identity of table %s has a generated column, so Postgres 18 would refuse \
           its updates; give it a primary key of ordinary columns', c.oid::regclass)
           FROM {tables} c JOIN pg_attribute ON attrelid = c.oid WHERE {} >= 18 AND attgenerated <> '' AND (relreplident = 'f'
             OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND attnum = ANY (indkey)
               AND CASE relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END))",
        session.major
    );
    found.extend(session.values(DOING, &others).await?);
    Ok(found.into_iter().map(|text| format!("in database {}, {text}", session.database)).collect())
}

pub async fn of_publisher(session: &Session) -> Result<Vec<String>> {
    let query = format!(
        "SELECT 'wal_level is not logical; set it (in pgstead: `pgstead cluster update NAME --logical-replication`), and restart'
           WHERE current_setting('wal_level') <> 'logical'
         UNION ALL SELECT format('role %2$I cannot create a publication; run: GRANT CREATE ON DATABASE %1$I TO %2$I', current_database(), current_user)
           WHERE NOT has_database_privilege(current_database(), 'CREATE')
         UNION ALL SELECT 'synchronous_standby_names has a *, so the server would count the link as its synchronous standby; name its standbys there'
           WHERE current_setting('synchronous_standby_names') ~ '[*]'
         UNION ALL SELECT 'fewer than 3 replication slots are free; raise max_replication_slots'
           WHERE current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots WHERE slot_name !~ '^{}_') < 3",
        session.link
    );
    Ok([session.values("check the server", &query).await?, of_own_tables(session).await?].concat())
}

/// Each database of an import takes a slot and a WAL sender, and the first copy two more. Without those, nothing would be copied.
pub async fn of_senders(session: &Session, databases: usize) -> Result<Vec<String>> {
    let (needed, link) = (databases + 2, &session.link);
    let query = format!(
        "SELECT format('the import needs {needed} of %s, and %s are free; raise it', name, free) FROM (
           SELECT name, current_setting(name)::int - used AS free FROM (VALUES
             ('max_replication_slots', (SELECT count(*) FROM pg_replication_slots WHERE slot_name !~ '^{link}_')),
             ('max_wal_senders', (SELECT count(*) FROM pg_stat_replication WHERE application_name !~ '^{link}_'))) AS limits (name, used)
         ) AS found WHERE free < {needed}"
    );
    session.values("count the free slots and WAL senders", &query).await
}

/// The copy in an upgrade has this server's settings, and needs a worker for each database. Only a rehearsal has no workers at all.
pub async fn of_workers(session: &Session, databases: usize) -> Result<Vec<String>> {
    let query = format!(
        "SELECT 'the link has {databases} databases; set max_logical_replication_workers to {databases} and max_worker_processes to {}, and restart'
         WHERE current_setting('max_logical_replication_workers')::int BETWEEN 1 AND {databases} - 1
           OR current_setting('max_worker_processes')::int <= {databases}",
        databases + 4
    );
    session.values("count the workers", &query).await
}

/// A subscriber stops at the first change of a table that it lacks.
pub async fn of_own_tables(session: &Session) -> Result<Vec<String>> {
    let query = "SELECT format('publication %I is FOR ALL TABLES, so the link''s own tables would stop its subscribers; create it \
        again with a list of tables or schemas', pubname) FROM pg_publication WHERE puballtables";
    session.values("check the publications", query).await
}

/// The obstacles to moving all writes away from this database.
pub async fn of_move(session: &Session, choice: Choice<'_>) -> Result<Vec<String>> {
    let query = format!(
        "SELECT format('role %1$I cannot fence database %3$I; run: GRANT %2$s TO %1$I', current_user, datdba::regrole, datname)
           FROM pg_database WHERE datname = current_database() AND NOT pg_has_role(datdba, 'USAGE')
         UNION ALL SELECT format('role %1$I cannot end the sessions of other roles; run: GRANT pg_signal_backend TO %1$I', current_user)
           WHERE NOT pg_has_role('pg_signal_backend', 'USAGE')
         UNION ALL SELECT format('subscription %1$I would write past the fence; run: ALTER SUBSCRIPTION %1$I DISABLE', subname)
           FROM pg_subscription WHERE subdbid = {THIS_DATABASE} AND subenabled AND subname !~ '^{}_'
         UNION SELECT format('role %1$I cannot read the sequences or large objects of %2$s; run: GRANT %2$s TO %1$I', current_user, owner::regrole)
           FROM (SELECT relowner FROM {} c WHERE relkind = 'S' UNION SELECT lomowner FROM pg_largeobject_metadata) owners (owner)
           WHERE NOT pg_has_role(owner, 'USAGE')",
        session.link,
        relations()
    );
    let of_database = session.values("check the database", &query).await?;
    Ok([of_database, catalogs::unknown(session).await?, unpublished::obstacles(session, choice).await?].concat())
}

/// A dump leaves out the tables of an extension, also those that its script does not create, such as the queues of pgmq.
pub async fn of_extension_tables(source: &Session, copy: &Session) -> Result<Vec<String>> {
    let held = text_array(copy.names(&format!("{STORED} c")).await?);
    let query = format!(
        "SELECT format('table %1$s belongs to the extension %2$I, but CREATE EXTENSION does not create it; on the source, run: ALTER EXTENSION %2$I \
           DROP TABLE %1$s. Then delete the cluster, and import again', c.oid::regclass, extname) FROM {STORED} c
         JOIN pg_depend ON (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e') JOIN pg_extension e ON e.oid = refobjid
         WHERE {QUOTED} <> ALL ({held})"
    );
    source.values(DOING, &query).await
}

/// Postgres shows a user mapping's options only to some roles, so the dump has none. The operator must give them to the reader.
pub async fn of_user_mappings(writer: &Session, reader: &Session) -> Result<Vec<String>> {
    let (doing, name) = ("check the user mappings", "format('USER MAPPING FOR %I SERVER %I', usename, srvname)");
    let hidden =
        writer.values(doing, &format!("SELECT {name} FROM pg_user_mappings m WHERE {IS_HIDDEN_MAPPING}")).await?;
    let heir = super::roles::POSTGRES_HEIR;
    let empty = format!(
        "SELECT format('the source hides the options of a user mapping; in the cluster, run: ALTER %s OPTIONS (user ''...'', password ''...'')', {name})
         FROM pg_user_mappings m WHERE umoptions IS NULL AND NOT ({IS_HIDDEN_MAPPING}) AND replace({name}, ' {heir} ', ' postgres ') = ANY ({})",
        text_array(hidden)
    );
    reader.values(doing, &empty).await
}

/// The obstacles to applying changes in a database that takes clients, where nothing may be suspended.
pub async fn of_open_subscriber(session: &Session, tables: &BTreeSet<String>) -> Result<Vec<String>> {
    let tables = format!("(SELECT to_regclass(name) FROM unnest({}) name)", text_array(tables));
    let query = format!(
        "SELECT format('trigger %1$I would change replicated rows; on the subscriber, run: ALTER TABLE %2$s ENABLE TRIGGER %1$I', tgname, tgrelid::regclass)
           FROM pg_trigger WHERE tgenabled = 'A' AND tgrelid IN {tables}
         UNION ALL SELECT format('Postgres cannot replicate into forced row security; on the subscriber, run: ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', oid::regclass)
           FROM pg_class WHERE relrowsecurity AND relforcerowsecurity AND oid IN {tables}"
    );
    session.values(DOING, &query).await
}

/// The obstacles to running a copy of this cluster beside it. Disabled subscriptions count, because a rehearsal disables all.
pub async fn of_twin(session: &Session) -> Result<Vec<String>> {
    let query = "SELECT format('both clusters would consume the slot of subscription %I; drop it', subname) FROM pg_subscription";
    session.values("list the subscriptions", query).await
}
