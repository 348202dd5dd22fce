//! The witness in the record: its token, its place, its key, and its removal.

use super::access_tokens::founded;
use super::node_keys::{self, refusal};
use super::*;
use crate::access::tokens::FOUNDING;
use crate::network::settings::NetworkChange;

const AT: WallTime = WallTime(0);
const TOKEN: TokenId = TokenId::from_u128(100);

pub(super) fn witness() -> WitnessRecord {
    WitnessRecord {
        id: NodeId::from_u128(70),
        name: "w".into(),
        host: "h".into(),
        port: 7480,
        region: "third".into(),
        zone: "a".into(),
        root_pem: "root".into(),
        key: Secret::new("sealing-key"),
        joined_at: AT,
    }
}

fn new_token(id: TokenId) -> Command {
    let (secret_sha256, expires_at) = ("hash".to_string(), WallTime(1));
    Command::Network { at: AT, change: NetworkChange::AddWitnessToken { id, secret_sha256, expires_at, by: FOUNDING } }
}

fn admission(witness: WitnessRecord) -> Command {
    Command::Network { at: AT, change: NetworkChange::AdmitWitness { token: TOKEN, witness } }
}

fn with_token() -> Record {
    let mut record = Record { deployment: founded().deployment, ..node_keys::enforced() };
    assert!(refusal(&mut record, &new_token(TOKEN)).contains("upgrade the hosts first"));
    record.form = OPERATOR;
    record.apply(&new_token(TOKEN)).unwrap();
    record
}

#[test]
fn a_witness_token_admits_one_witness_at_a_third_place_and_no_node() {
    let mut record = with_token();
    let as_node = Command::AdmitNodeWithKey { at: AT, token: TOKEN, node: node(9), root_pem: "root".into() };
    assert!(refusal(&mut record, &as_node).contains("for a witness"));
    let near = WitnessRecord { region: node(1).region, zone: node(1).zone, ..witness() };
    assert!(refusal(&mut record, &admission(near)).contains("third place"));
    assert!(record.apply(&admission(WitnessRecord { name: "n1".into(), ..witness() })).is_err());

    record.apply(&admission(witness())).unwrap();
    record.apply(&admission(WitnessRecord { key: Secret::new("another"), ..witness() })).unwrap();
    assert_eq!(record.witness, Some(witness()), "a repeated request keeps the key");
    assert!(refusal(&mut record, &new_token(TokenId::from_u128(101))).contains("node remove w"));
    assert!(!record.listed_keys().roots.contains_key(&witness().id));
    assert!(!serde_json::to_string(&record.directory()).unwrap().contains("sealing-key"));
}

#[test]
fn a_removal_and_a_recovery_both_end_the_witness_for_good() {
    let (recovery, lost) = (crate::RecoveryId::from_u128(1), BTreeSet::new());
    let recovered =
        Command::RecoverQuorum { at: AT, recovery, node: node(1).id, by: "me".into(), lost, skips_events: true };
    for end in [Command::RemoveNode { at: AT, node: witness().id }, recovered] {
        let mut record = with_token();
        record.apply(&admission(witness())).unwrap();
        record.apply(&end).unwrap();
        assert!(record.witness.is_none() && record.listed_keys().removed.contains(&witness().id));
        assert_eq!(record.find_present_or_removed("w"), None, "it is never locked out");
    }
}
