//! Reads users' relations without a superuser's rights. Planning a query runs the immutable functions in the table's indexes, so an owner
//! could otherwise run code as the link's superuser. That code could undo `SET ROLE`, but cannot leave a `SECURITY DEFINER` function.

use super::error::Result;
use super::logins::Login;
use super::session::{SLOW_TIME_MAX, Session, text_array};
use std::collections::BTreeSet;

const DOING: &str = "read a table or a sequence";

impl Session {
    /// Prepares [`Session::read_and_roll_back`] for these relations. Call it outside a transaction.
    pub async fn allow_reading(&self, relations: &BTreeSet<String>) -> Result<()> {
        if !self.is_link_admin {
            return Ok(());
        }
        let role = Login::Applier.role(&self.link);
        self.grant("SELECT", relations, &role).await?;
        if self.exists(DOING, "pg_proc WHERE proname = 'confined' AND pronamespace = pg_my_temp_schema()").await? {
            return Ok(());
        }
        let create = format!(
            "CREATE FUNCTION pg_temp.confined(text[]) RETURNS SETOF text SECURITY DEFINER LANGUAGE plpgsql AS
               'DECLARE one text; BEGIN FOREACH one IN ARRAY $1 LOOP RETURN QUERY EXECUTE one; END LOOP; END';
             ALTER FUNCTION pg_temp.confined(text[]) OWNER TO {role}"
        );
        self.run(DOING, &create).await
    }

    /// Runs queries with one column of type `text` in the open transaction. The rollback undoes any setting that an owner's code has made.
    pub async fn read_and_roll_back(&self, queries: &[String]) -> Result<Vec<String>> {
        let read = match self.is_link_admin {
            true => format!("SELECT pg_temp.confined({})", text_array(queries)),
            false => queries.join("; "),
        };
        Ok(self.rows_within::<1>(DOING, &format!("{read}; ROLLBACK"), SLOW_TIME_MAX).await?.concat())
    }

    pub async fn read(&self, relations: &[String], queries: &[String]) -> Result<Vec<String>> {
        self.allow_reading(&relations.iter().cloned().collect()).await?;
        self.run(DOING, "BEGIN READ ONLY").await?;
        self.read_and_roll_back(queries).await
    }

    /// The first value of one query on one relation. It is empty for NULL and for no row.
    pub async fn read_one(&self, relation: &str, query: String) -> Result<String> {
        Ok(self.read(&[relation.to_string()], &[query]).await?.into_iter().next().unwrap_or_default())
    }

    pub async fn has_rows(&self, table: &str) -> Result<bool> {
        Ok(self.read_one(table, format!("SELECT EXISTS (SELECT FROM ONLY {table})::text")).await? != "false")
    }
}
