//! Carries large objects, which no publication includes.

use super::error::Result;
use super::roles::ROLE_NAMES;
use super::session::{SLOW_TIME_MAX, Session};
use std::collections::BTreeMap;

const DOING: &str = "copy the large objects";
/// These two limit the controller's memory.
const PAGE: usize = 1000;
const CHUNK_BYTES: usize = 1 << 20;
const DELETED_MEANWHILE: &str = "42704";

/// Copies the objects that differ, and deletes those that the writer lacks. `names` maps the roles; see [`ROLE_NAMES`].
pub async fn copy(writer: &Session, reader: &Session, names: &str) -> Result<()> {
    let mut after = 0;
    loop {
        let (wanted, held) = tokio::try_join!(list(writer, after, names), list(reader, after, ROLE_NAMES))?;
        let full_pages = [&wanted, &held].into_iter().filter(|page| page.len() == PAGE);
        let end = full_pages.filter_map(|page| page.keys().last().copied()).min().unwrap_or(u32::MAX);
        let stale = held.range(..=end).filter(|(oid, state)| wanted.get(oid) != Some(state));
        reader.run_all(DOING, &stale.map(|(oid, _)| format!("SELECT lo_unlink({oid})")).collect::<Vec<_>>()).await?;
        for (oid, [_, access]) in wanted.range(..=end).filter(|(oid, state)| held.get(oid) != Some(state)) {
            reader.run(DOING, &format!("SELECT lo_create({oid}); {access}")).await?;
            match copy_content(writer, reader, *oid).await {
                Err(error) if error.code() == Some(DELETED_MEANWHILE) => {}
                other => other?,
            }
        }
        if end == u32::MAX {
            return Ok(());
        }
        after = end;
    }
}

/// The hash of each object's content, and the statements for its owner, comment and privileges.
async fn list(session: &Session, after: u32, names: &str) -> Result<BTreeMap<u32, [String; 2]>> {
    let query = format!(
        "WITH {names} SELECT o.oid, md5(lo_get(o.oid)), concat_ws('; ',
           format('ALTER LARGE OBJECT %s OWNER TO %I', o.oid, (SELECT name FROM names WHERE id = lomowner)),
           format('COMMENT ON LARGE OBJECT %s IS %L', o.oid, obj_description(o.oid, 'pg_largeobject')),
           (SELECT string_agg(DISTINCT format('GRANT %s ON LARGE OBJECT %s TO %I%s', privilege_type, o.oid, name,
              CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END), '; ') FROM aclexplode(lomacl) JOIN names ON id = grantee
            WHERE grantee <> lomowner))
         FROM (SELECT * FROM pg_largeobject_metadata WHERE oid > {after} ORDER BY oid LIMIT {PAGE}) o"
    );
    let rows = session.rows_within(DOING, &query, SLOW_TIME_MAX).await?;
    Ok(rows.into_iter().filter_map(|[oid, hash, access]| Some((oid.parse().ok()?, [hash, access]))).collect())
}

async fn copy_content(writer: &Session, reader: &Session, oid: u32) -> Result<()> {
    for offset in (0u64..).step_by(CHUNK_BYTES) {
        let [hex] = writer.row(DOING, &format!("SELECT encode(lo_get({oid}, {offset}, {CHUNK_BYTES}), 'hex')")).await?;
        reader
            .run(
                DOING,
                &format!("SELECT lo_put({oid}, {offset}, decode({}, 'hex'))", crate::remote::quote_literal(&hex)),
            )
            .await?;
        if hex.len() < 2 * CHUNK_BYTES {
            break;
        }
    }
    Ok(())
}
