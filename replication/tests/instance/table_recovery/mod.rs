//! Loads dropped objects from a copy into a running Postgres. If `PGSTEAD_TEST_MAJOR` is set, both run [`newer_postgres`].

use crate::support::*;
use pgstead_replication::instance::{LoadOrder, Loaded, settle_load};
use pgstead_replication::link::Carrier;
use pgstead_types::backups::{Objects, RecoveryReport, Rename, Wanted};
use pgstead_types::server_address::{HostPort, ServerAddress, SslMode};
use pgstead_types::{Bytes, OperationId, Secret};

struct Scene {
    live: Member,
    copy: Member,
    carrier: Carrier,
    _cluster: Cluster,
}

impl Scene {
    /// The copy has the shop, and whatever `more` adds to it.
    async fn new(more: &str) -> Self {
        let (cluster, operation) = (Cluster::new(), OperationId::from_u128(7));
        let (live, copy) = (cluster.member(1).await, cluster.member(2).await);
        let mut config = (*live.instance.config()).clone();
        config.links.insert(Carrier::sql_name(operation));
        live.instance.set_config(config);
        // Only the copy could run a subscription.
        live.settings(&[("max_prepared_transactions", "2"), ("max_logical_replication_workers", "0")]);
        if let Ok(major) = std::env::var("PGSTEAD_TEST_MAJOR") {
            for member in [&live, &copy] {
                let (bin_dir, major) = (newer_postgres(), major.parse().unwrap());
                let config = (*member.instance.config()).clone();
                member.instance.set_config(pgstead_replication::InstanceConfig { bin_dir, major, ..config });
            }
        }
        live.instance.init_database(&bootstrap()).await.unwrap();
        live.start().await;
        live.lead(1, 2, &[], 0).await;
        live.instance.open_clients().await.unwrap();
        let scene = Self { live, copy, carrier: Carrier::new(operation, &Secret::new("key")), _cluster: cluster };
        scene.run(include_str!("shop.sql")).await;
        scene.run(more).await;
        scene.copy_now().await;
        scene.carrier.admit(&scene.live.instance.config()).await.unwrap();
        scene
    }

    /// Replaces the copy with the files of the idle Postgres. They need only crash recovery.
    async fn copy_now(&self) {
        let data = self.copy.instance.config().data_dir.to_string_lossy().into_owned();
        let _ = std::fs::remove_dir_all(&data);
        self.live.instance.checkpoint().await.unwrap();
        shell("cp", &["-a", &self.live.instance.config().data_dir.to_string_lossy(), &data]).await;
    }

    async fn run(&self, sql: &str) {
        self.live.login_locally("app").await.batch_execute(sql).await.unwrap();
    }

    async fn value(&self, sql: &str) -> String {
        value(&self.live.login_locally("app").await, sql).await
    }

    /// The sorted lines of a dump. Postgres may store the rows in another order.
    async fn dump(&self, database: &str) -> Vec<String> {
        let config = self.live.instance.config();
        let login = format!("host={} port={} user=postgres dbname={database}", config.run_dir.display(), config.port);
        let args = ["--create", "--no-publications", "--load-via-partition-root", login.as_str()];
        let dump = shell(&config.bin_dir.join("pg_dump").to_string_lossy(), &args).await;
        let mut lines = Vec::from_iter(dump.lines().filter(|line| !line.contains("restrict ")).map(str::to_string));
        lines.sort();
        lines
    }

    async fn assert_dump_is(&self, expected: &[String]) {
        let found = self.dump("app").await;
        let only = |one: &[String], other: &[String]| {
            Vec::from_iter(one.iter().filter(|line| !other.contains(line)).take(20).cloned())
        };
        assert!(found == expected, "lost: {:#?}\nnew: {:#?}", only(expected, &found), only(&found, expected));
    }

    fn order(&self, objects: Objects, rename: Option<Rename>) -> LoadOrder {
        let hosts = vec![HostPort { host: "127.0.0.1".into(), port: self.live.port() }];
        let cluster = ServerAddress { hosts, sslmode: SslMode::Require, ..Default::default() };
        let wanted = Wanted { database: "app".into(), objects, rename };
        LoadOrder { wanted, into: self.carrier.at(&cluster), dry_run: false, room: None }
    }

    async fn load(&self, order: &LoadOrder) -> Loaded {
        self.copy.instance.load_objects(order, &|_| {}).await.unwrap()
    }

    async fn recover(&self, objects: Objects, rename: Option<Rename>) -> RecoveryReport {
        let order = self.order(objects, rename);
        let Loaded { mut report, proof } = self.load(&order).await;
        assert_eq!(report.obstacles, [""; 0]);
        self.copy.instance.commit_objects().await.unwrap();
        assert!(settle_load(&order.into, &proof.unwrap()).await.unwrap());
        report.left_out.append(&mut self.copy.instance.compare_objects(&order.into).await.unwrap());
        report
    }

    async fn assert_refused(&self, order: &LoadOrder, why: &str) {
        let Loaded { report, proof } = self.load(order).await;
        assert!(proof.is_none() && report.obstacles.concat().contains(why), "{:?}", report.obstacles);
    }
}

#[expect(clippy::disallowed_methods, reason = "the test runs cp and pg_dump")]
async fn shell(program: &str, args: &[&str]) -> String {
    let output = tokio::process::Command::new(program).args(args).output().await.unwrap();
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn tables(names: &[&str]) -> Objects {
    Objects::Tables(names.iter().map(|name| name.parse().unwrap()).collect())
}

fn left_out(report: &RecoveryReport) -> Vec<&str> {
    report.left_out.iter().map(|one| one.kind.as_str()).collect()
}

#[tokio::test]
async fn a_table_returns_with_its_types_and_the_reported_sql_completes_the_database() {
    let scene = Scene::new(
        "CREATE TABLE shop.bills (n int DEFAULT nextval('shop.orders_number_seq') + 1, of_orders shop.orders[]);
        CREATE MATERIALIZED VIEW shop.total AS SELECT count(*) FROM shop.orders",
    )
    .await;
    let before = scene.dump("app").await;
    scene.run("DROP TABLE shop.orders CASCADE; DROP TYPE shop.place; DROP FUNCTION shop.is_positive CASCADE; DROP DOMAIN IF EXISTS shop.amount").await;
    scene.run("ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT ALL ON TABLES TO clerk; ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT ALL ON TYPES TO clerk").await;
    let dropped = scene.dump("app").await;
    let planned = scene.load(&LoadOrder { dry_run: true, ..scene.order(tables(&["orders"]), None) }).await;
    assert!(planned.proof.is_none() && planned.report.size > Bytes(100_000));
    scene.assert_dump_is(&dropped).await;
    let report = scene.recover(tables(&["orders"]), None).await;
    assert_eq!(RecoveryReport { rows: Vec::new(), ..report.clone() }, planned.report);
    assert_eq!((report.rows[0].table.as_str(), report.rows[0].inserted), ("shop.orders", 500));
    assert_eq!(left_out(&report), ["publication relation", "table column"]);
    for one in &report.left_out {
        scene.run("ALTER DEFAULT PRIVILEGES FOR ROLE app REVOKE ALL ON TABLES FROM clerk; ALTER DEFAULT PRIVILEGES FOR ROLE app REVOKE ALL ON TYPES FROM clerk").await;
        scene.run(&one.sql).await;
    }
    assert_eq!(scene.value("TABLE shop.total").await, "500");
    scene.assert_dump_is(&before).await;
}

#[tokio::test]
async fn a_schema_and_a_database_equal_their_dumps() {
    let more = "ALTER DATABASE app SET work_mem = '5MB'; ALTER ROLE clerk IN DATABASE app SET search_path = 'a;b';
        REVOKE TEMP ON DATABASE app FROM PUBLIC; ALTER DEFAULT PRIVILEGES FOR ROLE app IN SCHEMA shop GRANT SELECT ON TABLES TO clerk;
        SET ROLE app; CREATE EXTENSION hstore SCHEMA shop; SELECT lo_from_bytea(42, 'paper'); GRANT SELECT ON LARGE OBJECT 42 TO clerk";
    let scene = Scene::new(more).await;
    let before = scene.dump("app").await;
    scene.run("DROP SCHEMA shop CASCADE").await;
    let report = scene.recover(Objects::Schema("shop".into()), None).await;
    assert_eq!(left_out(&report), ["publication relation", "rows of unlogged table"]);
    scene.assert_dump_is(&before).await;
    scene.assert_refused(&scene.order(Objects::Database, None), "database app exists").await;
    scene.live.admin().await.batch_execute("DROP DATABASE app WITH (FORCE)").await.unwrap();
    scene.assert_refused(&scene.order(tables(&["orders"]), None), "has no database app").await;
    let report = scene.recover(Objects::Database, None).await;
    assert_eq!(left_out(&report), ["publication", "publication relation", "rows of unlogged table"]);
    scene.assert_dump_is(&before).await;
    assert_eq!(scene.value("SELECT count(*) FROM shop.mails").await, "2");
    scene.recover(Objects::Database, Some(Rename::As("app2".into()))).await;
    assert_eq!(value(&scene.live.login_locally("app2").await, "SHOW work_mem").await, "5MB");
}

#[tokio::test]
async fn a_taken_name_needs_another_and_the_cluster_keeps_its_own_rows() {
    let scene = Scene::new("").await;
    let counts = "SELECT concat_ws(' ', (SELECT count(*) FROM shop.orders), (SELECT count(*) FROM shop.events), (SELECT count(*) FROM shop.animals))";
    scene.assert_refused(&scene.order(tables(&["orders"]), None), "table shop.orders exists").await;
    let long = "ü".repeat(31);
    let (as_name, into) =
        (|name: &str| Some(Rename::As(name.into())), |name: &str| Some(Rename::IntoSchema(name.into())));
    for (objects, rename, table, rows) in [
        (tables(&["orders"]), as_name("old \"one\""), "shop.\"old \"\"one\"\"\"".to_string(), "500"),
        (tables(&["shop.events"]), as_name(&long), format!("shop.{long}"), "60"),
        (tables(&["late"]), as_name("later"), "shop.later".to_string(), "40"),
        (tables(&["dogs", "orders", "given"]), into("rescue"), "rescue.dogs".to_string(), "1"),
        (Objects::Schema("shop".into()), as_name("shop2"), "shop2.animals".to_string(), "2"),
    ] {
        scene.copy_now().await;
        // The second run finds the objects renamed already.
        scene.load(&LoadOrder { dry_run: true, ..scene.order(objects.clone(), rename.clone()) }).await;
        let report = scene.recover(objects, rename).await;
        // A role that has passed a grant on may not use a new schema.
        let mut others = report.left_out.iter().filter(|one| one.kind != "rows of unlogged table");
        assert!(others.all(|one| one.kind == "grant" && one.name.contains("schema rescue")), "{:#?}", report.left_out);
        assert_eq!(scene.value(&format!("SELECT count(*) FROM {table}")).await, rows);
        assert_eq!(scene.value(counts).await, "500 60 2");
        assert_eq!(scene.value("SELECT count(*) FROM pg_index WHERE NOT indisvalid").await, "0");
    }
    assert_eq!(scene.value("SELECT has_schema_privilege('clerk', 'rescue', 'CREATE')").await, "f");
}

#[tokio::test]
async fn a_partition_rejoins_its_parent_and_a_broken_foreign_key_guards_new_rows() {
    let scene = Scene::new("BEGIN; DROP TABLE shop.late; PREPARE TRANSACTION 'drop'").await;
    scene.run("COMMIT PREPARED 'drop'").await;
    scene
        .run("DROP TABLE shop.orders CASCADE; DELETE FROM shop.customers WHERE id = 2; DROP ROLE \"odd; \"\"role'\"")
        .await;
    scene.run("CREATE PUBLICATION whole FOR TABLES IN SCHEMA shop").await;
    let report = scene.recover(tables(&["late", "orders"]), None).await;
    assert_eq!(report.notes[0].kind, "subscribers of publication");
    assert!(left_out(&report).ends_with(&["grant", "grant", "validation of foreign key"]), "{:#?}", report.left_out);
    assert_eq!(scene.value("SELECT count(*) FROM shop.events").await, "60");
    assert_eq!(scene.value("SELECT convalidated FROM pg_constraint WHERE conname = 'orders_customer_fkey'").await, "f");
}

#[tokio::test]
async fn an_obstacle_or_a_lost_commit_leaves_the_cluster_untouched() {
    let scene = Scene::new("CREATE ROLE leaver; ALTER TABLE shop.nothing OWNER TO leaver").await;
    scene.run("DROP TABLE shop.nothing, shop.customers, shop.orders, shop.given CASCADE; DROP ROLE leaver; DROP EXTENSION citext").await;
    scene.run("ALTER TYPE shop.state RENAME VALUE 'paid' TO 'settled'").await;
    let before = scene.dump("app").await;
    for (table, why) in [
        ("nothing", "CREATE ROLE \"leaver\""),
        ("customers", "extension citext"),
        ("orders", "\"paid\""),
        ("none", "no table none"),
    ] {
        scene.assert_refused(&scene.order(tables(&[table]), None), why).await;
    }
    let order = scene.order(tables(&["given"]), None);
    for order in [order, scene.order(Objects::Database, Some(Rename::As("app2".into())))] {
        scene.run("CREATE ROLE leaver").await;
        let loaded = scene.load(&order).await;
        assert!(!settle_load(&order.into, &loaded.proof.expect("no obstacle")).await.unwrap());
        assert!(scene.copy.instance.commit_objects().await.is_err());
        scene.carrier.dismiss(&scene.live.instance.config()).await.unwrap();
        scene.run("DROP ROLE leaver").await;
        assert_eq!(
            scene.value("SELECT count(*) FROM pg_roles WHERE rolname ~ '_admin$' AND rolname ~ 'link'").await,
            "0"
        );
        scene.carrier.admit(&scene.live.instance.config()).await.unwrap();
    }
    assert_eq!(
        scene.value("SELECT string_agg(datname, ' ') FROM pg_database WHERE datname !~ '^(postgres|template.)$'").await,
        "app"
    );
    scene.assert_dump_is(&before).await;
}

#[tokio::test]
async fn a_definition_runs_with_only_its_owners_rights() {
    let more = "SET ROLE app; CREATE TABLE shop.calls (who name); CREATE TABLE shop.orders_to_run (statement text);
        CREATE FUNCTION shop.note() RETURNS void LANGUAGE plpgsql AS $$ DECLARE one text; BEGIN INSERT INTO shop.calls VALUES (current_user || ' ' || current_setting('session_replication_role'));
          FOR one IN TABLE shop.orders_to_run LOOP EXECUTE one; END LOOP; END $$;
        CREATE FUNCTION shop.seen(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN PERFORM shop.note(); RETURN $1; END';
        CREATE DOMAIN shop.checked AS int CHECK (shop.seen(VALUE) > 0);
        CREATE TABLE shop.by_check (n int CHECK (shop.seen(n) > 0)); CREATE TABLE shop.by_domain (n shop.checked[] DEFAULT '{1}');
        CREATE TABLE shop.by_column (n int, m int GENERATED ALWAYS AS (shop.seen(n)) STORED);
        CREATE TABLE shop.by_key (n int) PARTITION BY LIST (shop.seen(n)); CREATE TABLE shop.by_key_1 PARTITION OF shop.by_key FOR VALUES IN (1);
        INSERT INTO shop.by_check VALUES (1); INSERT INTO shop.by_domain DEFAULT VALUES; INSERT INTO shop.by_column VALUES (1); INSERT INTO shop.by_key VALUES (1)";
    let scene = Scene::new(more).await;
    let all = tables(&["by_check", "by_domain", "by_column", "by_key"]);
    scene.run("DROP TABLE shop.by_check, shop.by_domain, shop.by_column, shop.by_key; TRUNCATE shop.calls").await;
    for (statement, why) in [("RESET ROLE", "security-restricted"), ("ALTER ROLE app SUPERUSER", "superuser")] {
        scene.run(&format!("TRUNCATE shop.orders_to_run; INSERT INTO shop.orders_to_run VALUES ('{statement}')")).await;
        let Loaded { report, proof } = scene.load(&scene.order(all.clone(), None)).await;
        let said = report.obstacles.concat();
        assert!(proof.is_none() && (said.contains(why) || said.contains("permission denied")), "{said}");
    }
    scene.run("TRUNCATE shop.orders_to_run").await;
    scene.recover(all, None).await;
    assert_eq!(
        scene.value("SELECT string_agg(DISTINCT who, ' ') || (count(*) >= 5) FROM shop.calls").await,
        "app origintrue"
    );
}

#[tokio::test]
async fn the_copy_reaches_neither_a_publisher_nor_a_foreign_server() {
    let outside = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    outside.set_nonblocking(true).unwrap();
    let port = outside.local_addr().unwrap().port();
    let more = format!(
        "CREATE SUBSCRIPTION news CONNECTION 'host=127.0.0.1 port={port}' PUBLICATION news WITH (connect = false);
        ALTER SUBSCRIPTION news ENABLE; CREATE EXTENSION postgres_fdw;
        CREATE SERVER outside FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}');
        CREATE USER MAPPING FOR PUBLIC SERVER outside; GRANT USAGE ON FOREIGN SERVER outside TO app;
        SET ROLE app; CREATE FOREIGN TABLE shop.far (n int) SERVER outside"
    );
    let scene = Scene::new(&more).await;
    scene.run("DROP FOREIGN TABLE shop.far").await;
    scene.recover(tables(&["far"]), None).await;
    assert_eq!(outside.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);

    // A query of the recovered table does reach the listener.
    let outside = tokio::net::TcpListener::from_std(outside).unwrap();
    tokio::select! {
        accepted = outside.accept() => assert!(accepted.is_ok()),
        () = scene.run("TABLE shop.far") => panic!("the query has read no foreign server"),
    }
}

#[tokio::test]
async fn the_comparison_names_what_is_missing_or_different_after_the_commit() {
    let scene = Scene::new("").await;
    scene.run("DROP PUBLICATION feed").await;
    scene.copy_now().await;
    scene.run("DROP TABLE shop.orders CASCADE").await;
    assert_eq!(scene.recover(tables(&["orders"]), None).await.left_out, []);
    scene
        .run("DROP INDEX shop.by_note; DROP VIEW shop.first_order; REVOKE SELECT ON shop.open_orders FROM clerk")
        .await;
    let found = scene.copy.instance.compare_objects(&scene.order(Objects::Database, None).into).await.unwrap();
    let mut names = Vec::from_iter(found.iter().map(|one| one.name.as_str()));
    names.sort_unstable();
    assert_eq!(
        names,
        ["TABLE open_orders (it is missing)", "shop.by_note (it is missing)", "shop.first_order (it is missing)"]
    );
}
