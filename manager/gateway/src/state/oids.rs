//! Asks a new backend which role and database its login has reached, for a hash of their default settings, and for login triggers.

use super::ask::Asker;
use crate::backend::Backend;
use crate::login::oids::Oids;
use crate::protocol::wire::Fatal;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(5);
/// `pg_stat_get_activity` needs no privilege on a catalog, and a default `role` does not change its answer.
const SQL: &str = "SELECT a.usesysid, a.datid, (\
    SELECT pg_catalog.hashtextextended(\
        COALESCE(pg_catalog.string_agg(s::pg_catalog.text, '' ORDER BY s.setdatabase, s.setrole), ''), 0) \
    FROM pg_catalog.pg_db_role_setting s \
    WHERE s.setdatabase OPERATOR(pg_catalog.=) ANY (ARRAY[a.datid, '0']) \
        AND s.setrole OPERATOR(pg_catalog.=) ANY (ARRAY[a.usesysid, '0'])), \
    EXISTS (SELECT FROM pg_catalog.pg_event_trigger \
        WHERE evtevent OPERATOR(pg_catalog.=) 'login' AND evtenabled OPERATOR(pg_catalog.<>) 'D') \
    FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()) a";

/// After an error, the backend must be closed.
pub async fn read_oids(backend: &mut Backend) -> Result<Oids, Fatal> {
    let mut unseen = Vec::new();
    let answer = Asker::new(backend, &mut unseen, LIMIT).despite_timeout(SQL).await;
    let oids = answer.ok().and_then(|answer| {
        let row = answer.rows().last()?;
        let text = |at: usize| std::str::from_utf8((*row.get(at)?)?).ok();
        Some(Oids {
            role: text(0)?.parse().ok()?,
            database: text(1)?.parse().ok()?,
            defaults: text(2)?.parse().ok()?,
            has_login_trigger: text(3)? == "t",
        })
    });
    oids.ok_or_else(|| {
        Fatal::new("57P03", "the member did not name the role and the database of a pooled login; try again")
            .hint("The log of Postgres may have the reason. A pooled role must be able to call pg_stat_get_activity and to read pg_db_role_setting and pg_event_trigger.")
    })
}
