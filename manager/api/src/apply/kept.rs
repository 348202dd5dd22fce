//! Names the things in which Postgres differs from a spec: those that stay after they have left it, and those that SQL has changed.

use pgstead_types::objects::RoleSeen;
use pgstead_types::spec::ClusterSpec;

pub(crate) fn kept(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let cluster = &after.name;
    let roles = before.roles.keys().filter(|role| !after.roles.contains_key(*role));
    let mut all = Vec::from_iter(roles.map(|role| {
        format!("roles.{role}: the role stays, with its rights; `pgstead role drop {cluster} {role}` removes it")
    }));
    for (name, old) in &before.roles {
        let Some(new) = after.roles.get(name).filter(|new| !new.revoke_removed) else { continue };
        all.extend(old.member_of.difference(&new.member_of).map(|of| {
            format!(
                "roles.{name}: it stays a member of {of}; add revoke_removed = true to revoke that with this change"
            )
        }));
    }
    for (name, old) in &before.databases {
        let Some(new) = after.databases.get(name) else {
            all.push(format!(
                "databases.{name}: the database stays; `pgstead database drop {cluster} {name}` removes it"
            ));
            continue;
        };
        if let (Some(owner), None) = (&old.owner, &new.owner) {
            all.push(format!("databases.{name}: {owner} stays its owner; name another owner to change that"));
        }
        let extensions = old.extensions.difference(&new.extensions);
        all.extend(
            extensions.map(|one| format!("databases.{name}: the extension {one} stays; DROP EXTENSION removes it")),
        );
    }
    all
}

pub(crate) fn drifted(spec: &ClusterSpec, roles: &[RoleSeen]) -> Vec<String> {
    let differs = |seen: &&RoleSeen| {
        spec.roles.get(&seen.name).is_some_and(|wanted| {
            !wanted.member_of.is_subset(&seen.member_of)
                || wanted.login.is_some_and(|login| login != seen.login)
                || wanted.createdb.is_some_and(|createdb| createdb != seen.createdb)
                || wanted.connection_limit.is_some_and(|limit| Some(limit) != seen.connection_limit)
        })
    };
    let say = |seen: &RoleSeen| {
        format!("role {} has other options in Postgres; the leader restores them within a minute", seen.name)
    };
    roles.iter().filter(differs).map(say).collect()
}
