//! Tests of both forms of an address.

use super::*;

fn parse(text: &str) -> Result<ServerAddress, AddressError> {
    ServerAddress::parse(text, |path| Ok(format!("-----BEGIN {path}")))
}

#[test]
fn both_forms_give_the_same_address() {
    let uri = "\u{feff}postgres://admin:it's%20a@b@db1,[::1]:6000/shop?sslmode=verify-ca&sslrootcert=ca.pem\r\n";
    let pairs = "host=db1,::1 port = 5432,6000\r\nuser=admin password='it\\'s a@b' dbname=shop sslmode=verify-ca sslrootcert=ca.pem";
    let address = parse(uri).unwrap();
    assert_eq!(address, parse(pairs).unwrap());
    assert_eq!(address.to_string(), "db1:5432,[::1]:6000");
    assert_eq!(address.root_cert_pem.as_deref(), Some("-----BEGIN ca.pem"));
}

#[test]
fn a_bad_address_is_refused_without_its_password() {
    for text in [
        "hunter2",
        "postgres://u:hunter2@/db",
        "postgres://u:hunter2/x@h/db",
        "postgres://u:hunter2%zz@h",
        "postgres://u:hunter2%0A@h",
        "postgres://u:hunter2@h:99999",
        "postgres://u:hunter2@h?sslmode=verify-full",
        "host=/run/postgresql user=u password=hunter2",
        "host=a,b,c port=1,2 user=u password=hunter2",
        "host=h user=u password=x hunter=2",
        "host=h user=u password='hunter2",
        "host=h password=hunter2",
    ] {
        assert!(!parse(text).unwrap_err().0.contains("hunter"), "{text}");
    }
}

#[test]
fn any_password_survives_quoting_and_no_text_panics() {
    let letters: Vec<char> = "a1 '\\=%@:/?&,[]ä".chars().collect();
    let mut seed = 7u64;
    let mut letter = || {
        seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1);
        letters[(seed >> 33) as usize % letters.len()]
    };
    for round in 0..2000 {
        let text: String = (0..=round % 12).map(|_| letter()).collect();
        let encoded: String = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let quoted = text.replace('\\', "\\\\").replace('\'', "\\'");
        for form in [format!("postgres://u:{encoded}@h"), format!("host=h password='{quoted}' user=u")] {
            assert_eq!(parse(&form).unwrap().password, Some(Secret::new(&text)));
        }
        let _ = (parse(&text), parse(&format!("postgres://{text}")));
    }
}

#[test]
fn a_uri_may_come_from_an_environment_file() {
    let plain = parse("postgres://u:p@h/db?sslmode=require").unwrap();
    assert_eq!(parse("# prod\r\nDATABASE_URL=\"postgres://u:p@h/db?sslmode=require\"\r\n").unwrap(), plain);
    assert!(parse("postgres://u@a\npostgres://u@b").unwrap_err().0.contains("commas"));
}
