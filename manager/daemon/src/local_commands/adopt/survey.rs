//! Examines this host's server before anything changes: its directory, its place in the old cluster, and the spec that it amounts to.

use super::context::{Adoption, OldPorts, cannot, follows, refused, state_of};
use super::directory::{self, Control};
use super::old_servers::{self, Standbys, unusable};
use super::patroni::{Member, dynamic_configuration};
use crate::admin_requests::sources::running::future_settings;
use crate::host::pool_config::PoolDriver;
use pgstead_api::HIDDEN;
use pgstead_api::imports::{ImportObstacleView, ImportView};
use pgstead_api::view::{ClusterView, DataState, MemberState, MemberView};
use pgstead_cli::adoption::{Difference, Host, Inputs, Running, Translation, compare, read_hba, translate};
use pgstead_cli::{Failure, Screen};
use pgstead_replication::import::read_facts;
use pgstead_replication::remote::Remote;
use pgstead_replication::tablespaces;
use pgstead_types::majors;
use pgstead_types::settings::Settings;
use pgstead_types::source_facts::SourceFacts;
use pgstead_types::spec::ClusterSpec;
use std::path::PathBuf;

const IMPORT: &str = "or copy the data with `pgstead cluster import`";

/// `initdb` or Patroni sets these, and no operator misses them. The plan names them in one line.
const OF_EVERY_SERVER: &str = "cluster_name data_directory dynamic_shared_memory_type external_pid_file hba_file hot_standby ident_file \
    lc_messages listen_addresses log_timezone max_replication_slots max_wal_senders port unix_socket_directories wal_keep_size wal_log_hints";

pub struct Survey {
    /// A session on the old primary.
    pub primary: Remote,
    pub is_primary: bool,
    pub runs: bool,
    pub facts: SourceFacts,
    pub translation: Translation,
    pub spec: ClusterSpec,
    /// It has the obstacles of this host too.
    pub plan: ImportView,
    pub own_slot: Option<String>,
    /// Those that are not accepted are obstacles too.
    pub differences: Vec<Difference>,
    /// This host's server, with the clients and the slots of the primary.
    pub running: Running,
    /// `None` if the gateways cannot take them.
    pub old_ports: Option<OldPorts>,
}

#[derive(Default)]
struct Obstacles(Vec<ImportObstacleView>);

impl Obstacles {
    fn add(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.0.push(ImportObstacleView { problem: problem.into(), remedy: remedy.into() });
    }
}

pub fn refuse_obstacles(plan: &ImportView) -> Result<(), Failure> {
    let all = Vec::from_iter(plan.obstacles.iter().map(|one| format!("{} ({})", one.problem, one.remedy)));
    if all.is_empty() { Ok(()) } else { Err(refused(format!("this host is not adopted: {}", all.join("; ")))) }
}

impl Adoption<'_> {
    pub async fn survey(&self, screen: &mut Screen<'_>) -> Result<Survey, Failure> {
        let data = &self.place.path;
        let control = Control::read(data).map_err(cannot("read the control file in", data))?;
        let primary = old_servers::primary(&self.address).await?;
        let facts = read_facts(&self.address, &primary).await.map_err(unusable)?;
        if facts.system_identifier.parse::<u64>().is_ok_and(|of_primary| of_primary != control.system_identifier) {
            return Err(refused(format!(
                "{} belongs to another cluster: its system identifier is {}, and {} has {}. Correct the directory or --from-file",
                data.display(),
                control.system_identifier,
                primary.host(),
                facts.system_identifier
            )));
        }
        let runs = directory::runs(data).map_err(cannot("look for processes in", data))?;
        let own = old_servers::running_in(&self.address, data).await;
        let is_primary = own.as_ref().is_some_and(|own| own.host() == primary.host());
        let members = match &self.patroni {
            Some(patroni) => patroni.members().await?,
            None => Vec::new(),
        };
        let server = own.as_ref().unwrap_or(&primary);
        // The plan says why a server that is too old, or a login that is no superuser, gives no facts.
        let has_facts = !facts.system_identifier.is_empty();
        let mut running = if has_facts { old_servers::describe(server).await? } else { Running::default() };
        let translation = self.translate(server, own.is_some(), &facts, &running).await?;
        let spec = self.args.spec(translation.spec.clone(), screen.input)?;
        let mut plan = self.client.check_adoption(&self.body(&spec, false)).await?;
        let (mut obstacles, mut own_slot, mut differences) = (Obstacles::default(), None, Vec::new());
        let mut old_ports = None;
        let (mut accepted, member_names) =
            (self.args.accept.clone(), Vec::from_iter(members.iter().map(|member| member.member.as_str())));
        if has_facts {
            let cluster = self.cluster().await?;
            let recorded = cluster.as_ref().map_or(&plan.spec, |view| &view.spec);
            running.add_users_of(
                old_servers::describe(&primary).await?,
                cluster.is_none().then_some(member_names.as_slice()),
            );
            let settings = self.settings_of_member(recorded, &spec);
            if recorded.logical_replication {
                running.kept_slots.clone_from(&running.logical_slots);
            }
            differences = compare(&running, &settings, &recorded.clients);
            old_ports = self.plan_old_ports(&running, &mut differences).await?;
            plan.notes.extend(old_ports.map(|ports| format!("after the last step, {ports}")));
            // `--set` names its setting too. On a later host it has no effect.
            let set = self.args.create.keys.set.iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
            let effective = set.filter(|(name, value)| settings.get(name) == Some(*value));
            accepted.extend(effective.map(|(name, _)| format!("setting:{name}")));
            if running.archive_command().is_some() && old_servers::archive_backlog(&primary).await? != "0" {
                plan.notes.push("WAL waits for archive_command; the writes move only after it is archived".to_string());
            }
            self.check_directory(&plan.spec, &facts, &mut obstacles)?;
            match self.place.linked_wal() {
                Ok(linked) => plan.notes.extend(linked.map(|directory| {
                    format!("the WAL is copied into the data directory, and {} is no longer used", directory.display())
                })),
                Err(why) => obstacles.add(
                    format!("pg_wal is a symbolic link, and its WAL cannot be copied into the data directory: {why}"),
                    format!("correct that, {IMPORT}"),
                ),
            }
            self.check_cluster(cluster.as_ref(), is_primary, &mut obstacles);
            self.check_hosts(&facts, &members, &mut obstacles);
            match &own {
                Some(own) if !is_primary => {
                    own_slot = self.check_spare(own, &primary, &members, &mut obstacles).await?
                }
                Some(_) => {}
                None if runs => obstacles.add(
                    format!("Postgres still runs in {}, and no listed host answers as that server", data.display()),
                    "list this host in --from-file, and let the superuser log in here",
                ),
                None => obstacles.0.extend(self.why_cannot_follow(&primary).await?),
            }
        }
        if runs && self.args.stop_source.is_none() && !self.args.dry_run {
            let remedy = "give --stop-source, with the command that stops Patroni or the server";
            obstacles.add(format!("Postgres still runs in {}", data.display()), remedy);
        }
        for Difference { name, problem, remedy } in &differences {
            match accepted.contains(name) {
                true => plan.notes.push(format!("accepted as {name}: {problem}")),
                false => obstacles.add(problem, format!("{remedy}; or give --accept {name}")),
            }
        }
        plan.obstacles.extend(obstacles.0);
        Ok(Survey {
            primary,
            is_primary,
            runs,
            facts,
            translation,
            spec,
            plan,
            own_slot,
            differences,
            running,
            old_ports,
        })
    }

    /// The settings of this host's future member. `recorded` is the spec as the API shows it, and `own` as this command has made it.
    fn settings_of_member(&self, recorded: &ClusterSpec, own: &ClusterSpec) -> Settings {
        let rule = own.hosts.get(&self.node.name).or(recorded.hosts.get(&self.node.name));
        let of_host = rule.map(|rule| rule.settings.clone()).unwrap_or_default();
        let mut settings = Settings::new();
        for (name, value) in future_settings(recorded).into_iter().chain(of_host) {
            // The API hides secrets. The first host has taken them from the same primary as this command.
            let value = if value == HIDDEN { own.setting(&name).map_or(value, str::to_string) } else { value };
            settings.insert(name.to_ascii_lowercase(), value);
        }
        settings
    }

    /// `server` is this host's, or else the primary, whose files probably have the same paths.
    async fn translate(
        &self,
        server: &Remote,
        is_own: bool,
        facts: &SourceFacts,
        running: &Running,
    ) -> Result<Translation, Failure> {
        let inside = self.place.path.join("pg_hba.conf");
        let hba = match facts.is_superuser && (is_own || !pgstead_nofollow::exists(&inside)) {
            true => PathBuf::from(old_servers::value(server, "SHOW hba_file").await?),
            false => inside,
        };
        let host = self.patroni.iter().map(|it| Host { node: self.node.name.clone(), config: it.config.clone() });
        let mut settings = facts.settings.clone();
        settings.retain(|name, _| !OF_EVERY_SERVER.split_whitespace().any(|known| known == name));
        let inputs = Inputs {
            hosts: host.collect(),
            members: u8::try_from(self.address.hosts.len()).ok(),
            dynamic: dynamic_configuration(&self.place.path),
            pg_hba: Some(read_hba(&hba).map_err(Failure::usage)?),
            settings,
            groups: running.groups(),
        };
        translate(self.name, &inputs).map_err(Failure::usage)
    }

    fn check_directory(&self, spec: &ClusterSpec, facts: &SourceFacts, found: &mut Obstacles) -> Result<(), Failure> {
        let (data, shown) = (&self.place.path, self.place.path.display());
        if facts.major > majors::NEWEST {
            found.add(format!("Postgres {} cannot be adopted", facts.major), "upgrade pgstead");
        }
        if spec.is_isolated() {
            found.add("an adopted member runs as plain processes", "change the runtime after the adoption");
        }
        let (owner, wanted) = (directory::owner_of(data).map_err(cannot("look at", data))?, self.postgres_uid());
        if owner != wanted {
            let problem =
                format!("{shown} belongs to the user {owner}, and this node runs Postgres as the user {wanted}");
            found.add(problem, "set run_as in node.toml to the directory's owner, and restart the daemon");
        }
        for link in directory::links_to_data(data).map_err(cannot("list", data))? {
            let remedy = format!("stop the server, and move what it links to into its place, {IMPORT}");
            found.add(format!("{} is a symbolic link, and a volume must hold all its data", link.display()), remedy);
        }
        for (problem, remedy) in tablespaces::obstacles(data).map_err(cannot("list the tablespaces of", data))? {
            found.add(problem, remedy);
        }
        if !directory::is_same_mount(data, self.place.parent()) {
            let remedy = format!("stop the server, and move its files into a subdirectory, {IMPORT}");
            found.add(format!("{shown} is a mount point, which cannot be renamed"), remedy);
        }
        let class = spec.storage_class.as_deref().or(self.node.pool.first().map(|pool| pool.class()));
        for pool in self.node.pool.iter().filter(|pool| Some(pool.class()) == class) {
            let path = pool.path.as_deref().filter(|_| pool.driver == PoolDriver::Dir);
            if !path.is_some_and(|path| directory::is_same_mount(data, path)) {
                let remedy = format!(
                    "add a pool with the driver dir and a class of its own on that file system, and give --storage-class, {IMPORT}"
                );
                found.add(format!("{shown} is on another file system than the pool {}", pool.name), remedy);
            }
        }
        Ok(())
    }

    fn check_cluster(&self, view: Option<&ClusterView>, is_primary: bool, found: &mut Obstacles) {
        let Some(view) = view.filter(|view| follows(view)) else { return };
        let has_data =
            |member: &MemberView| member.observed.as_ref().is_some_and(|seen| seen.data != DataState::Absent);
        if let Some(member) = self.own_member(view).filter(|member| has_data(member) || !self.is_announced()) {
            let problem = format!("{} is on this host already, with other data", member.name);
            found.add(problem, "this host's old server is not needed; stop it for good");
        }
        if let [first] = view.members.as_slice()
            && first.node.name != self.node.name
            && !has_data(first)
        {
            let remedy = "run the command there again, or with --undo";
            found.add(format!("the adoption of {} has begun, and has no data yet", first.node.name), remedy);
        }
        let others = view.members.iter().filter(|member| member.node.name != self.node.name && !is_primary);
        // A member without data may be that of a former primary, whose command has been interrupted.
        for member in others.filter(|member| has_data(member) && state_of(member) != Some(MemberState::Streaming)) {
            let remedy = format!("adopt one host at a time; `pgstead cluster show {}` says more", self.name);
            found.add(format!("{} does not stream", member.name), remedy);
        }
    }

    fn check_hosts(&self, facts: &SourceFacts, members: &[Member], found: &mut Obstacles) {
        if facts.has_patroni && self.patroni.is_none() {
            let remedy = "give --patroni; if Patroni is gone, remove patroni.dynamic.json from the data directories";
            found.add("Patroni runs the old cluster", remedy);
        }
        let (known, listed) = (members.len(), self.address.hosts.len());
        if known > listed {
            found.add(format!("Patroni has {known} members, and --from-file lists {listed}"), "list every host");
        }
    }

    /// Checks that the old cluster keeps its failover and its commits without this standby. Returns the slot of a plain standby.
    async fn check_spare(
        &self,
        own: &Remote,
        primary: &Remote,
        members: &[Member],
        found: &mut Obstacles,
    ) -> Result<Option<String>, Failure> {
        let Some((name, slot)) = old_servers::stream_of(own).await? else {
            found.add(format!("the standby {} does not stream", own.host()), "wait until it does");
            return Ok(None);
        };
        let Standbys { streaming: mut others, needed } = Standbys::of(primary).await?;
        if let Some(index) = others.iter().position(|(other, _)| *other == name) {
            others.remove(index);
        }
        let may_lead = |name: &String| members.iter().any(|member| member.member == *name && member.may_lead());
        let is_spare = match self.patroni {
            // Patroni chooses other synchronous standbys by itself.
            Some(_) => others.iter().any(|(other, _)| may_lead(other)),
            None => !others.is_empty() && others.iter().filter(|(_, acknowledges)| *acknowledges).count() >= needed,
        };
        if !is_spare && !old_servers::is_last_step(primary).await? {
            found.add(
                "the old cluster needs this standby for its failover or its commits, so it belongs to the last step",
                format!(
                    "start this command on the primary's host, {}. While it waits, run it here again",
                    primary.host()
                ),
            );
        }
        Ok(slot.filter(|_| self.patroni.is_none()))
    }

    /// Why the stopped directory cannot become a standby of `primary`.
    pub async fn why_cannot_follow(&self, primary: &Remote) -> Result<Option<ImportObstacleView>, Failure> {
        let data = &self.place.path;
        let control = Control::read(data).map_err(cannot("read the control file in", data))?;
        let problem = match control.is_shut_down {
            false => format!("{} was not shut down cleanly", data.display()),
            true if old_servers::has_in_history(primary, control.replayed).await? => return Ok(None),
            true => {
                format!("{} has WAL that the primary {} lacks, as after a failover", data.display(), primary.host())
            }
        };
        let remedy = "start Patroni or the server again, wait until it streams, and repeat the command".to_string();
        Ok(Some(ImportObstacleView { problem, remedy }))
    }
}
