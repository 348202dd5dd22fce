//! Checks an ID token, and reads the person from its claims. Each error says why the token is refused.

use super::signatures;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use pgstead_api::sso::Person;
use pgstead_types::access::sso::Provider;
use serde_json::Value;

/// The standard's limit.
const SUBJECT_BYTES_MAX: usize = 255;

/// The public keys of a key set, with their ids. A key of an unknown kind does not spoil the others.
pub(super) fn signing_keys(set: &Value) -> Vec<(Option<String>, DecodingKey)> {
    let usable = |key: &Value| {
        let jwk: Jwk = serde_json::from_value(key.clone()).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let signs = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
        (signs && key.family() != AlgorithmFamily::Hmac).then_some((jwk.common.key_id, key))
    };
    set["keys"].as_array().into_iter().flatten().filter_map(usable).collect()
}

/// Returns the token's claims. `client_id` is the client that has made this login. The device flow has no nonce.
pub(super) fn verify(
    token: &str,
    keys: &Value,
    issuer: &str,
    client_id: &str,
    nonce: Option<&str>,
) -> Result<Value, String> {
    signatures::install();
    let header = jsonwebtoken::decode_header(token).ok().filter(|header| header.alg.family() != AlgorithmFamily::Hmac);
    let header = header.ok_or("it is not signed with a public key; let the provider sign it with RS256 or ES256")?;
    let mut rules = Validation::new(header.alg);
    rules.set_issuer(&[issuer]);
    rules.set_audience(&[client_id]);
    rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    rules.validate_nbf = true;
    let mut fault = ErrorKind::InvalidSignature;
    for (id, key) in signing_keys(keys) {
        if key.family() != header.alg.family() || (header.kid.is_some() && id.is_some() && header.kid != id) {
            continue;
        }
        match jsonwebtoken::decode::<Value>(token, &key, &rules).map_err(|error| error.into_kind()) {
            Ok(token) => return check_purpose(&token.claims, client_id, nonce).map(|()| token.claims),
            Err(ErrorKind::InvalidSignature) => {}
            Err(other) => fault = other,
        }
    }
    Err(match fault {
        ErrorKind::InvalidSignature => "none of the provider's published keys has signed it".to_string(),
        ErrorKind::ExpiredSignature => "it has expired; compare the clocks of the provider and the hosts".to_string(),
        ErrorKind::ImmatureSignature => {
            "it is not valid yet; compare the clocks of the provider and the hosts".to_string()
        }
        ErrorKind::InvalidIssuer => format!("it is from another issuer than {issuer}"),
        ErrorKind::InvalidAudience => another_client(client_id),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("it has no valid claim {claim}")
        }
        _ => "it cannot be read".to_string(),
    })
}

fn another_client(client_id: &str) -> String {
    format!("it is for another client than {client_id}")
}

fn check_purpose(claims: &Value, client_id: &str, nonce: Option<&str>) -> Result<(), String> {
    if claims.get("azp").is_some_and(|party| party.as_str() != Some(client_id)) {
        return Err(another_client(client_id));
    }
    if nonce.is_some() && claims["nonce"].as_str() != nonce {
        return Err("its nonce is that of another login; log in again".to_string());
    }
    Ok(())
}

pub(super) fn has_groups(claims: &Value, provider: &Provider) -> bool {
    groups(claims, &provider.groups_claim).is_some()
}

pub(super) fn is_complete(claims: &Value, provider: &Provider) -> bool {
    has_groups(claims, provider) && name(claims).is_some() && !has_unverified_group(claims, provider)
}

/// An address may stand for a group. It gives a role then, so the provider's silence about it is not enough.
fn has_unverified_group(claims: &Value, provider: &Provider) -> bool {
    let is_verified = claims["email_verified"] == true || claims["email_verified"] == "true";
    provider.groups_claim == "email" && has_groups(claims, provider) && !is_verified
}

/// The claims of the ID token win.
pub(super) fn add_userinfo(claims: &mut Value, mut userinfo: Value) -> Result<(), String> {
    if userinfo["sub"] != claims["sub"] {
        return Err("the provider's userinfo is about another person".to_string());
    }
    if let (Some(all), Some(own)) = (userinfo.as_object_mut(), claims.as_object_mut()) {
        all.append(own);
    }
    *claims = userinfo;
    Ok(())
}

pub(super) fn person(claims: &Value, provider: &Provider) -> Result<Person, String> {
    let is_plain =
        |subject: &&str| (1..=SUBJECT_BYTES_MAX).contains(&subject.len()) && !subject.contains(char::is_control);
    let subject = claims["sub"].as_str().filter(is_plain).ok_or("it has no valid claim sub")?;
    if has_unverified_group(claims, provider) {
        let why =
            "its e-mail address is not marked as verified, so it gives no role; verify the address at the provider";
        return Err(why.to_string());
    }
    let groups = groups(claims, &provider.groups_claim);
    if groups.is_none() && claims["_claim_names"].get(provider.groups_claim.as_str()).is_some() {
        let why = "it only links to the person's groups, as there are too many; let the provider send only the client's groups";
        return Err(why.to_string());
    }
    Ok(Person { subject: subject.to_string(), name: name(claims).unwrap_or(subject).to_string(), groups })
}

/// Anybody may claim an address that the provider calls unverified.
fn name(claims: &Value) -> Option<&str> {
    let text = |claim: &str| claims[claim].as_str().filter(|text| !text.is_empty());
    let is_unverified = claims["email_verified"] == false || claims["email_verified"] == "false";
    text("email").filter(|_| !is_unverified).or(text("preferred_username")).or(text("upn"))
}

/// The claim's name may be a URL, which has dots, or a path with dots between its steps. A single group may come without a list, and
/// several as the keys of an object.
fn groups(claims: &Value, claim: &str) -> Option<Vec<String>> {
    match claims.get(claim).or_else(|| claim.split('.').try_fold(claims, |within, step| within.get(step)))? {
        Value::String(group) => Some(vec![group.clone()]),
        Value::Array(all) => Some(all.iter().filter_map(Value::as_str).map(str::to_string).collect()),
        Value::Object(all) => Some(all.keys().cloned().collect()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(claims: &Value, claim: &str) -> Result<(String, Option<Vec<String>>), String> {
        let provider = Provider { groups_claim: claim.into(), ..Provider::default() };
        person(claims, &provider).map(|person| (person.name, person.groups))
    }

    #[test]
    fn groups_and_names_are_found_where_providers_put_them() {
        let claims = json!({ "sub": "7", "email": "boss@example.com", "email_verified": false, "preferred_username": "ada",
            "groups": "dba", "urn:roles": { "dba": { "1": "example.com" } },
            "https://example.com/groups": ["dba", 5], "realm_access": { "roles": ["dba"] } });
        for claim in ["groups", "urn:roles", "https://example.com/groups", "realm_access.roles"] {
            assert_eq!(read(&claims, claim), Ok(("ada".to_string(), Some(vec!["dba".to_string()]))), "{claim}");
        }
        assert_eq!(read(&json!({ "sub": "7", "email": "" }), "groups"), Ok(("7".to_string(), None)));
        let linked = json!({ "sub": "7", "_claim_names": { "groups": "src1" } });
        assert!(read(&linked, "groups").unwrap_err().contains("too many"));
        assert!(read(&json!({ "sub": "a\nb" }), "groups").is_err());
    }

    #[test]
    fn only_a_verified_address_is_a_group() {
        let claims = |verified: &Value| json!({ "sub": "7", "email": "ada@example.com", "email_verified": verified, "hd": "example.com" });
        for verified in [json!(true), json!("true")] {
            assert_eq!(read(&claims(&verified), "email").unwrap().1.unwrap(), ["ada@example.com"]);
        }
        for verified in [json!(false), json!("false"), Value::Null] {
            assert!(read(&claims(&verified), "email").unwrap_err().contains("not marked as verified"), "{verified}");
            assert_eq!(read(&claims(&verified), "hd").unwrap().1.unwrap(), ["example.com"]);
        }
    }

    #[test]
    fn userinfo_only_adds_claims_of_the_same_person() {
        let mut claims = json!({ "sub": "7", "email": "ada@example.com" });
        assert!(add_userinfo(&mut claims, json!({ "sub": "8", "groups": ["dba"] })).is_err());
        add_userinfo(&mut claims, json!({ "sub": "7", "email": "other", "groups": ["dba"] })).unwrap();
        assert_eq!(claims, json!({ "sub": "7", "email": "ada@example.com", "groups": ["dba"] }));
    }
}
