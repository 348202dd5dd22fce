//! Queries and their answers, on the wire.

use super::super::testing::{network, node};
use super::*;
use pgstead_types::network::directory::DirectoryNode;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn query(name: &str, kind: RecordType) -> Message {
    let mut query = Message::new(4711, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    query
}

fn with_edns(mut query: Message, version: u8) -> Message {
    let mut edns = Edns::new();
    edns.set_max_payload(4096).set_version(version);
    query.set_edns(edns);
    query
}

fn send(network: &RouteNetwork, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    respond(query, transport, &Zone { network, hosts: &Hosts::default(), revision: 9, is_isolated: false })
}

fn ask_over(network: &RouteNetwork, query: &Message, transport: Transport) -> Message {
    Message::from_vec(&send(network, &query.to_vec().unwrap(), transport).unwrap()).unwrap()
}

fn ask(query: &Message) -> Message {
    ask_over(&network(), query, Transport::Udp)
}

fn data(answer: &Message) -> Vec<String> {
    answer.answers.iter().map(|record| record.data.to_string()).collect()
}

#[test]
fn an_answer_is_authoritative_and_repeats_the_id_and_the_case_of_the_question() {
    let answer = ask(&query("aPp.PG.inTernal.", RecordType::A));
    assert_eq!(data(&answer), ["10.0.0.1", "10.0.0.2"]);
    assert!(answer.metadata.authoritative && !answer.metadata.recursion_available && answer.edns.is_none());
    assert_eq!((answer.metadata.id, answer.answers[0].ttl), (4711, 5));
    assert_eq!(answer.queries[0].name().to_ascii(), "aPp.PG.inTernal.");
}

#[test]
fn srv_gives_the_port_of_each_name() {
    for (name, expected) in [
        ("app", "0 0 6400 app.pg.internal."),
        ("_postgresql._tcp.app", "0 0 6400 app.pg.internal."),
        ("_postgresql._tcp.b.ro.app", "0 0 6401 b.ro.app.pg.internal."),
        ("_postgresql._tcp.leader.app", "0 0 6402 leader.app.pg.internal."),
    ] {
        assert_eq!(data(&ask(&query(&format!("{name}.pg.internal."), RecordType::SRV))), [expected]);
    }
}

#[test]
fn only_an_unknown_name_gets_nxdomain_and_both_negative_answers_last_five_seconds() {
    for (name, kind, code) in [
        ("app.pg.internal.", RecordType::AAAA, ResponseCode::NoError),
        ("app.pg.internal.", RecordType::MX, ResponseCode::NoError),
        ("_tcp.app.pg.internal.", RecordType::A, ResponseCode::NoError),
        ("pg.internal.", RecordType::A, ResponseCode::NoError),
        ("shop.pg.internal.", RecordType::A, ResponseCode::NXDomain),
        ("_ldap._tcp.app.pg.internal.", RecordType::SRV, ResponseCode::NXDomain),
        ("*.app.pg.internal.", RecordType::A, ResponseCode::NXDomain),
    ] {
        let answer = ask(&query(name, kind));
        assert_eq!((answer.metadata.response_code, answer.answers.len()), (code, 0), "{name}");
        let [Record { ttl: 5, data: RData::SOA(soa), name: apex, .. }] = &answer.authorities[..] else {
            panic!("{name}: {answer:?}")
        };
        assert_eq!((soa.minimum, soa.serial, apex.to_ascii().as_str()), (5, 9, "pg.internal."));
    }
}

#[test]
fn other_zones_transfers_classes_and_updates_are_refused() {
    let code = |query: &Message| ask(query).metadata.response_code;
    for name in [".", "internal.", "example.com.", "app.xpg.internal.", "app\\.pg.internal.", "pg.internal.com."] {
        assert_eq!(code(&query(name, RecordType::A)), ResponseCode::Refused, "{name}");
    }
    assert_eq!(code(&query("pg.internal.", RecordType::AXFR)), ResponseCode::Refused);
    let mut odd = query("app.pg.internal.", RecordType::TXT);
    odd.queries[0].set_query_class(DNSClass::CH);
    assert_eq!(code(&odd), ResponseCode::Refused);
    odd.metadata.op_code = OpCode::Update;
    assert_eq!(code(&odd), ResponseCode::NotImp);
    let without_domain = ask_over(&RouteNetwork::default(), &query("app.pg.internal.", RecordType::A), Transport::Udp);
    assert_eq!(without_domain.metadata.response_code, ResponseCode::Refused);
}

#[test]
fn edns_is_answered_in_version_zero_only() {
    let answer = ask(&with_edns(query("app.pg.internal.", RecordType::A), 0));
    assert_eq!((answer.max_payload(), answer.answers.len()), (PAYLOAD_MAX, 2));
    let answer = ask(&with_edns(query("app.pg.internal.", RecordType::A), 1));
    assert_eq!((u16::from(answer.metadata.response_code), answer.version(), answer.answers.len()), (16, 0, 0));
}

#[test]
fn a_malformed_query_gets_only_a_header_and_an_answer_gets_nothing() {
    let mut whole = query("app.pg.internal.", RecordType::A).to_vec().unwrap();
    let pointer_loop = [&whole[..12], &[0xc0, 12, 0, 1, 0, 1]].concat();
    let many_questions = [&whole[..4], &[0xff, 0xff], &whole[6..]].concat();
    for malformed in [&whole[..20], &pointer_loop, &many_questions] {
        let answer = send(&network(), malformed, Transport::Udp).unwrap();
        assert_eq!((answer.len(), answer[3] & 15), (12, 1));
    }
    assert_eq!(send(&network(), &whole[..11], Transport::Udp), None);
    whole[2] |= 0x80;
    assert_eq!(send(&network(), &whole, Transport::Udp), None);
}

#[test]
fn a_long_answer_is_truncated_over_udp_and_whole_over_tcp() {
    let mut network = network();
    for number in 10..60 {
        let more = DirectoryNode { host: format!("fd00::{number}"), region: "a".into(), ..Default::default() };
        network.directory.nodes.insert(node(number), more);
    }
    let asked = with_edns(query("app.pg.internal.", RecordType::AAAA), 0);
    let (udp, tcp) = (ask_over(&network, &asked, Transport::Udp), ask_over(&network, &asked, Transport::Tcp));
    assert!(udp.metadata.truncation && udp.answers.is_empty() && udp.edns.is_some());
    assert!(!tcp.metadata.truncation && tcp.answers.len() == RECORDS_MAX);
}

#[test]
fn a_host_name_is_answered_by_its_addresses_and_fails_without_any() {
    let mut network = network();
    network.directory.nodes.get_mut(&node(1)).unwrap().host = "db1".into();
    let asked = query("leader.app.pg.internal.", RecordType::A);
    assert_eq!(ask_over(&network, &asked, Transport::Udp).metadata.response_code, ResponseCode::ServFail);
    let hosts = Hosts([("db1".to_string(), vec!["10.9.9.9".parse().unwrap(), "fd00::9".parse().unwrap()])].into());
    let zone = Zone { network: &network, hosts: &hosts, revision: 1, is_isolated: false };
    let answer = respond(&asked.to_vec().unwrap(), Transport::Udp, &zone).unwrap();
    assert_eq!(data(&Message::from_vec(&answer).unwrap()), ["10.9.9.9"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, rng_seed: RngSeed::Fixed(53), ..ProptestConfig::default() })]

    #[test]
    fn no_damaged_query_panics_or_gets_a_much_longer_answer(
        kind in prop::sample::select(vec![RecordType::A, RecordType::TXT, RecordType::SRV, RecordType::ANY]),
        damage in prop::collection::vec((0..80usize, any::<u8>()), 0..4),
        tail in prop::collection::vec(any::<u8>(), 0..40),
        length in 0..160usize,
    ) {
        let mut bytes = with_edns(query("replicas.app.pg.internal.", kind), 0).to_vec().unwrap();
        bytes.extend(tail);
        for (place, byte) in damage {
            let place = place % bytes.len();
            bytes[place] = byte;
        }
        bytes.truncate(length);
        if let Some(answer) = send(&network(), &bytes, Transport::Udp) {
            prop_assert!(answer.len() <= bytes.len() * GROWTH_MAX);
            prop_assert_eq!(&answer[..2], &bytes[..2]);
            prop_assert!(answer[2] & 0x80 != 0);
        }
    }
}
