//! Creates large objects of the copy in the running cluster, without their contents. Those are the rows of `pg_largeobject`.

use super::session::{Result, Session};
use serde::{Deserialize, Serialize};

pub(super) const PAGES: u32 = 2613;
pub(super) const METADATA: u32 = 2995;

/// `SET ROLE` is enough here, because `lo_create` runs no user's code. Unlike `ALTER … OWNER`, it needs no lock for each object.
const CREATIONS: &str = "SELECT format('SET ROLE %s; SELECT count(lo_create(id)) FROM unnest(%L::oid[]) id
      WHERE NOT EXISTS (SELECT FROM pg_largeobject_metadata WHERE oid = id); SET role = none', lomowner::regrole, array_agg(oid))
    FROM asked GROUP BY lomowner, oid::int8 / 10000";
const ADDITIONS: &str = "SELECT format('GRANT %s ON LARGE OBJECT %s TO %s%s;', privilege_type, oid,
      coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM asked, aclexplode(lomacl) WHERE grantee <> lomowner
    UNION ALL SELECT format('COMMENT ON LARGE OBJECT %s IS %L;', objoid, description)
    FROM asked JOIN pg_description ON (classoid, objoid) = ('pg_largeobject'::regclass::oid, oid)";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct LargeObjects {
    /// These statements pass over the objects that exist.
    pub creations: Vec<String>,
    /// Grants and comments.
    pub additions: Vec<String>,
}

impl LargeObjects {
    /// Adds those whose row in `pg_largeobject_metadata` meets `condition`.
    pub async fn add(&mut self, copy: Session<'_>, condition: &str) -> Result {
        let (doing, asked) = (
            "list the large objects",
            format!("WITH asked AS (SELECT * FROM pg_largeobject_metadata WHERE {condition})"),
        );
        self.creations.extend(copy.run(doing, &format!("{asked} {CREATIONS}")).await?);
        self.additions.extend(copy.run(doing, &format!("{asked} {ADDITIONS}")).await?);
        Ok(())
    }
}
