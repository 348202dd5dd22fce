//! Keeps a token out of events and logs when a client has put it where a name or an id belongs.

use crate::percent::decoded;

/// No name or id is longer, and every token is. The token from `pgstead init` has no prefix, so only its length gives it away.
const WORD_BYTES_MAX: usize = 63;
const MASK: &str = "<secret>";

fn ends_word(letter: char) -> bool {
    !letter.is_ascii_alphanumeric() && letter != '_' && letter != '-'
}

/// Replaces each word that may be a token.
pub fn masked(text: &str) -> String {
    let mut out = String::new();
    for piece in text.split_inclusive(ends_word) {
        let (word, end) = piece.split_at(piece.find(ends_word).unwrap_or(piece.len()));
        out.push_str(if word.len() > WORD_BYTES_MAX { MASK } else { word });
        out.push_str(end);
    }
    out
}

/// Replaces each segment of a percent-encoded path that may hold a token.
pub(crate) fn masked_path(path: &str) -> String {
    let is_secret = |segment: &str| decoded(segment).split(ends_word).any(|word| word.len() > WORD_BYTES_MAX);
    Vec::from_iter(path.split('/').map(|segment| if is_secret(segment) { MASK } else { segment })).join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_token_is_masked_and_the_longest_name_is_not() {
        let random = "5a".repeat(32);
        for token in [format!("pgs_{}_{random}", "0".repeat(32)), format!("pgstead1_{}", "eyJ-_".repeat(40)), random] {
            assert_eq!(masked(&format!("no cluster \"{token}\" é")), "no cluster \"<secret>\" é");
            let escaped: String = Vec::from_iter(token.bytes().map(|byte| format!("%{byte:02X}"))).concat();
            for segment in [format!("{token}%0D"), escaped, token] {
                assert_eq!(masked_path(&format!("/v1/tokens/{segment}/rotate")), "/v1/tokens/<secret>/rotate");
            }
        }
        let path = format!("/v1/clusters/app/roles/pgs_{}/my%20shop", "a".repeat(59));
        assert_eq!(masked(&path), path);
        assert_eq!(masked_path(&path), path);
    }
}
