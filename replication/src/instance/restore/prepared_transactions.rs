//! Handles prepared transactions that came with restored or forked data. No transaction manager knows the new cluster, so these
//! transactions hold their locks until an operator commits them or rolls them back.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use pgstead_types::WallTime;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreparedTransaction {
    database: String,
    /// The transaction's identifier, in the encoding of its database, which may not be UTF-8.
    gid: Vec<u8>,
}

impl PreparedTransaction {
    /// Parses `<gid in hexadecimal> <database>`.
    fn parse(row: &str) -> Option<Self> {
        let (hex, database) = row.split_once(' ')?;
        let gid = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok());
        Some(Self { database: database.to_string(), gid: gid.collect::<Option<_>>()? })
    }
}

impl std::fmt::Display for PreparedTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "'{}' in database {}", String::from_utf8_lossy(&self.gid), self.database)
    }
}

const ROWS: &str = "SELECT encode(textsend(gid), 'hex') || ' ' || database FROM pg_prepared_xacts";

impl Instance {
    /// Lists the prepared transactions of restored data, oldest first. Replay must have finished, and Postgres must be down.
    pub async fn restored_prepared(&self) -> Result<Vec<PreparedTransaction>, InstanceError> {
        // The shutdown checkpoint has written a file for each prepared transaction, so an empty `pg_twophase` means that there are none.
        let files = pgstead_nofollow::read_dir(self.config().data_dir.join("pg_twophase"));
        if files.is_ok_and(|mut files| files.next().is_none()) {
            return Ok(Vec::new());
        }
        let query = format!("{ROWS} ORDER BY prepared");
        let rows = self.list_single_user("list the prepared transactions", "template1", &query).await?;
        Ok(rows.iter().filter_map(|row| PreparedTransaction::parse(row)).collect())
    }

    /// Rolls back prepared transactions in restored data. This is only for restore drills, because the source may have committed them.
    pub async fn roll_back_restored(&self, prepared: &[PreparedTransaction]) -> Result<(), InstanceError> {
        for of_database in prepared.chunk_by(|one, next| one.database == next.database) {
            let statement = |one: &PreparedTransaction| {
                let escaped: Vec<String> = one.gid.iter().map(|byte| format!("\\x{byte:02x}")).collect();
                format!("ROLLBACK PREPARED E'{}'\n", escaped.concat())
            };
            let statements: String = of_database.iter().map(statement).collect();
            self.run_single_user("roll back the prepared transactions", &of_database[0].database, &[], &statements)
                .await?;
        }
        Ok(())
    }

    /// Lists the transactions that were prepared before `time` on the running Postgres, oldest first.
    pub async fn prepared_before(&self, time: WallTime) -> Result<Vec<PreparedTransaction>, InstanceError> {
        let query = format!("{ROWS} WHERE prepared < to_timestamp({} / 1000.0) ORDER BY prepared", time.0);
        let rows = Sql::connect(&self.config()).await?.values("list the prepared transactions", &query).await?;
        Ok(rows.iter().flatten().filter_map(|row| PreparedTransaction::parse(row)).collect())
    }
}
