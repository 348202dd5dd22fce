//! Each form as it is printed; `tests/drivers` tries them on the drivers. `make bless` rewrites the golden file.

use super::*;
use clap::ValueEnum;
use pgstead_api::fake::{APP, record};
use pgstead_api::view::Endpoints;

fn view() -> ConnectionView {
    let record = record();
    ConnectionView::of_owner(&record, &record.clusters[&APP])
}

fn write(format: Format, view: &ConnectionView, endpoint: Endpoint) -> String {
    format.write(Login::new(view, endpoint, "/etc/app/ca.pem").unwrap())
}

#[test]
fn every_form() {
    let view = view();
    let one = |format: &Format| {
        let name = format.to_possible_value().unwrap();
        format!("--- {}\n{}\n", name.get_name(), write(*format, &view, Endpoint::ReadWrite))
    };
    let all: String = Format::value_variants().iter().map(one).collect();
    insta::with_settings!({ snapshot_path => "golden", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(all)
    });
}

#[test]
fn the_leader_is_looked_for_among_the_members_and_not_behind_the_gateways() {
    let view = view();
    for format in Format::value_variants() {
        let login = Login::new(&view, Endpoint::Direct, "/ca").unwrap();
        if format.reaches(&login) {
            let text = format.write(login);
            assert!(text.to_lowercase().contains("target") && text.contains("6000"), "{text}");
        }
        // A gateway routes to the leader even while it is read-only, so that applications can still read.
        assert!(!write(*format, &view, Endpoint::ReadWrite).to_lowercase().contains("target"), "{format:?}");
    }
    assert!(Login::new(&view, Endpoint::Consumers, "/ca").is_none(), "nobody has asked for consumers");
}

#[test]
fn no_value_changes_the_meaning_of_its_string() {
    let hosts = vec!["fd00::1".to_string(), "b".to_string()];
    let view = ConnectionView {
        password: "a'b\\c @/:?#&=%".into(),
        read_write: Endpoints { hosts, ..view().read_write },
        ..view()
    };
    let write = |format: Format| format.write(Login::new(&view, Endpoint::ReadWrite, "/my app/ca&.pem").unwrap());
    let uri = write(Format::Uri);
    assert!(
        uri.starts_with("postgresql://app:a%27b%5Cc%20%40%2F%3A%3F%23%26%3D%25@[fd00::1]:6001,b:6001/app?"),
        "{uri}"
    );
    assert!(uri.contains("sslrootcert=/my%20app/ca%26.pem&"), "{uri}");
    let keyword = write(Format::Keyword);
    assert!(keyword.contains("host=fd00::1,b port=6001 "), "{keyword}");
    assert!(keyword.contains(r"password='a\'b\\c @/:?#&=%' ") && keyword.contains("='/my app/ca&.pem' "), "{keyword}");
    let env = write(Format::Env);
    assert!(
        env.contains("PGPASSWORD='a'\\''b\\c @/:?#&=%'\n") && env.contains("PGSSLROOTCERT='/my app/ca&.pem'\n"),
        "{env}"
    );
    let jdbc = write(Format::Jdbc);
    let (url, rest) = jdbc.split_once('\n').unwrap();
    assert!(!url.contains("a%27b") && url.contains("//[fd00::1]:6001,b:6001/app?"), "{url}");
    assert_eq!(rest, "username=app\npassword=a'b\\\\c @/:?#&=%");
    assert!(write(Format::Pgbouncer).contains("password='a''b\\c @/:?#&=%'"));
}

#[test]
fn strings_with_a_server_name_point_to_the_ca_that_proves_it() {
    use pgstead_types::trust::cluster::OwnCertificate;
    let strings = |certified: Option<&str>, root: Option<&str>| {
        let mut record = record();
        let cluster = record.clusters.get_mut(&APP).unwrap();
        cluster.spec.tls.names = vec!["db.example.com".into(), "other.example.org".into()];
        cluster.secrets.trust.certificate = certified.map(|name| OwnCertificate {
            names: vec![name.into()],
            root_pem: root.map(String::from),
            ..OwnCertificate::default()
        });
        let view = by_server_name(ConnectionView::of_owner(&record, &record.clusters[&APP]));
        let direct = write(Format::Uri, &view, Endpoint::Direct);
        assert!(direct.contains("@n1.example:") && direct.contains("sslrootcert=/etc/app/ca.pem"), "{direct}");
        let login = Login::new(&view, Endpoint::ReadOnly, "ca.pem").unwrap();
        assert_eq!(login.hosts, ["db.example.com"]);
        assert!(view.read_only.url.contains(&format!("sslrootcert={}&", login.ca)), "the API says the same");
        [login.ca.to_string(), view.ca_pem.clone()]
    };
    assert_eq!(strings(None, None), ["ca.pem", "cluster-ca"]);
    assert_eq!(strings(Some("other.example.org"), None), ["ca.pem", "cluster-ca"]);
    assert_eq!(strings(Some("*.example.com"), Some("root")), ["ca.pem", "cluster-ca\nroot"]);
    assert_eq!(strings(Some("*.example.com"), None), [pgstead_api::system_paths::system_cas(), "cluster-ca"]);
}

#[test]
fn strings_fit_the_roles_method() {
    use pgstead_types::spec::clients::Method;
    let with = |method| {
        let mut record = record();
        record.clusters.get_mut(&APP).unwrap().spec.clients.methods.insert("etl".into(), method);
        let cluster = &record.clusters[&APP];
        pgstead_api::view::Login::of(cluster, "etl", None).map(|login| ConnectionView::new(&record, cluster, &login))
    };
    assert!(with(Method::Md5).is_none(), "no password is recorded");
    let (cert, ldap) = (with(Method::Cert).unwrap(), with(Method::Ldap).unwrap());
    for format in Format::value_variants() {
        let [cert, ldap] = [&cert, &ldap].map(|view| write(*format, view, Endpoint::ReadWrite));
        assert!(cert.contains("/etc/app/client.crt") && cert.contains("/etc/app/client.key"), "{cert}");
        assert!(!ldap.contains("client.crt"), "{ldap}");
        for text in [cert, ldap] {
            assert!(!text.to_lowercase().contains("password") && !text.contains("etl:"), "{text}");
        }
    }
    assert!(
        cert.read_write.url.contains("//etl@") && cert.read_write.url.contains("&sslcert=client.crt&sslkey=client.key")
    );
    assert!(!crate::render::connection_strings(&with_ca(&cert, "ca.pem")).contains("direct"));
    assert!(write(Format::Uri, &ldap, Endpoint::Direct).contains("//etl@"));
    let note = |view: &ConnectionView| Login::new(view, Endpoint::ReadWrite, "ca.pem").unwrap().note();
    assert!(note(&cert).unwrap().contains("as client.crt") && note(&ldap).unwrap().contains("LDAP password"));
    assert_eq!(note(&view()), None);
}
