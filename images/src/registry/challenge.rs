//! Parses the `WWW-Authenticate` header (RFC 9110, section 11.6.1) for the two schemes that registries use.

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Challenge {
    Basic,
    /// A token must be fetched from the URL `realm`.
    Bearer {
        realm: String,
        service: Option<String>,
    },
}

/// Prefers Bearer, which also works without a login. Several headers are joined by commas.
pub(super) fn parse(header: &str) -> Option<Challenge> {
    let (mut scheme, mut has_basic) = (String::new(), false);
    let (mut realm, mut service) = (None, None);
    for item in split_outside_quotes(header) {
        let (before, value) = item.split_once('=').map_or((item, None), |(before, value)| (before, Some(value)));
        let mut words = before.split_whitespace();
        let key = value.and_then(|_| words.next_back());
        if let Some(word) = words.next() {
            scheme = word.to_ascii_lowercase();
            has_basic |= scheme == "basic";
        }
        match key.filter(|_| scheme == "bearer") {
            Some(key) if key.eq_ignore_ascii_case("realm") => realm = realm.or(value.map(unquote)),
            Some(key) if key.eq_ignore_ascii_case("service") => service = service.or(value.map(unquote)),
            _ => {}
        }
    }
    realm.map(|realm| Challenge::Bearer { realm, service }).or(has_basic.then_some(Challenge::Basic))
}

fn split_outside_quotes(header: &str) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let mut ends = vec![];
    for (at, c) in header.char_indices() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' if is_quoted => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => ends.push(at),
            _ => {}
        }
    }
    ends.push(header.len());
    ends.into_iter().scan(0, |start, end| Some(&header[std::mem::replace(start, end + 1)..end]))
}

fn unquote(value: &str) -> String {
    let Some(quoted) = value.trim().strip_prefix('"') else { return value.trim().to_owned() };
    let (mut text, mut chars) = (String::new(), quoted.chars());
    while let Some(c) = chars.next().filter(|c| *c != '"') {
        text.extend(if c == '\\' { chars.next() } else { Some(c) });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn bearer(realm: &str, service: Option<&str>) -> Option<Challenge> {
        Some(Challenge::Bearer { realm: realm.into(), service: service.map(Into::into) })
    }

    #[test]
    fn reads_the_challenges_that_registries_send() {
        let usual = r#"Bearer realm="https://a.example/token",service="r.example",scope="repository:a/b:pull,push""#;
        assert_eq!(parse(usual), bearer("https://a.example/token", Some("r.example")));
        assert_eq!(parse(r#"Basic realm="Registry Realm""#), Some(Challenge::Basic));
        assert_eq!(parse("BASIC"), Some(Challenge::Basic));
        assert_eq!(parse(r#"Basic realm="x", bearer Realm = https://a/t?b=c"#), bearer("https://a/t?b=c", None));
        assert_eq!(parse(r#"Negotiate abc==, Digest realm="Basic, Bearer realm=x""#), None);
        assert_eq!(parse(r#"Bearer error="invalid_token""#), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn quoted_values_survive_whatever_they_hold(realm in r#"[a-c ,="\\é]{0,12}"#, service in r#"[a-c ,="\\]{0,12}"#) {
            let quote = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
            let header = format!(r#"Basic realm="x", Bearer service="{}" , realm="{}""#, quote(&service), quote(&realm));
            prop_assert_eq!(parse(&header), bearer(&realm, Some(&service)));
        }

        #[test]
        fn no_header_yields_a_token_realm_without_naming_one(header in r#"(Bearer|Basic|realm|[ ,="\\éa]){0,16}"#) {
            let is_bearer = matches!(parse(&header), Some(Challenge::Bearer { .. }));
            prop_assert!(!is_bearer || (header.contains("Bearer") && header.contains("realm")));
        }
    }
}
