//! The function `take_back()` in the link's schema. It undoes the link's changes to a closed database, and needs no pgstead. The server's
//! owner calls it if the deployment is lost, and a fork calls it because the link works only for the original.

use super::error::Result;
use super::session::{Session, THIS_DATABASE};
use super::{fence, sequences, suspension};
use crate::remote::quote_literal;

/// The function runs with its caller's rights.
pub async fn ensure_function(session: &Session) -> Result<()> {
    let (link, doing) = (&session.link, "create the function take_back");
    if session.exists(doing, &format!("pg_proc WHERE oid = to_regprocedure('{link}.take_back(bool)')")).await? {
        return Ok(());
    }
    let unsubscribe = format!(
        "SELECT format('ALTER SUBSCRIPTION %1$I DISABLE; ALTER SUBSCRIPTION %1$I SET (slot_name = NONE); DROP SUBSCRIPTION %1$I', subname)
         FROM pg_subscription WHERE subdbid = {THIS_DATABASE} AND subname ~ '^{link}_'"
    );
    let [unsubscribe, restore, advance, lift] =
        [unsubscribe, suspension::restoring(link), sequences::advancing(), fence::lifting(link)]
            .map(|query| format!("FOREACH one IN ARRAY ARRAY({query}) LOOP EXECUTE one; END LOOP;\n"));
    let body =
        format!("DECLARE one text; BEGIN\n{unsubscribe}{restore}IF advance_sequences THEN {advance}END IF;\n{lift}END");
    let create = format!(
        "CREATE FUNCTION {link}.take_back(advance_sequences bool DEFAULT true) RETURNS void LANGUAGE plpgsql
           SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS {};
         REVOKE ALL ON FUNCTION {link}.take_back FROM PUBLIC",
        quote_literal(&body)
    );
    session.run(doing, &create).await
}
