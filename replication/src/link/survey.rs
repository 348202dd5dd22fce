//! Examines a server before a logical import. It changes nothing there.

use super::cutover::outside_of;
use super::definitions::IS_HIDDEN_MAPPING;
use super::error::{Result, obstacle};
use super::roles::{self, ORDINARY_POSTGRES, POSTGRES_HEIR};
use super::session::{Session, THIS_DATABASE, text_array};
use super::tables::{ALL_RELATIONS, Choice, STORED, linked};
use super::{checks, suspension};
use crate::remote::Remote;
use pgstead_types::Bytes;
use pgstead_types::links::{DATABASES_MAX, Link, LinkedDatabase};
use pgstead_types::majors;
use pgstead_types::server_address::ServerAddress;
use std::collections::{BTreeMap, BTreeSet};

const WEAKENED_NAMED_MAX: usize = 10;
const DOING: &str = "examine the source";

#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub major: u16,
    /// Both names are the source's. The address's database is the first.
    pub databases: Vec<LinkedDatabase>,
    /// The names that the address's role and the first database's owner get in the new cluster.
    pub user: String,
    pub owner: String,
    /// All roles, by their names in the new cluster.
    pub roles: BTreeSet<String>,
    pub tables: u64,
    pub size: Bytes,
    pub extensions: BTreeSet<String>,
    pub locales: BTreeSet<String>,
    /// The settings that change the results of queries.
    pub settings: BTreeMap<String, String>,
    pub md5_roles: Vec<String>,
    pub obstacles: Vec<String>,
    pub notes: Vec<String>,
}

/// `more` names databases besides the address's.
pub async fn survey(address: &ServerAddress, more: &BTreeSet<String>, superusers: &BTreeSet<String>) -> Result<Survey> {
    let first = Session::open(address, "pgstead_link").await?;
    let mut survey = Survey { major: first.major, ..Survey::default() };
    if let Err(problem) = majors::check_not_too_new(first.major) {
        survey.obstacles.push(format!("{problem}; upgrade pgstead"));
        return Ok(survey);
    }
    let oldest = majors::OLDEST_LOGICAL_SOURCE;
    if first.major < oldest || more.len() >= DATABASES_MAX {
        survey.obstacles.push(format!(
            "a logical import needs Postgres {oldest} or later, and takes at most {DATABASES_MAX} databases"
        ));
        return Ok(survey);
    }
    survey.add_database(&first, superusers).await?;
    for name in more.iter().filter(|name| **name != address.database) {
        survey.add_database(&Session::open(&address.with_database(name), "pgstead_link").await?, superusers).await?;
    }
    survey.add_server(&first, superusers).await?;
    survey.obstacles.extend(checks::of_senders(&first, survey.databases.len()).await?);
    if let Err(error) = Remote::connect_as_wal_sender(address).await {
        survey.obstacles.push(format!(
            "role {} cannot replicate ({error}); give it REPLICATION, or your provider's role for that",
            address.user
        ));
    }
    if !first.is_superuser && outside_of(address).await.is_none() {
        survey.obstacles.push(
            "the role must be able to lift a fence from another database; let it connect to postgres or template1"
                .to_string(),
        );
    }
    let mut named = BTreeSet::new();
    survey.obstacles.retain(|obstacle| named.insert(obstacle.clone()));
    Ok(survey)
}

/// Refuses to promote an import without a cutover while its source takes writes. A source that gives no answer counts as lost.
pub async fn check_source_is_closed(link: &Link) -> Result<()> {
    let Some(source) = link.server() else { return Ok(()) };
    for name in link.databases.iter().map(|database| &database.from) {
        let state = match Session::open(&source.with_database(name), &link.sql_name()).await {
            Ok(session) if session.admits_clients().await? => "admits clients".to_string(),
            Err(error) if error.is_login_refused() => format!("runs, and refuses pgstead's login ({error})"),
            Ok(_) | Err(_) => continue,
        };
        return Err(obstacle(format!(
            "database {name} of {source} {state}, so both sides would take writes; promote without --accept-loss, or stop the source \
             first, or set CONNECTION LIMIT 0 there and end its sessions"
        )));
    }
    Ok(())
}

impl Survey {
    async fn add_database(&mut self, session: &Session, superusers: &BTreeSet<String>) -> Result<()> {
        let name = &session.database;
        let facts = "SELECT datconnlimit, datcollate, datctype FROM pg_database WHERE datname = current_database()";
        let [limit, collate, ctype] = session.row(DOING, facts).await?;
        if limit == "0" {
            self.obstacles.push(session.fenced_by_another());
        }
        self.databases.push(LinkedDatabase {
            from: name.clone(),
            to: name.clone(),
            connection_limit: limit.parse().unwrap_or(-1),
        });
        self.locales.extend([collate, ctype]);
        self.extensions.extend(session.values(DOING, "SELECT extname FROM pg_extension").await?);
        for table in session.tables(&linked(Choice::OfUsers)).await? {
            self.tables += 1;
            self.size.0 += table.size.0;
        }
        self.obstacles.extend(checks::of_publisher(session).await?);
        self.obstacles.extend(checks::of_tables(session, Choice::OfUsers).await?);
        self.obstacles.extend(checks::of_move(session, Choice::OfUsers).await?);
        let privileged = format!(
            "SELECT format('event trigger %I needs a superuser as its owner; drop it%s', evtname, CASE WHEN rolsuper THEN ', or pass --allow-superuser ' || rolname END)
             FROM pg_event_trigger e JOIN pg_roles r ON r.oid = evtowner WHERE NOT (rolsuper AND (rolname = 'postgres' OR rolname = ANY ({})))
               AND e.oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_event_trigger'::regclass AND deptype = 'e')",
            text_array(superusers)
        );
        self.obstacles.extend(session.values(DOING, &privileged).await?);
        let notes = format!(
            "SELECT format('the unlogged table %s will be empty', oid::regclass) FROM {STORED} c WHERE relpersistence = 'u'
             UNION ALL SELECT format('%s was added to the extension %I, and a dump leaves it out; unless CREATE EXTENSION creates it, run: \
                 ALTER EXTENSION %2$I DROP %1$s', (SELECT type || ' ' || identity FROM pg_identify_object(classid, objid, 0)), extname)
               FROM pg_depend d JOIN pg_extension e ON e.oid = refobjid WHERE deptype = 'e' AND age(d.xmin) < age(e.xmin)
                 AND (classid, objid) NOT IN (SELECT tableoid, oid FROM pg_type WHERE typrelid <> 0 OR typelem <> 0)
                 AND (objid IN (SELECT oid FROM {STORED} c) OR e.xmin IN (SELECT xmin FROM pg_depend WHERE refobjid = e.oid))
             UNION ALL SELECT format('the sequence %s cannot be read, and starts again', oid::regclass) FROM {ALL_RELATIONS} c
               WHERE relkind = 'S' AND NOT has_table_privilege(oid, 'SELECT') AND oid IN (SELECT objid FROM pg_depend WHERE deptype = 'e')
             UNION ALL SELECT format('the options of the user mapping for %I on server %I cannot be read; give them with ALTER USER MAPPING in the \
               cluster before the promotion', usename, srvname) FROM pg_user_mappings m WHERE {IS_HIDDEN_MAPPING}
             UNION ALL SELECT format('the security labels of %s are not imported', provider) FROM pg_seclabels GROUP BY provider
             UNION ALL SELECT format('subscription %I is not imported', subname) FROM pg_subscription WHERE subdbid = {THIS_DATABASE}
             UNION ALL SELECT format('the cutover reads all large objects (%s) while writes pause', count(*)) FROM pg_largeobject_metadata HAVING count(*) > 0
             UNION ALL SELECT format('publication %I and its slots are not imported', pubname) FROM pg_publication
             UNION ALL SELECT 'jobs of pg_cron can pass the fence; stop them before the promotion' FROM pg_extension WHERE extname = 'pg_cron'"
        );
        self.notes.extend(session.values(DOING, &notes).await?);
        let weakened = suspension::list(session).await?;
        if !weakened.is_empty() {
            let (named, more) = weakened.split_at(weakened.len().min(WEAKENED_NAMED_MAX));
            let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
            self.notes.push(format!(
                "after the promotion, the way back turns these off on the fenced source: {}{more}; promote with --no-way-back to keep them",
                named.join(", ")
            ));
        }
        Ok(())
    }

    async fn add_server(&mut self, session: &Session, superusers: &BTreeSet<String>) -> Result<()> {
        let has_heir = session.exists(DOING, ORDINARY_POSTGRES).await?;
        let names = "SELECT current_user, pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database()";
        let renamed = |name: String| if has_heir && name == "postgres" { POSTGRES_HEIR.to_string() } else { name };
        [self.user, self.owner] = session.row(DOING, names).await?.map(renamed);
        self.roles = session.values(DOING, "SELECT rolname FROM pg_roles").await?.into_iter().map(renamed).collect();
        let reads_passwords = roles::reads_passwords(session).await?;
        if reads_passwords {
            self.md5_roles = session.values(DOING, super::logins::MD5_ROLES).await?;
        }
        // A role's or a database's own value hides the server's, and is carried with the roles.
        let settings = "RESET timezone; RESET datestyle; RESET intervalstyle; RESET lc_monetary; SELECT lower(name), setting FROM pg_settings
            WHERE lower(name) IN ('timezone', 'datestyle', 'intervalstyle', 'default_text_search_config', 'max_prepared_transactions',
                'lc_monetary', 'lc_numeric', 'lc_time')
              AND source IN ('configuration file', 'command line')";
        self.settings = session.rows(DOING, settings).await?.into_iter().map(|[name, value]| (name, value)).collect();
        let (superusers, databases) =
            (text_array(superusers), text_array(self.databases.iter().map(|database| &database.from)));
        let unknown = format!(
            "SELECT format('%I is no superuser of the source; correct --allow-superuser', name) FROM unnest({superusers}) name
             WHERE name NOT IN (SELECT rolname FROM pg_roles WHERE rolsuper)"
        );
        self.obstacles.extend(session.values(DOING, &unknown).await?);
        let notes = format!(
            "SELECT 'the role postgres will be named {POSTGRES_HEIR}; change that in your connection strings' WHERE {has_heir}
             UNION ALL SELECT 'the superuser postgres cannot log in over the network here' FROM pg_roles WHERE rolname = 'postgres' AND rolsuper
             UNION ALL SELECT format('role %1$I will be no superuser, unless you pass --allow-superuser %1$I', rolname) FROM pg_roles
               WHERE rolsuper AND rolname !~ '^(postgres$|pgstead_)' AND rolname <> ALL ({superusers})
             UNION ALL SELECT format('the password of role %I cannot be read; give it with `pgstead cluster password` before the promotion', rolname)
               FROM pg_roles WHERE NOT {reads_passwords} AND rolcanlogin AND NOT rolsuper AND rolname <> current_user
             UNION ALL SELECT format('database %1$I is not imported, unless you pass --also-database %1$I', datname) FROM pg_database
               WHERE datallowconn AND NOT datistemplate AND datname <> 'postgres' AND datname <> ALL ({databases})
             UNION ALL SELECT format('the contents of tablespace %I go to the cluster''s volume', spcname) FROM pg_tablespace WHERE oid >= 16384
             UNION ALL SELECT format('the source preloads %s; give the libraries that you need with --set shared_preload_libraries=', setting)
               FROM pg_settings WHERE name = 'shared_preload_libraries' AND setting <> ''
             UNION ALL SELECT 'the source keeps WAL for a stopped link without a limit; consider max_slot_wal_keep_size'
               FROM pg_settings WHERE name = 'max_slot_wal_keep_size' AND setting = '-1'"
        );
        self.notes.extend(session.values(DOING, &notes).await?);
        let cannot_subscribe = "SELECT format('role %I cannot create a subscription, so promote with --no-way-back', current_user)
            WHERE current_setting('is_superuser') = 'off'
              AND NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'pg_create_subscription' AND pg_has_role(oid, 'USAGE'))";
        self.notes.extend(session.values(DOING, cannot_subscribe).await?);
        if majors::PARAMETER_PRIVILEGES.is_in(session.major) {
            let granted =
                "SELECT format('the privileges on the parameter %s are not imported', parname) FROM pg_parameter_acl";
            self.notes.extend(session.values(DOING, granted).await?);
        }
        Ok(())
    }
}
