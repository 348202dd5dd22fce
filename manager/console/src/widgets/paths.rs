//! The addresses of pages. Names come from users, so each is encoded.

use pgstead_api::percent::encode;

pub(crate) fn cluster(name: &str) -> String {
    format!("/ui/clusters/{}", encode(name))
}

/// A tab or a form of a cluster, such as `backups`.
pub(crate) fn cluster_page(name: &str, page: &str) -> String {
    format!("{}/{page}", cluster(name))
}

pub(crate) fn host(name: &str) -> String {
    format!("/ui/hosts/{}", encode(name))
}

/// Appends the parameters that have a value.
pub(crate) fn with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs: Vec<String> = given.map(|(name, value)| format!("{name}={}", encode(value))).collect();
    if pairs.is_empty() { path.to_string() } else { format!("{path}?{}", pairs.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_change_the_address_around_it() {
        assert_eq!(cluster_page("a/../b?c", "logs"), "/ui/clusters/a%2F..%2Fb%3Fc/logs");
        assert_eq!(with_query("/ui/events", &[("by", ""), ("cluster", "a&b=c")]), "/ui/events?cluster=a%26b%3Dc");
        assert_eq!(with_query("/ui/events", &[("by", "")]), "/ui/events");
    }
}
