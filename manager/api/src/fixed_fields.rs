//! The fields of a spec that cannot change, such as `name` and `owner`. A change may repeat their present values, so that the spec of
//! a `GET` can be edited and sent back.

use crate::apply::wanted::how_to_change;
use crate::problem::{Code, Problem};
use crate::spec_change::SpecChange;
use pgstead_types::json;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::keys::{MayChange, names_of_keys};
use serde_json::{Map, Value};

/// Reads the body of a request that changes the spec `held`.
pub(crate) fn read_change(mut body: Map<String, Value>, held: &ClusterSpec) -> Result<SpecChange, Problem> {
    for name in names_of_keys(MayChange::Never) {
        let Some(value) = body.remove(name) else { continue };
        // Compared as specs, because a spec does not write every default.
        let mut asked = json::to_value(held).expect("a spec is plain JSON");
        asked[name] = value;
        if !json::from_value::<ClusterSpec>(&asked).is_ok_and(|asked| asked == *held) {
            let advice = how_to_change(name, &held.name);
            let why =
                format!("{name} of a cluster cannot be changed; expected its present value, or no such field{advice}");
            return Err(Problem::new(Code::Invalid, why));
        }
    }
    let change = crate::extract::from_fields::<SpecChange>(body)?;
    change.check_size(held).map_err(|why| Problem::new(Code::Invalid, why))?;
    Ok(change)
}
