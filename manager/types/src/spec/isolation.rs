//! Checks how the keys `runtime`, `image` and `egress` of a spec go together.

use super::runtime::{EGRESS_MAX, Environment, Runtime};
use super::{ClusterSpec, SpecError, check_name};

impl ClusterSpec {
    /// The runtime and image that the spec asks for. An image without a runtime means a container.
    pub fn environment(&self) -> Environment {
        let implied = if self.image.is_some() { Runtime::Container } else { Runtime::Process };
        Environment { runtime: self.runtime.unwrap_or(implied), image: self.image.clone() }
    }

    pub fn is_isolated(&self) -> bool {
        self.runtime.map_or(self.image.is_some(), |runtime| runtime != Runtime::Process)
    }

    /// Whether the spec has a key that needs the record format `RUNTIMES`.
    pub fn names_runtime_keys(&self) -> bool {
        self.runtime.is_some() || self.image.is_some() || !self.egress.is_empty()
    }

    pub(super) fn check_runtime(&self) -> Result<(), SpecError> {
        let refuse = |key, why: &str| Err(SpecError::OutOfBounds { key, why: why.to_string() });
        if let Some(image) = &self.image {
            if image.contains(['/', ':']) {
                return refuse(
                    "image",
                    "expected the name of an added image, not a reference; run `pgstead image add NAME REFERENCE` first",
                );
            }
            check_name("image name", image)?;
            if !self.is_isolated() {
                return refuse(
                    "image",
                    "the runtime process uses the host's packages; remove the image, or choose container",
                );
            }
        }
        if self.egress.len() > EGRESS_MAX {
            return refuse("egress", &format!("there are too many destinations; expected at most {EGRESS_MAX}"));
        }
        if !self.egress.is_empty() && !self.is_isolated() {
            return refuse(
                "egress",
                "the runtime process does not limit connections; remove egress, or choose container",
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_means_a_container_and_a_process_has_neither_image_nor_egress() {
        let of = |keys: &str| serde_json::from_str::<ClusterSpec>(&format!(r#"{{"name":"app",{keys}}}"#)).unwrap();
        assert_eq!(of(r#""image":"gis""#).environment().runtime, Runtime::Container);
        assert_eq!(of(r#""image":"gis","egress":["db:5432"]"#).check(), Ok(()));
        for keys in [r#""image":"gis","runtime":"process""#, r#""egress":["db"]"#, r#""image":"postgres:17""#] {
            assert!(of(keys).check().is_err(), "{keys}");
        }
    }
}
