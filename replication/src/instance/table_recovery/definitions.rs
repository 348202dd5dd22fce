//! Creates the planned objects in an open transaction of the running cluster, in the dump's order, with the rows in between.

use super::as_owner::{FUNCTIONS, USUAL_PATH, as_owner, plain_rights};
use super::dump::{Entry, statements};
use super::plan::{Plan, to_create};
use super::session::{Result, Session, obstacle};
use crate::instance::InstanceError;
use crate::instance::disk::directory_copy::CloneProgress;
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::backups::{LeftOut, RecoveryReport};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// A foreign key needs a lock on a table in use. Between the attempts, the queries that have queued behind the load go on.
const LOCK_ATTEMPTS: u32 = 10;
const LOCK_PAUSE: Duration = Duration::from_secs(1);
/// The rows' part of the progress, in percent. The indexes take the rest.
const ROWS_PERCENT: u64 = 80;

/// These evaluate no expression, and the superuser creates them. Some have no owner.
const WITHOUT_CODE: [&str; 6] = ["COMMENT", "SECURITY LABEL", "CAST", "TRANSFORM", "ACCESS METHOD", "USER MAPPING"];
/// Default privileges apply to these.
const WITH_RIGHTS: [&str; 10] = [
    "TABLE",
    "VIEW",
    "MATERIALIZED VIEW",
    "FOREIGN TABLE",
    "SEQUENCE",
    "FUNCTION",
    "PROCEDURE",
    "AGGREGATE",
    "TYPE",
    "DOMAIN",
];

/// A dump describes the schema `public` by its difference from this.
const PUBLIC: &str = "GRANT USAGE ON SCHEMA public TO PUBLIC; COMMENT ON SCHEMA public IS 'standard public schema';";

/// `SET ROLE` is enough here, because `lo_create` runs no user's code. Unlike `ALTER … OWNER`, it needs no lock for each object.
const LARGE_OBJECTS: &str =
    "SELECT format('SET ROLE %s; SELECT count(lo_create(id)) FROM unnest(%L::oid[]) id; SET role = none',
    lomowner::regrole, array_agg(oid)) FROM pg_largeobject_metadata GROUP BY lomowner, oid::int8 / 10000";
const OF_LARGE_OBJECTS: &str = "SELECT format('GRANT %s ON LARGE OBJECT %s TO %s%s;', privilege_type, oid,
      coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM pg_largeobject_metadata, aclexplode(lomacl) WHERE grantee <> lomowner
    UNION ALL SELECT format('COMMENT ON LARGE OBJECT %s IS %L;', objoid, description) FROM pg_description WHERE classoid = 'pg_largeobject'::regclass";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Schemas,
    BeforeRows,
    AfterRows,
    /// An owner may have revoked its own right to insert. A foreign key may need another owner's grant.
    GrantsOnTables,
    FromForeignKeys,
    /// A partition joins a parent in use when it has all its indexes.
    Attach,
    /// The database's own settings and grants, which name it.
    Database,
}

fn is_public(entry: &Entry) -> bool {
    entry.kind == "SCHEMA" && entry.tag == "public"
}

fn in_order(plan: &Plan) -> Vec<(Phase, usize)> {
    let (mut order, mut reached) = (Vec::new(), Phase::BeforeRows);
    for &at in &plan.taken {
        let entry = &plan.entries[at];
        let home = entry.home.map(|home| &plan.entries[home]);
        match entry.kind.as_str() {
            "FK CONSTRAINT" => reached = Phase::FromForeignKeys,
            _ if entry.is_post_data => reached = reached.max(Phase::AfterRows),
            _ => {}
        }
        let phase = match (entry.kind.as_str(), home) {
            ("DATABASE", _) => continue,
            ("SCHEMA", _) => Phase::Schemas,
            (_, Some(home)) if home.kind == "DATABASE" => Phase::Database,
            ("ACL", Some(home)) if home.is_relation() => reached.max(Phase::GrantsOnTables),
            ("TABLE ATTACH", Some(table)) if !table.home.is_some_and(|parent| plan.taken.contains(&parent)) => {
                Phase::Attach
            }
            _ => reached,
        };
        order.push((phase, at));
    }
    order.sort_unstable();
    order
}

/// The superuser's SQL that creates an entry's object.
fn creation(entry: &Entry) -> Result<String> {
    let (kind, owner) = (entry.kind.as_str(), quote_identifier(&entry.owner));
    let plain = entry.object.as_ref().map(|object| plain_rights(&object.address)).unwrap_or_default();
    let before = match kind {
        "SCHEMA" => {
            let public = if entry.tag == "public" { PUBLIC } else { "" };
            return Ok(format!(
                "CREATE SCHEMA {} AUTHORIZATION {owner}; {plain} {public}",
                quote_identifier(&entry.tag)
            ));
        }
        _ if WITHOUT_CODE.contains(&kind) => return Ok(entry.sql.clone()),
        _ if entry.owner.is_empty() => {
            return Err(obstacle(format!(
                "{} has no owner, so it cannot be recovered; use `cluster restore`",
                entry.title()
            )));
        }
        "INDEX" | "CONSTRAINT" | "CHECK CONSTRAINT" => USUAL_PATH.to_string(),
        _ if entry.access_method.is_empty() => String::new(),
        _ => format!("SET default_table_access_method = {};", quote_literal(&entry.access_method)),
    };
    let new_max = match kind {
        // A range type has a multirange and constructors.
        "TYPE" => 8,
        "TABLE" | "SEQUENCE" | "STATISTICS" => 1,
        _ => u8::from(entry.home.is_none()),
    };
    let create = as_owner(&entry.owner, &entry.schema, new_max, &format!("{before}{}", entry.sql));
    Ok(if WITH_RIGHTS.contains(&kind) { format!("{create} {plain}") } else { create })
}

pub(super) struct Builder<'a> {
    pub plan: &'a Plan,
    pub cluster: Session<'a>,
    pub report: &'a mut RecoveryReport,
}

impl Builder<'_> {
    pub async fn create_all(&mut self, copy: Session<'_>, progress: CloneProgress<'_>) -> Result {
        let (plan, cluster) = (self.plan, self.cluster);
        cluster.run("prepare the load", FUNCTIONS).await?;
        let is_whole = plan.has("DATABASE");
        if is_whole && !plan.entries.iter().any(is_public) {
            cluster.run("prepare the load", "DROP SCHEMA public").await?;
        }
        self.create_phases(Phase::Schemas, Phase::BeforeRows).await?;
        if is_whole {
            let doing = "create the large objects";
            for statement in copy.run(doing, LARGE_OBJECTS).await? {
                cluster.run(doing, &statement).await?;
            }
            for statement in copy.run(doing, OF_LARGE_OBJECTS).await? {
                self.run_or_leave_out("grant", "on a large object", &statement).await?;
            }
        }
        let total = plan.relations.iter().map(|one| one.bytes).sum::<u64>().max(1);
        let (mut done, shown) = (0_u64, AtomicU8::new(0));
        for relation in &plan.relations {
            let on_bytes = |sent: u64| {
                let percent = ((done + sent.min(relation.bytes)) * ROWS_PERCENT / total) as u8;
                if shown.swap(percent, Ordering::Relaxed) != percent {
                    progress(percent);
                }
            };
            match relation.kind {
                // WAL has nothing of an unlogged relation.
                _ if relation.is_unlogged => {}
                'r' => relation.copy_rows(copy, cluster, &on_bytes).await?,
                'S' => relation.set_sequence(copy, cluster).await?,
                _ => {}
            }
            done += relation.bytes;
        }
        progress(ROWS_PERCENT as u8);
        self.create_phases(Phase::AfterRows, Phase::GrantsOnTables).await?;
        // The last phases lock tables in use, so a refresh comes before them. But it must not see rows that a policy hides.
        if plan.has("ROW SECURITY") {
            self.create_phases(Phase::FromForeignKeys, Phase::Attach).await?;
            self.refresh_views().await?;
        } else {
            self.refresh_views().await?;
            self.create_phases(Phase::FromForeignKeys, Phase::Attach).await?;
        }
        cluster.run("finish the load", "DISCARD TEMP").await.map(drop)
    }

    async fn refresh_views(&mut self) -> Result {
        let plan = self.plan;
        for view in &plan.relations {
            if view.kind == 'm' && view.is_populated {
                let refresh = format!("REFRESH MATERIALIZED VIEW {};", view.name);
                if let Some(why) = self.attempt("refresh it", &as_owner(&view.owner, &view.schema, 0, &refresh)).await?
                {
                    let (kind, name) = ("rows of materialized view".into(), format!("{} ({why})", view.name));
                    self.report.left_out.push(LeftOut { kind, name, sql: refresh });
                }
            }
        }
        Ok(())
    }

    /// Call it when the database has its name.
    pub async fn finish_database(&mut self) -> Result {
        self.create_phases(Phase::Database, Phase::Database).await
    }

    async fn create_phases(&mut self, first: Phase, last: Phase) -> Result {
        let (plan, mut refused) = (self.plan, BTreeSet::new());
        for (phase, at) in in_order(plan) {
            let entry = &plan.entries[at];
            if phase < first || phase > last || entry.home.is_some_and(|home| refused.contains(&home)) {
                continue;
            }
            let (kind, doing) = (entry.kind.as_str(), format!("create {}", entry.title()));
            match kind {
                // A statement fails if its role is gone.
                "ACL" | "DEFAULT ACL" | "DATABASE PROPERTIES" => {
                    let what = if kind == "DATABASE PROPERTIES" { "setting" } else { "grant" };
                    for statement in statements(&entry.sql) {
                        self.run_or_leave_out(what, &entry.tag, statement).await?;
                    }
                }
                // A new database has this schema. To drop and create it would add a loss to the cluster's WAL.
                _ if is_public(entry) && plan.has("DATABASE") => {
                    let give = format!("ALTER SCHEMA public OWNER TO {}", quote_identifier(&entry.owner));
                    self.cluster.run(&doing, &give).await?;
                }
                // Its script may need what a restricted operation forbids, and a superuser has no rights to gain.
                "EXTENSION" if self.is_superuser(&entry.owner).await? => {
                    let create = format!("SET ROLE {}; {} SET role = none", quote_identifier(&entry.owner), entry.sql);
                    self.cluster.run(&doing, &create).await?;
                }
                _ if phase == Phase::Attach || ["FK CONSTRAINT", "EVENT TRIGGER", "USER MAPPING"].contains(&kind) => {
                    if !self.create_if_possible(entry).await? {
                        refused.insert(at);
                    }
                }
                _ => {
                    self.cluster.run(&doing, &creation(entry)?).await?;
                }
            }
        }
        Ok(())
    }

    async fn is_superuser(&self, role: &str) -> Result<bool> {
        let query = format!("SELECT 1 FROM pg_roles WHERE rolsuper AND rolname = {}", quote_literal(role));
        Ok(!self.cluster.run("look up a role", &query).await?.is_empty())
    }

    /// For an object that depends on the cluster's present state. A foreign key whose rows have lost their partners still guards new rows.
    async fn create_if_possible(&mut self, entry: &Entry) -> Result<bool> {
        let Some(why) = self.attempt("create it", &creation(entry)?).await? else { return Ok(true) };
        let LeftOut { kind, name, sql } = to_create(entry);
        if let Some(validate) = entry.object.as_ref().and_then(|object| object.validate.clone()) {
            let unchecked = Entry { sql: format!("{} NOT VALID;", sql.trim_end_matches(';')), ..entry.clone() };
            if self.attempt("create it", &creation(&unchecked)?).await?.is_none() {
                let name = format!("{name} ({why})");
                self.report.left_out.push(LeftOut { kind: "validation of foreign key".into(), name, sql: validate });
                return Ok(true);
            }
        }
        self.report.returns.retain(|one| (&one.kind, &one.name) != (&kind, &name));
        self.report.left_out.push(LeftOut { kind, name: format!("{name} ({why})"), sql });
        Ok(false)
    }

    async fn run_or_leave_out(&mut self, kind: &str, name: &str, statement: &str) -> Result {
        if let Some(why) = self.attempt("restore it", statement).await? {
            self.report.left_out.push(LeftOut {
                kind: kind.into(),
                name: format!("{name} ({why})"),
                sql: statement.into(),
            });
        }
        Ok(())
    }

    /// Returns the reason if Postgres refuses the statements. The transaction then goes on without them.
    async fn attempt(&self, doing: &str, statements: &str) -> Result<Option<String>> {
        let mut attempts = 1;
        loop {
            let tried = self.cluster.run(doing, &format!("SAVEPOINT attempt; {statements}; RELEASE attempt")).await;
            let why = match tried {
                Ok(_) => return Ok(None),
                Err(InstanceError::ObjectRefused { why }) => Some(why),
                Err(error) if attempts < LOCK_ATTEMPTS && matches!(error.sql_state(), Some("55P03" | "40P01")) => None,
                Err(error) => return Err(error),
            };
            self.cluster.run(doing, "ROLLBACK TO attempt; RELEASE attempt").await?;
            if why.is_some() {
                return Ok(why);
            }
            attempts += 1;
            tokio::time::sleep(LOCK_PAUSE).await;
        }
    }
}
