//! Reads a backend's header `fly-replay`, and writes the header `fly-replay-src` for the next backend.

use pgstead_types::WallTime;
use std::net::SocketAddr;

const BYTES_MAX: usize = 4096;

/// A backend's wish, such as `region=eu;state=captured_write`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplayOrder {
    /// In the order of preference. `leader` stands for the leader's region, and `any` for the nearest one.
    pub regions: Vec<String>,
    /// The request must not return to the backend that asked.
    pub elsewhere: bool,
    /// The next backend gets it unchanged.
    state: Option<String>,
}

impl ReplayOrder {
    /// Ignores unknown fields, except those that would choose another server than the gateway does.
    pub fn parse(header: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(header).ok().filter(|text| text.is_ascii() && text.len() <= BYTES_MAX);
        let text = text.ok_or(format!("a backend's fly-replay is not ASCII, or has over {BYTES_MAX} bytes"))?;
        let mut order = Self::default();
        let mut is_quoted = false;
        let ends_field = |letter: char| {
            is_quoted ^= letter == '"';
            letter == ';' && !is_quoted
        };
        for (name, value) in text.split(ends_field).filter_map(|field| field.split_once('=')) {
            let plain = value.trim().trim_matches('"');
            match name.trim().to_ascii_lowercase().as_str() {
                "region" => {
                    let names = plain.split(',').map(str::trim).filter(|region| !region.is_empty());
                    order.regions = names.map(str::to_string).collect();
                }
                "elsewhere" => order.elsewhere = plain == "true",
                "state" => order.state = Some(value.trim().to_string()),
                name @ ("instance" | "app") => {
                    return Err(format!(
                        "a backend's fly-replay has {name}=, which is not supported; expected region="
                    ));
                }
                _ => {}
            }
        }
        match (order.regions.is_empty(), order.elsewhere) {
            (true, false) => {
                Err("a backend's fly-replay names no region; expected region=leader or region=NAME".into())
            }
            (true, true) => Ok(Self { regions: vec!["any".to_string()], ..order }),
            (false, _) => Ok(order),
        }
    }

    /// Says which backend asked for the replay. `t` is in microseconds since 1970.
    pub fn source(&self, backend: SocketAddr, region: &str, now: WallTime) -> String {
        let state = self.state.as_ref().map(|state| format!(";state={state}")).unwrap_or_default();
        format!("instance={backend};region={region};t={}{state}", now.0.saturating_mul(1000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn the_forms_that_middlewares_send_are_read() {
        let parse = |text: &str| ReplayOrder::parse(text.as_bytes());
        let order = parse("region=eu;state=captured_write").unwrap();
        let source = order.source(([10, 0, 2, 21], 3000).into(), "us", WallTime(7));
        assert_eq!(source, "instance=10.0.2.21:3000;region=us;t=7000;state=captured_write");
        assert_eq!(parse(" Region = \"eu, any\" ; timeout=5s;").unwrap().regions, ["eu", "any"]);
        assert_eq!(parse("state=\"a;b\";region=eu").unwrap().state.as_deref(), Some("\"a;b\""));
        assert!(parse("elsewhere=true").is_ok_and(|order| order.elsewhere && order.regions == ["any"]));
        assert!(parse("region=;state=x").unwrap_err().contains("names no region"));
        assert!(parse("region=eu;app=other").unwrap_err().contains("app="));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(26), ..ProptestConfig::default() })]
        #[test]
        fn every_order_that_is_read_names_a_region(text in "(region|state|elsewhere|true|[=;,\" é]|[a-z]){0,12}") {
            if let Ok(order) = ReplayOrder::parse(text.as_bytes()) {
                prop_assert!(!order.regions.is_empty() && !order.regions.contains(&String::new()));
            }
        }
    }
}
