//! The key `project` of a spec. The project `default` is not stored, so that older voters can read the spec.

use super::ClusterSpec;
use serde::{Deserialize, Deserializer};

/// The project of a cluster whose spec names none. It always exists.
pub const DEFAULT_PROJECT: &str = "default";

impl ClusterSpec {
    pub fn project_name(&self) -> &str {
        self.project.as_deref().unwrap_or(DEFAULT_PROJECT)
    }

    pub fn set_project(&mut self, name: &str) {
        self.project = (name != DEFAULT_PROJECT).then(|| name.to_string());
    }
}

/// Reads `default` as an absent key, so that both spellings give the same spec.
pub(super) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.filter(|name| name != DEFAULT_PROJECT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_project_is_never_stored() {
        let read = |text: &str| serde_json::from_str::<ClusterSpec>(text).unwrap();
        let spec = read(r#"{"name":"app","project":"default"}"#);
        assert_eq!((&spec, spec.project_name()), (&ClusterSpec::named("app"), "default"));
        assert!(!serde_json::to_string(&spec).unwrap().contains("project"));
        assert_eq!(read(r#"{"name":"app","project":"shop"}"#).project_name(), "shop");
        assert!(read(r#"{"name":"app","project":"My Shop"}"#).check().is_err());
    }
}
