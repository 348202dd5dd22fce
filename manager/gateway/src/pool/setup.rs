//! The settings of a pooled client, in the forms that a change of client needs. They are worked out once, after a probe.

use super::statements::Context;
use crate::protocol::messages::{self, Oid};
use crate::state::{SessionState, Settings, shorten};
use sha2::{Digest, Sha256};

/// The prepared statement that sets one setting.
pub const SET: &str = "pgstead_set";
pub const APPLICATION_NAME: &[u8] = b"application_name";
pub const IDLE_TIMEOUT: &[u8] = b"idle_session_timeout";
/// A timeout below this could cancel a reset on a busy host.
const TIMEOUT_MS_MIN: u64 = 1000;

/// The users that a session has after a reset.
#[derive(Clone)]
pub struct LoginUsers {
    /// Not its name, which can change, or pass to another role, while the session lasts.
    pub session_user: Option<Oid>,
    /// The login has switched to another role, for example by `ALTER ROLE … SET role`.
    pub has_role: bool,
}

impl LoginUsers {
    fn is_reset_to(&self, name: &[u8], value: &[u8]) -> bool {
        name == b"role" && value == b"none" && !self.has_role
    }
}

pub struct Setup {
    pub settings: Settings,
    /// Binds and Executes of [`SET`]. `None` if setting or resetting these settings can fail, and so must be awaited.
    pub quick: Option<Vec<u8>>,
    /// A digest of the built-in settings.
    pub context: Context,
    /// The names of all settings that a login does not have.
    pub own_names: Vec<Vec<u8>>,
    pub has_application_name: bool,
    pub has_idle_timeout: bool,
}

impl Setup {
    /// The settings that a probe has found. The login's own session user is left out, because every reset brings it back.
    pub fn found(state: &SessionState, users: &LoginUsers) -> Self {
        let is_own = users.session_user.is_some() && state.session_user == users.session_user;
        Self::new(if is_own { state.settings.without(b"session_authorization") } else { state.settings.clone() }, users)
    }

    pub(super) fn new(settings: Settings, users: &LoginUsers) -> Self {
        let needed = || settings.pairs().filter(|(name, value)| !users.is_reset_to(name, value));
        let is_quick = needed().all(|(name, value)| is_harmless(name, value));
        let quick = is_quick.then(|| needed().flat_map(|(name, value)| set(name, value)).collect());
        let built_in = needed().filter(|(name, _)| is_built_in(name));
        let context = Context::Settings(shorten(
            built_in.fold(Sha256::new(), |all, (name, value)| all.chain_update([name, b"\0", value, b"\0"].concat())),
        ));
        let own_names = needed().map(|(name, _)| name.to_vec()).collect();
        let has_application_name = settings.pairs().any(|(name, _)| name == APPLICATION_NAME);
        let has_idle_timeout = settings.pairs().any(|(name, value)| name == IDLE_TIMEOUT && value != b"0");
        Self { settings, quick, context, own_names, has_application_name, has_idle_timeout }
    }

    /// Whether both have the same built-in settings. A probe finds custom settings only by the names that it was given.
    pub fn agrees_with(&self, other: &Self) -> bool {
        self.context == other.context
    }
}

/// The Bind and Execute that set one setting.
pub fn set(name: &[u8], value: &[u8]) -> Vec<u8> {
    [messages::bind(SET, &[name, value]), messages::execute()].concat()
}

fn is_built_in(name: &[u8]) -> bool {
    !name.contains(&b'.') && name != APPLICATION_NAME
}

fn is_harmless(name: &[u8], value: &[u8]) -> bool {
    let milliseconds = || std::str::from_utf8(value).ok()?.parse::<u64>().ok();
    match name {
        // Other characters depend on the client's encoding.
        _ if !name.is_ascii() || !value.is_ascii() => false,
        b"session_authorization" | b"temp_buffers" => false,
        b"default_transaction_isolation" | b"default_transaction_deferrable" => {
            !matches!(value, b"serializable" | b"on")
        }
        b"statement_timeout" | b"transaction_timeout" => {
            milliseconds().is_some_and(|ms| ms == 0 || ms >= TIMEOUT_MS_MIN)
        }
        _ => true,
    }
}
