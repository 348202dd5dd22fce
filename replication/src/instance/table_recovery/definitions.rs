//! Creates the planned objects in an open transaction of the running cluster, in the dump's order, with the rows in between.

use super::as_owner::{FUNCTIONS, USUAL_PATH, as_owner, plain_rights};
use super::dump::{Entry, statements, whole};
use super::large_objects::LargeObjects;
use super::plan::{Plan, to_create};
use super::session::{Result, Session, obstacle};
use crate::instance::InstanceError;
use crate::instance::disk::directory_copy::CloneProgress;
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::backups::{LeftOut, RecoveryReport, TableRows};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU8, Ordering};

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

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Schemas,
    BeforeRows,
    /// The defaults of existing tables, which may need a sequence that a dump has after their table.
    Defaults,
    AfterRows,
    /// An owner may have revoked its own right to insert. A foreign key may need another owner's grant.
    GrantsOnTables,
    /// A partition joins a parent in use when it has all its indexes. A foreign key to that parent needs the partition's rows.
    Attach,
    FromForeignKeys,
    /// The parts that other tables have lost with the recovered objects.
    OnOtherTables,
    /// The database's own settings and grants, which name it.
    Database,
}

fn is_public(entry: &Entry) -> bool {
    entry.kind == "SCHEMA" && entry.tag == "public"
}

fn is_inline(entry: &Entry) -> bool {
    entry.part.as_ref().is_some_and(|part| part.is_inline)
}

fn in_order(plan: &Plan) -> Vec<(Phase, usize)> {
    let (mut order, mut reached) = (Vec::new(), Phase::BeforeRows);
    let is_taken = |at: Option<usize>| at.is_some_and(|at| plan.taken.contains(&at));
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
            _ if plan.on_other_tables.contains(&at) => Phase::OnOtherTables,
            ("COLUMN", _) => Phase::BeforeRows,
            ("DEFAULT", _) if is_inline(entry) => Phase::Defaults,
            _ if is_inline(entry) => Phase::AfterRows,
            ("SCHEMA", _) => Phase::Schemas,
            (_, Some(home)) if home.kind == "DATABASE" => Phase::Database,
            ("ACL", Some(home)) if home.is_relation() => reached.max(Phase::GrantsOnTables),
            ("TABLE ATTACH", Some(table)) if !is_taken(table.home) => Phase::Attach,
            ("INDEX ATTACH", Some(table)) if is_taken(entry.home) && !is_taken(table.home) => Phase::Attach,
            _ => reached,
        };
        // A part has its table's place in the dump: after the types that it needs, and before the views that need it.
        order.push((phase, if is_inline(entry) { whole(&plan.entries, at) } else { at }, at));
    }
    order.sort_unstable();
    order.into_iter().map(|(phase, _, at)| (phase, at)).collect()
}

/// The superuser's SQL that creates an entry's object.
fn creation(entry: &Entry) -> Result<String> {
    let (kind, owner) = (entry.kind.as_str(), quote_identifier(&entry.owner));
    let plain = entry.object.as_ref().map(|object| plain_rights(&object.address)).unwrap_or_default();
    let before = match kind {
        "SCHEMA" => {
            let public = if entry.tag == "public" { PUBLIC } else { "" };
            let name = quote_identifier(&entry.tag);
            return Ok(match entry.exists {
                true => format!("ALTER SCHEMA {name} OWNER TO {owner}; {public}"),
                false => format!("CREATE SCHEMA {name} AUTHORIZATION {owner}; {plain} {public}"),
            });
        }
        _ if WITHOUT_CODE.contains(&kind) => return Ok(entry.sql.clone()),
        _ if entry.owner.is_empty() => {
            return Err(obstacle(format!(
                "{} has no owner, so it cannot be recovered; use `cluster restore`",
                entry.title()
            )));
        }
        "INDEX" | "CONSTRAINT" | "CHECK CONSTRAINT" | "COLUMN" => USUAL_PATH.to_string(),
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
    Ok(if WITH_RIGHTS.contains(&kind) && !entry.exists { format!("{create} {plain}") } else { create })
}

pub(super) struct Builder<'a> {
    pub plan: &'a Plan,
    pub cluster: Session<'a>,
    pub report: &'a mut RecoveryReport,
}

impl Builder<'_> {
    /// Creates the objects with their rows, and locks no table that is in use. [`Self::join`] does the rest.
    pub async fn fill(&mut self, copy: Session<'_>, progress: CloneProgress<'_>) -> Result {
        let (plan, cluster) = (self.plan, self.cluster);
        cluster.run("prepare the load", FUNCTIONS).await?;
        let is_whole = plan.has("DATABASE");
        if is_whole && !plan.entries.iter().any(is_public) {
            cluster.run("prepare the load", "DROP SCHEMA public").await?;
        }
        self.create_phases(Phase::Schemas, Phase::BeforeRows).await?;
        self.create_large_objects(&plan.large_objects).await?;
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
                'r' => {
                    let inserted = relation.copy_rows(copy, cluster, &on_bytes).await?;
                    let rows = TableRows { table: relation.name.clone(), inserted, ..TableRows::default() };
                    self.report.rows.extend((inserted > 0 || relation.name != "pg_largeobject").then_some(rows));
                }
                'S' => relation.set_sequence(copy, cluster).await?,
                _ => {}
            }
            done += relation.bytes;
        }
        progress(ROWS_PERCENT as u8);
        self.create_phases(Phase::AfterRows, Phase::GrantsOnTables).await?;
        // The last phases lock tables in use, so a refresh comes before them. But it must not see rows that a policy hides.
        if plan.has("ROW SECURITY") { Ok(()) } else { self.refresh_views().await }
    }

    /// Joins the new objects to the tables in use.
    pub async fn join(&mut self) -> Result {
        self.create_phases(Phase::Attach, Phase::OnOtherTables).await?;
        if self.plan.has("ROW SECURITY") { self.refresh_views().await } else { Ok(()) }
    }

    pub async fn create_large_objects(&mut self, objects: &LargeObjects) -> Result {
        for statement in &objects.creations {
            self.cluster.run("create the large objects", statement).await?;
        }
        for statement in &objects.additions {
            self.run_or_leave_out("grant", "on a large object", statement).await?;
        }
        Ok(())
    }

    pub async fn refresh_views(&mut self) -> Result {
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

    pub async fn create_phases(&mut self, first: Phase, last: Phase) -> Result {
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
                _ if phase == Phase::Attach
                    || plan.optional.contains(&at)
                    || ["FK CONSTRAINT", "EVENT TRIGGER", "USER MAPPING"].contains(&kind) =>
                {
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

    /// For an object that depends on the cluster's present state. A foreign key or a check that some rows break still guards new rows.
    async fn create_if_possible(&mut self, entry: &Entry) -> Result<bool> {
        let Some(why) = self.attempt("create it", &creation(entry)?).await? else { return Ok(true) };
        let LeftOut { kind, name, sql } = to_create(entry);
        if let Some(validate) = entry.object.as_ref().and_then(|object| object.validate.clone()) {
            let unchecked =
                Entry { sql: format!("{} NOT VALID;", entry.sql.trim().trim_end_matches(';')), ..entry.clone() };
            if self.attempt("create it", &creation(&unchecked)?).await?.is_none() {
                let (name, what) =
                    (format!("{name} ({why})"), if entry.kind == "FK CONSTRAINT" { "foreign key" } else { "check" });
                self.report.left_out.push(LeftOut { kind: format!("validation of {what}"), name, sql: validate });
                return Ok(true);
            }
        }
        self.report.returns.retain(|one| (&one.kind, &one.name) != (&kind, &name));
        self.report.left_out.push(LeftOut { kind, name: format!("{name} ({why})"), sql });
        Ok(false)
    }

    pub async fn run_or_leave_out(&mut self, kind: &str, name: &str, statement: &str) -> Result {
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
    pub async fn attempt(&self, doing: &str, statements: &str) -> Result<Option<String>> {
        match self.cluster.run(doing, &format!("SAVEPOINT attempt; {statements}; RELEASE attempt")).await {
            Ok(_) => Ok(None),
            Err(InstanceError::ObjectRefused { why }) => {
                self.cluster.run(doing, "ROLLBACK TO attempt; RELEASE attempt").await.map(|_| Some(why))
            }
            Err(error) => Err(error),
        }
    }
}
