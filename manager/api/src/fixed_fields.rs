//! The fields of a spec that cannot change, such as `name` and `owner`. A change may repeat their present values, so that the spec of
//! a `GET` can be edited and sent back.

use crate::problem::{Code, Problem};
use crate::spec_change::SpecChange;
use crate::view::SpecSchema;
use pgstead_types::spec::ClusterSpec;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;
use utoipa::PartialSchema;

/// The fields that a spec has and a change has not.
static FIXED: LazyLock<Vec<String>> = LazyLock::new(|| {
    let (spec, change) = (json!(SpecSchema::schema()), json!(SpecChange::schema()));
    let names = spec["properties"].as_object().into_iter().flat_map(Map::keys);
    names.filter(|name| change["properties"].get(name.as_str()).is_none()).cloned().collect()
});

/// Reads the body of a request that changes the spec `held`.
pub(crate) fn read_change(mut body: Map<String, Value>, held: &ClusterSpec) -> Result<SpecChange, Problem> {
    for name in FIXED.iter() {
        let Some(value) = body.remove(name) else { continue };
        // Compared as specs, because a spec does not write every default.
        let mut asked = json!(held);
        asked[name] = value;
        if !serde_json::from_value::<ClusterSpec>(asked).is_ok_and(|asked| asked == *held) {
            let why = format!("{name} of a cluster cannot be changed; expected its present value, or no such field");
            return Err(Problem::new(Code::Invalid, why));
        }
    }
    let change = crate::extract::from_fields::<SpecChange>(body)?;
    change.check_size(held).map_err(|why| Problem::new(Code::Invalid, why))?;
    Ok(change)
}

/// Adds these fields to the description of a change.
pub(crate) fn describe(api: &mut Value) {
    let schemas = &mut api["components"]["schemas"];
    // A restore changes the spec of a backup, and does not take these fields.
    schemas["SpecOverrides"] = schemas["SpecChange"].clone();
    let choices = schemas.pointer_mut("/RestoreBody/properties/spec/oneOf").and_then(Value::as_array_mut);
    for reference in choices.into_iter().flatten().filter_map(|choice| choice.get_mut("$ref")) {
        *reference = "#/components/schemas/SpecOverrides".into();
    }
    for name in FIXED.iter() {
        let kind = schemas["ClusterSpec"]["properties"][name]["type"].clone();
        let text = "Cannot be changed. If it is given, it must have its present value.";
        schemas["SpecChange"]["properties"][name] = json!({ "type": kind, "description": text });
    }
}
