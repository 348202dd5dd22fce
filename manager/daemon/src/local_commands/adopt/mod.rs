//! `pgstead cluster adopt`: makes the data directory of this host's Patroni or plain server a member's, without copying it
//! (`docs/decisions/0144-adoption-in-place.md`). Where the directory is decides the next step, so the command can be repeated.

mod context;
mod directory;
mod give_back;
mod linked_wal;
mod old_ports;
mod old_servers;
mod outcome;
mod patroni;
mod survey;
mod take_over;

use crate::host::config::NodeConfig;
use crate::host::files::Layout;
use context::{Adoption, cannot, refused};
use directory::Place;
use patroni::Patroni;
use pgstead_api::client::{Client, Profile};
use pgstead_cli::adoption::{AdoptArgs, Difference, import_plan};
use pgstead_cli::{Failure, GlobalArgs, Screen};
use serde_json::json;
use std::process::ExitCode;
use survey::{Survey, refuse_obstacles};

pub fn run(args: &AdoptArgs, global: &GlobalArgs) -> ExitCode {
    crate::network::tls::install_provider();
    let result = Screen::with_real(global.output, |screen| {
        let adoption = open(args, global, screen)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::failed(format!("no event loop could be created: {error}")))?;
        runtime.block_on(Box::pin(adopt(&adoption, screen)))
    });
    result.map_or_else(|failure| failure.report(global.output), |()| ExitCode::SUCCESS)
}

fn open<'a>(args: &'a AdoptArgs, global: &GlobalArgs, screen: &mut Screen<'_>) -> Result<Adoption<'a>, Failure> {
    let name = args.create.name.as_str();
    pgstead_types::spec::check_name("cluster name", name).map_err(|why| Failure::usage(why.to_string()))?;
    if args.create.wait.no_wait {
        return Err(Failure::usage(
            "this command does the work itself, so it cannot return early; leave out --no-wait",
        ));
    }
    let node = NodeConfig::load(&args.config).map_err(|why| Failure::usage(crate::error_chain::chain(&why)))?;
    let patroni = args.patroni.as_deref().map(|file| Patroni::open(&args.patronictl, file)).transpose()?;
    let data = args.data_dir.clone().or_else(|| patroni.as_ref()?.data_dir().filter(|path| path.is_absolute()));
    let data =
        data.ok_or_else(|| Failure::usage("Patroni's file has no absolute postgresql.data_dir; give --data-dir"))?;
    let data = std::path::absolute(&data).map_err(cannot("find", &data))?.components().collect();
    Ok(Adoption {
        args,
        name,
        address: args.address(screen.input)?,
        client: Client::new(&global.with_servers(&Profile::load(&Profile::path(global.profile.as_deref())?)?))?,
        layout: Layout::new(&node.data_dir),
        node,
        patroni,
        place: Place::new(data),
    })
}

async fn adopt(adoption: &Adoption<'_>, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let Adoption { args, name, place, .. } = adoption;
    let path = place.path.display();
    let no_data = || {
        refused(match pgstead_nofollow::symlink_metadata(&place.path) {
            Ok(found) if found.is_symlink() => {
                format!("{path} is a symbolic link; give the directory itself with --data-dir")
            }
            Ok(_) => format!("{path} is no directory; it may be adopted already"),
            Err(why) => format!("{path} cannot be used: {why}"),
        })
    };
    if args.dry_run {
        return if place.has_data() { show_plan(&adoption.survey(screen).await?, screen) } else { Err(no_data()) };
    }
    let (_lock, note) = (adoption.lock()?, adoption.note()?);
    if args.undo {
        let note =
            note.ok_or_else(|| refused(format!("{path} is not adopted for {name}, or is given back already")))?;
        adoption.give_back(&note, screen).await?;
        if adoption.archives().await {
            screen.warn(&format!(
                "give the program of archive_command, such as pgBackRest, the path {path} and its old socket again"
            ))?;
        }
        return screen.show(&json!({ "given_back": place.path }), |_, _| {
            format!(
                "{path} is given back, and the old cluster takes writes. Give its other hosts back within 7 days, if any are left. Then run \
                 `pgstead cluster delete {name} --purge`"
            )
        });
    }
    let mut note = match note {
        Some(note) if !place.has_data() => note,
        None if !place.has_data() => return Err(no_data()),
        Some(note) if note.moves_writes && adoption.resume_stopped_primary().await? => note,
        _ => {
            let survey = adoption.survey(screen).await?;
            refuse_obstacles(&survey.plan)?;
            if adoption.cluster().await?.is_none() {
                survey.translation.without_counterpart.iter().try_for_each(|text| screen.warn(text))?;
            }
            survey.plan.notes.iter().try_for_each(|text| screen.note(text))?;
            adoption.begin(survey, screen).await?
        }
    };
    adoption.finish(&mut note, screen).await?;
    if adoption.archives().await {
        let links = adoption.layout.cluster_links().join(name);
        screen.warn(&format!(
            "the data directory is now {0}/pgdata, and the socket is in {0}. Give both to the program of archive_command on this \
             host, such as pgBackRest, or it fails when this member leads",
            links.display()
        ))?;
    }
    let mut surprises = Vec::new();
    if let Some(before) = note.before.take() {
        match adoption.find_surprises(before, screen).await {
            Ok(found) if found.is_empty() => {
                screen.note("compared with the old primary again: only the accepted differences")?
            }
            Ok(found) => surprises = found,
            Err(why) => {
                screen.warn(&format!("the cluster is not compared again: {}; repeat the command", why.message))?
            }
        }
    }
    for Difference { name, problem, remedy } in &surprises {
        screen.warn(&format!("difference {name}, found after the cutover: {problem} ({remedy})"))?;
    }
    let shown = json!({ "adopted": place.path, "takes_writes": note.moves_writes, "differences": surprises });
    screen.show(&shown, |_, _| match note.moves_writes {
        true => format!("cluster {name} takes writes, and the adoption is complete. Next: turn on backups"),
        false => format!("{path} is adopted, and follows the old primary as a member of {name}"),
    })
}

fn show_plan(survey: &Survey, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let Survey { translation, plan, differences, running, .. } = survey;
    let (spec, lacking) = (&translation.spec_toml, &translation.without_counterpart);
    let role = if survey.is_primary { "primary" } else { "standby" };
    let shown = json!({ "role": role, "spec_toml": spec, "without_counterpart": lacking, "plan": plan, "differences": differences });
    screen.show(&shown, |_, width| {
        let lacking: String = lacking.iter().map(|text| format!("no counterpart: {text}\n")).collect();
        // Whoever runs this command can read the server's configuration anyway.
        let archives =
            running.archive_command().into_iter().map(|command| format!("its archive_command is {command:?}\n"));
        let archives: String = archives.collect();
        format!("{}\n\n{lacking}this host has a {role}\n{archives}{}", spec.trim_end(), import_plan(plan, width))
    })?;
    if plan.obstacles.is_empty() { Ok(()) } else { Err(refused("the adoption has obstacles; nothing was changed")) }
}
