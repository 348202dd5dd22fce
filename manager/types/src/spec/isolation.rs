//! Checks how the keys `runtime`, `image` and `egress` of a spec go together.

use super::runtime::{EGRESS_MAX, Environment, Runtime};
use super::{ClusterSpec, SpecError, check_name};
use crate::Bytes;

const VM_MEMORY_MIN: Bytes = Bytes(768 << 20);

impl ClusterSpec {
    /// The runtime and image that the spec asks for. An image without a runtime means a container.
    pub fn environment(&self) -> Environment {
        let implied = Runtime::implied_by(self.image.as_ref());
        Environment { runtime: self.runtime.unwrap_or(implied), image: self.image.clone() }
    }

    pub fn is_isolated(&self) -> bool {
        self.runtime.map_or(self.image.is_some(), |runtime| runtime != Runtime::Process)
    }

    pub fn is_in_vm(&self) -> bool {
        self.runtime == Some(Runtime::Vm)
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
                    "the runtime process uses the host's packages; remove the image (--image none), or choose container",
                );
            }
        }
        if self.is_in_vm() {
            self.check_vm()?;
        }
        if self.egress.len() > EGRESS_MAX {
            return refuse("egress", &format!("there are too many destinations; expected at most {EGRESS_MAX}"));
        }
        if !self.egress.is_empty() && !self.is_isolated() {
            return refuse(
                "egress",
                "the runtime process does not limit connections; remove egress (--egress none), or choose container",
            );
        }
        Ok(())
    }

    fn check_vm(&self) -> Result<(), SpecError> {
        let refuse = |key, why: &str| Err(SpecError::OutOfBounds { key, why: why.to_string() });
        if self.image.is_none() {
            return refuse("runtime", "a microVM takes its programs from an image; name one with --image");
        }
        if !self.log.is_default() {
            return refuse("log", "a microVM passes on only its text log; remove this table, or choose container");
        }
        if self.wal_volume_size.is_some() {
            return refuse("wal_volume_size", "a microVM keeps data and WAL on one disk; remove this key");
        }
        if self.memory.is_some_and(|memory| memory.0 < VM_MEMORY_MIN) {
            return refuse("memory", &format!("a microVM also holds a kernel; expected at least {VM_MEMORY_MIN}"));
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
        assert_eq!(of(r#""image":"gis","runtime":"vm","memory":"1GB""#).check(), Ok(()));
        for keys in ["", r#","image":"gis","memory":"512MB""#, r#","image":"gis","wal_volume_size":"1GB""#] {
            let refusal = of(&format!(r#""runtime":"vm"{keys}"#)).check().unwrap_err();
            assert!(refusal.to_string().contains("microVM"), "{refusal}");
        }
    }
}
