//! A cluster's spec, as the API's description shows it. The texts are in the table of keys.

use crate::schema;
use pgstead_types::spec::keys::*;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

macro_rules! spec_schema {
    ($(
        $(#[doc = $doc:tt])+ #[serde $serde:tt] $(#[schema($($schema:tt)*)])?
        $key:ident: $kind:ty $(= $default:expr)?, $may_change:ident $(since $format:ident)?
        $(=> $(#[doc = $change_doc:tt])+ $rule:ident $change:ty $(as $form:ty)?)?;
    )*) => {
        /// The desired state of a cluster. Unknown keys are refused. Mirrors `pgstead_types::spec::ClusterSpec`.
        #[derive(Serialize, ToSchema)]
        #[schema(as = ClusterSpec)]
        #[serde(deny_unknown_fields)]
        pub struct SpecSchema {
            /// 1 to 40 lower-case letters, digits and hyphens, beginning with a letter. Unique in the deployment.
            name: String,
            $($(#[doc = $doc])+ #[schema(required = false $(, $($schema)*)?)] $key: $kind,)*
        }
    };
}
pgstead_types::spec_keys!(spec_schema);
