//! What a method returns when its guest gives no answer. Each value means "unknown", as it does when a Postgres on the host is silent.

use crate::instance::{InstanceError, LoginResult};
use std::collections::BTreeSet;

pub trait Unanswered {
    fn unanswered(error: InstanceError) -> Self;
}

impl<T> Unanswered for Result<T, InstanceError> {
    fn unanswered(error: InstanceError) -> Self {
        Err(error)
    }
}

/// The text names a database.
impl<T> Unanswered for Result<T, (String, InstanceError)> {
    fn unanswered(error: InstanceError) -> Self {
        Err(("postgres".to_string(), error))
    }
}

impl Unanswered for LoginResult {
    fn unanswered(_: InstanceError) -> Self {
        Self::Unknown
    }
}

macro_rules! by_default {
    ($($kind:ident $(<$item:ident>)?),*) => {$(
        impl$(<$item>)? Unanswered for $kind$(<$item>)? {
            fn unanswered(_: InstanceError) -> Self {
                Self::default()
            }
        }
    )*};
}

type Nothing = ();
by_default!(Nothing, bool, Option<T>, Vec<T>, BTreeSet<T>);
