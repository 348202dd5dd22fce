//! Creates, rotates and revokes access tokens.

use crate::access::tokens::AccessChange;
use crate::record::{Record, Refusal};
use crate::time::WallTime;

impl Record {
    pub(super) fn change_access(&mut self, at: WallTime, change: &AccessChange) -> Result<(), Refusal> {
        match change {
            AccessChange::Create { token } => {
                self.tokens.by_id.insert(token.id, token.clone());
                self.note(at, "token_created", format!("token {} was created", token.name), None, None);
            }
        }
        Ok(())
    }
}
