//! `pgstead database`, `role`, `extension`, and `pgstead cluster password`.

use super::dialog::type_the_name;
use crate::args::{DatabaseCommands, ExtensionCommands, PasswordArgs, RoleCommands};
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::ChangedView;
use pgstead_api::{CreateDatabase, CreateExtension, CreateRole, PasswordBody};
use pgstead_types::Secret;
use pgstead_types::objects::RoleSpec;
use pgstead_types::text::shell_word;

/// Prints what was changed, or that the object was already in the requested state.
fn tell(screen: &mut Screen<'_>, changed: &ChangedView, done: &str, before: &str) -> Result<(), Failure> {
    screen.show(changed, |changed, _| match (changed.altered, changed.changed) {
        (true, _) => format!("{before}, and now has the options that you named"),
        (false, true) => done.to_string(),
        (false, false) => before.to_string(),
    })?;
    changed.warnings.iter().try_for_each(|warning| screen.note(&format!("warning: {warning}")))
}

pub async fn databases(command: &DatabaseCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        DatabaseCommands::Create { cluster, name, owner, extensions, locale, encoding } => {
            let extensions = extensions.iter().cloned().collect();
            let (locale, encoding) = (locale.clone(), encoding.clone());
            let asked = CreateDatabase { name: name.clone(), owner: owner.clone(), extensions, locale, encoding };
            let changed = client.create_database(cluster, &asked).await?;
            let done = format!(
                "database {name} created; `pgstead cluster connection {cluster} --database {}` prints how to connect",
                shell_word(name)
            );
            tell(screen, &changed, &done, &format!("database {name} exists already"))
        }
        DatabaseCommands::List { cluster } => {
            screen.show(&client.databases(cluster).await?, |all, width| render::databases(all, width))
        }
        DatabaseCommands::Drop { cluster, name, force, yes } => {
            if !yes {
                let text = format!(
                    "This deletes database {name} of cluster {cluster} with all its data, at once and \
                         permanently."
                );
                type_the_name(name, &text, "dropping", screen)?;
            }
            let changed = client.drop_database(cluster, name, *force).await?;
            tell(screen, &changed, &format!("database {name} dropped"), &format!("there is no database {name}"))
        }
    }
}

pub async fn roles(command: &RoleCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        RoleCommands::Create {
            cluster,
            name,
            member_of,
            no_login,
            connection_limit,
            createdb,
            limits,
            set_password,
            yes,
        } => {
            let memberships = RoleSpec { member_of: member_of.iter().cloned().collect(), ..RoleSpec::default() };
            // Without a terminal the command goes on, and its answer has the warning.
            if let Some(warning) = memberships.host_access_warning(name).filter(|_| screen.asks && !yes) {
                type_the_name(name, &format!("Warning: {warning}."), "creating", screen)?;
            }
            let asked = CreateRole {
                name: name.clone(),
                login: no_login.then_some(false),
                member_of: memberships.member_of,
                connection_limit: *connection_limit,
                createdb: createdb.then_some(true),
                pool: limits.pool.map(|limit| limit.value()),
                pool_size: limits.pool_size.map(|limit| limit.value()),
                transactions_per_second: limits.transactions_per_second.map(|limit| limit.value()),
                password: set_password.then(|| read_password("New", name, screen)).transpose()?,
            };
            let changed = client.create_role(cluster, &asked).await?;
            let connect =
                format!("; `pgstead cluster connection {cluster} --role {}` prints how to connect", shell_word(name));
            let done = format!("role {name} created{}", if *no_login { "" } else { &connect });
            tell(screen, &changed, &done, &format!("role {name} exists already"))?;
            if changed.changed && !changed.altered && member_of.is_empty() && !no_login {
                screen.note(
                    "The role has no rights on existing tables. Give them with GRANT, or repeat this command with \
                     `--member-of pg_read_all_data` to let it read all tables.",
                )?;
            }
            Ok(())
        }
        RoleCommands::List { cluster } => {
            screen.show(&client.roles(cluster).await?, |all, width| render::roles(all, width))
        }
        RoleCommands::Drop { cluster, name } => {
            let changed = client.drop_role(cluster, name).await?;
            tell(screen, &changed, &format!("role {name} dropped"), &format!("there is no role {name}"))
        }
    }
}

pub async fn extensions(command: &ExtensionCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        ExtensionCommands::Create { cluster, name, database } => {
            let asked = CreateExtension { name: name.clone(), database: database.clone() };
            let changed = client.create_extension(cluster, &asked).await?;
            tell(screen, &changed, &format!("extension {name} created"), &format!("extension {name} exists already"))
        }
        ExtensionCommands::List { cluster, database } => {
            let all = client.extensions(cluster, database.as_deref()).await?;
            screen.show(&all, |all, width| render::extensions(all, width))
        }
        ExtensionCommands::Update { cluster, name, database } => {
            let changed = client.update_extension(cluster, name, database.as_deref()).await?;
            tell(screen, &changed, &format!("extension {name} updated"), &format!("extension {name} is up to date"))
        }
        ExtensionCommands::Drop { cluster, name, database, cascade } => {
            let changed = client.drop_extension(cluster, name, database.as_deref(), *cascade).await?;
            tell(screen, &changed, &format!("extension {name} dropped"), &format!("there is no extension {name}"))
        }
    }
}

pub async fn password(args: &PasswordArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = &args.name;
    let role = match &args.role {
        Some(role) => role.clone(),
        None => client.cluster(name).await?.spec.owner,
    };
    let present = args.take_over.then(|| read_password("Current", &role, screen)).transpose()?;
    let new = args.set.then(|| read_password("New", &role, screen)).transpose()?;
    let changed = client.change_password(name, &role, &PasswordBody { present, new }).await?;
    if changed.exposed_reader {
        screen.warn(super::lock_out::EXPOSED_READER)?;
    }
    if changed.expired {
        screen.note(&format!(
            "warning: role {role} has expired, so no password logs in. As the superuser (`pgstead psql {name} --superuser`), \
             give it a later VALID UNTIL with ALTER ROLE"
        ))?;
    }
    screen.show(&changed, |changed, _| {
        let done = match (args.take_over, changed.in_effect) {
            (true, _) => format!("the current password of role {role} is recorded"),
            (false, true) => format!("role {role} has a new password; new sessions need it from now on"),
            (false, false) => {
                format!(
                    "role {role} gets a new password as soon as the cluster has a leader; until then the old one \
                     stays valid"
                )
            }
        };
        let role = if args.role.is_some() { format!(" --role {}", shell_word(&role)) } else { String::new() };
        format!("{done}. `pgstead cluster connection {name}{role}` prints it")
    })
}

/// Reads a password from the input, never from an argument. A terminal does not echo it.
fn read_password(which: &str, role: &str, screen: &mut Screen<'_>) -> Result<Secret, Failure> {
    let mut text = String::new();
    if screen.asks && console::user_attended() {
        write!(screen.err, "{which} password of role {role}: ")?;
        screen.err.flush()?;
        text = console::Term::stderr().read_secure_line()?;
    } else {
        screen.input.read_line(&mut text)?;
    }
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(Failure::usage("no password was given; expected it on standard input, on a line of its own")),
        password => Ok(Secret::new(password)),
    }
}
