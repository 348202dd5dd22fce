//! The order of a drill: prepare, write, go through the faults, take back whatever is held, check every row, clean up.

use super::application::{Application, Faults};
use super::course::Course;
use super::held::Held;
use super::judge::Evidence;
use super::log::{Lists, Log};
use super::sessions::Sessions;
use super::site::{DATABASE, Site, Stage, say};
use super::watch::Watch;
use crate::drill::check::STATEMENTS_MAX;
use crate::drill::parts::Action;
use crate::load::{Appends, NewClients, STATEMENT_TIMEOUT, Target};
use crate::stage::deployment::{STEP_TIME, wait_for};
use crate::verdict::record::Verdict;
use crate::wait::POLL;
use anyhow::{Context, anyhow, ensure};
use pgstead_api::CreateDatabase;
use pgstead_api::client::Client;
use pgstead_types::{Lsn, Tick};
use std::cell::Cell;

const BUSY: &str = "another drill seems to run on this cluster; wait for its end";

/// An error means that no fault was begun.
pub async fn perform(site: &Site<'_>) -> anyhow::Result<Verdict> {
    let (api, cluster) = (&site.deployment.api, &site.deployment.cluster);
    site.deployment.let_controller_settle().await;
    let application = Application::new(site).await?;
    if let Stage::Real(_) = site.stage {
        // Before the setup command changes real data. A killed runner leaves the database behind, and Postgres refuses to drop it
        // while another drill's clients are connected.
        api.drop_database(cluster, DATABASE, false).await.context(BUSY)?;
        site.interrupt.or(check_alone(site)).await?;
    }
    site.interrupt.or(application.set_up()).await?;
    let target = site.target(cluster).await?;
    if site.source().is_none() {
        create_database(site).await?;
    }
    let verdict = under_load(site, &application, &target, &mut Lists::new()).await;
    if let Stage::Real(_) = site.stage {
        let dropped = async || api.drop_database(cluster, DATABASE, true).await.map_err(|error| error.to_string());
        if let Err(why) = wait_for("the load's database is dropped", STEP_TIME / 2, dropped).await {
            say(site.drill, &format!("{why}; run `pgstead database drop {cluster} {DATABASE}`"));
        }
    }
    verdict
}

/// One of many drills on the same throwaway cluster. `checked` has the rows of the drill before, if any, and then those of this one.
pub async fn perform_round(site: &Site<'_>, checked: &mut Option<Lists>) -> anyhow::Result<Verdict> {
    let application = Application::new(site).await?;
    let target = site.target(&site.deployment.cluster).await?;
    match checked.as_ref().map(Lists::first_key_value) {
        None => create_database(site).await?,
        Some(Some((first, _))) => site.interrupt.or(Appends::remove_lists_before(&target, *first)).await?,
        Some(None) => {}
    }
    under_load(site, &application, &target, checked.get_or_insert_default()).await
}

async fn create_database(site: &Site<'_>) -> anyhow::Result<()> {
    let (api, cluster) = (&site.deployment.api, &site.deployment.cluster);
    let database = CreateDatabase { name: DATABASE.into(), ..CreateDatabase::default() };
    ensure!(
        api.create_database(cluster, &database).await.context("the load's database cannot be created")?.changed,
        BUSY
    );
    Ok(())
}

/// Two drills could each take a host before either sees the other's fault. Once each has its database, at least one stops here.
async fn check_alone(site: &Site<'_>) -> anyhow::Result<()> {
    let api = &site.deployment.api;
    let own = api.cluster(&site.deployment.cluster).await?.id;
    for other in api.clusters().await?.into_iter().filter(|other| other.id != own) {
        // No drill starts a fault on a cluster that cannot answer.
        let (databases, name) = (api.databases(&other.name).await.unwrap_or_default(), other.name);
        ensure!(
            databases.iter().all(|database| database.name != DATABASE),
            "another drill runs on {name}; wait for its end. If it was killed, run `pgstead database drop {name} {DATABASE}`"
        );
    }
    Ok(())
}

async fn under_load(
    site: &Site<'_>,
    application: &Application<'_>,
    target: &Target,
    checked: &mut Lists,
) -> anyhow::Result<Verdict> {
    let Site { drill, deployment, .. } = *site;
    site.interrupt.or(check_alone(site)).await?;
    site.interrupt.or(Appends::prepare(target)).await?;
    if drill.has_new_clients() {
        site.interrupt.or(NewClients::prepare(target)).await?;
    }
    if drill.is_harsh() {
        site.interrupt.or(Sessions::create_tables(target)).await?;
    }
    let cluster = deployment.api.cluster(&deployment.cluster).await?;
    if let Stage::Throwaway(nodes) = site.stage {
        if drill.lines.have_breaks() {
            site.interrupt.or(fill_wal_segment(site, target)).await?;
        }
        nodes.begin_losing_packets().await;
    }
    let (watch, begun) = (Watch::new(Client::new(&deployment.profile)?), Tick::now());
    // A cut line takes no gateway away. A client that changed gateways would hide that its own region cannot write.
    let stays = !drill.has(|action| action != Action::LineCut);
    let of_client = |number| if stays { target.only(number) } else { target.beginning_with(number) };
    let timeout = drill.emulated_wait.unwrap_or(STATEMENT_TIMEOUT);
    let (first_key, new_clients) = (Appends::begin_new_lists(), NewClients::default());
    let load = Appends::start_at((0..drill.clients).map(of_client), drill.per_second, timeout);
    let (mut held, mut log, faults) = (Held::default(), Log::default(), Cell::new(Faults::Ahead));
    let course = Course {
        site,
        target,
        application,
        load: &load,
        new_clients: &new_clients,
        watch: &watch,
        faults: &faults,
        begun,
    };
    let both = futures::future::try_join(course.run(&mut held, &mut log), application.run_during(&faults));
    let outcome = tokio::select! {
        outcome = site.interrupt.or(both) => outcome.map(drop),
        spent = overspent(site, &load) => Err(spent),
        never = watch.run(&deployment.cluster, begun) => match never {},
        never = new_clients.run(target), if drill.has_new_clients() => match never {},
    };
    if let Err(why) = &outcome {
        say(drill, &format!("aborted, and every fault is taken back: {why:#}"));
    }
    if let (Stage::Real(_), Some(last)) = (site.stage, log.faults.last())
        && last.action.is_planned()
        && last.until_ms.is_none()
    {
        say(drill, &format!("a {} that has begun runs to its end; see `pgstead operation list`", last.action));
    }
    // Where no fault began, a node's refusal is in the outcome already.
    let taken_back = held.take_back(site).await.err().filter(|_| !log.faults.is_empty());
    let ended = Tick::now();
    if let Stage::Real(real) = site.stage {
        real.budget.set(real.budget.get().saturating_sub(load.paused()));
    }
    let history = load.stop().await;
    log.no_safe_way.extend(log.no_safe_way_since.take().map(|from| (from, ended)));
    let mut lists = read_lists(site, target).await;
    let (mut earlier, mut earlier_now) = (Lists::new(), Lists::new());
    if let Ok(lists) = &mut lists {
        let own = lists.split_off(&first_key);
        (earlier, earlier_now) = (std::mem::replace(checked, own.clone()), std::mem::replace(lists, own));
    }
    let troubles = [outcome.as_ref().err(), taken_back.as_ref(), lists.as_ref().err()];
    let troubles: Vec<String> = troubles.into_iter().flatten().map(|why| format!("{why:#}")).collect();
    let evidence = Evidence {
        begun,
        ended,
        history,
        lists: lists.ok(),
        earlier,
        earlier_now,
        visits: new_clients.visits.take(),
        log,
        watched: watch.seen.into_inner(),
        asynchronous: cluster.spec.is_asynchronous(),
        command_failures: site.application.command.as_ref().map(|_| application.failures.get()),
        command: application.for_report(),
        command_runs: application.runs.borrow().clone(),
        aborted: (!troubles.is_empty()).then(|| troubles.join("; ")),
    };
    let (spec, major) = (&cluster.spec, cluster.postgres_major);
    let name = if let Stage::Real(_) = site.stage {
        format!("Cluster {}", spec.name)
    } else {
        "Throwaway cluster".to_string()
    };
    let mut setting = format!(
        "{name}: Postgres {major}, {} members, durability {}, survives a {}. {} clients, each at {} statements a second.",
        spec.members, spec.durability, spec.survive, drill.clients, drill.per_second
    );
    if matches!(site.stage, Stage::Throwaway(_)) && !drill.lines.is_empty() {
        setting += &format!(" Round trips: {}.", drill.lines);
    }
    Ok(Verdict { setting, ..evidence.judge(drill) })
}

async fn read_lists(site: &Site<'_>, target: &Target) -> anyhow::Result<Lists> {
    let Some(more) = site.drill.give_up_after else { return Appends::lists(target).await };
    if let Ok(read) = tokio::time::timeout(STATEMENT_TIMEOUT + more, Appends::lists(target)).await {
        return read;
    }
    let on_leader = async {
        let cluster = &site.deployment.api.cluster(&site.deployment.cluster).await?;
        Sessions { site, cluster }.lists_of_leader().await
    };
    let read = tokio::time::timeout(STATEMENT_TIMEOUT, on_leader)
        .await
        .unwrap_or_else(|_| Err(anyhow!("its leader does not answer")));
    read.context("the rows cannot be checked, because the cluster takes no writes")
}

/// A stream that ends begins again at the start of its segment. So a break costs most when the segment is nearly full.
async fn fill_wal_segment(site: &Site<'_>, target: &Target) -> anyhow::Result<()> {
    let lacking = "(14000000 + 16777216 - (pg_current_wal_lsn() - '0/0') % 16777216) % 16777216";
    let fill = format!("select pg_logical_emit_message(true, 'pgstead_drill', repeat('x', ({lacking})::int))::text");
    let filled = target.in_a_session(async |client| client.query_one(&fill, &[]).await).await?;
    let filled: Lsn = filled.get::<_, &str>(0).parse().map_err(anyhow::Error::msg)?;
    wait_for("every standby has the WAL", STEP_TIME, async || {
        let members = site.deployment.healthy_scene().await?.cluster.members;
        let late = members.into_iter().find(|it| it.observed.as_ref().and_then(|seen| seen.flushed_lsn) < Some(filled));
        late.map_or(Ok(()), |member| Err(format!("{} has not caught up", member.name)))
    })
    .await
}

async fn overspent(site: &Site<'_>, load: &Appends) -> anyhow::Error {
    loop {
        if matches!(site.stage, Stage::Real(real) if load.paused() > real.budget.get()) {
            return anyhow!("the write gaps have used up --budget");
        }
        if load.tried() > STATEMENTS_MAX {
            return anyhow!("the load has reached {STATEMENTS_MAX} statements; lower clients or per_second");
        }
        tokio::time::sleep(POLL).await;
    }
}
