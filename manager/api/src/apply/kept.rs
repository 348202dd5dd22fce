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
    let missing = spec.roles.keys().filter(|name| roles.iter().all(|seen| seen.name != **name));
    let mut all = Vec::from_iter(missing.map(|name| {
        format!("role {name} does not exist in Postgres; if that lasts, see the findings of `pgstead cluster show`")
    }));
    all.extend(roles.iter().filter(differs).map(say).chain(roles.iter().filter_map(|seen| ungranted(spec, seen))));
    all
}

/// Names the rights of a role of the spec that the spec does not give. The owner gets its rights from pgstead.
fn ungranted(spec: &ClusterSpec, seen: &RoleSeen) -> Option<String> {
    let wanted = spec.roles.get(&seen.name).filter(|_| seen.name != spec.owner)?;
    let groups = seen.member_of.difference(&wanted.member_of).filter(|group| !group.starts_with("pgstead_"));
    let mut rights = Vec::from_iter(groups.map(|group| format!("the membership in {group}")));
    rights.extend((seen.createdb && wanted.createdb.is_none()).then(|| "CREATEDB".to_string()));
    rights.extend(seen.superuser.then(|| "SUPERUSER".to_string()));
    rights.extend(seen.other_rights.iter().cloned());
    rights.extend((!seen.login && wanted.login.is_none()).then(|| "NOLOGIN".to_string()));
    let limit = seen.connection_limit.filter(|_| wanted.connection_limit.is_none());
    rights.extend(limit.map(|limit| format!("CONNECTION LIMIT {limit}")));
    (!rights.is_empty()).then(|| {
        let (role, rights) = (&seen.name, rights.join(", "));
        format!(
            "role {role} has rights or options that the file does not give: {rights}. Add them to the file, or remove them by SQL"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn an_option_that_the_file_lacks_is_a_difference() {
        let spec = serde_json::from_value(json!({ "name": "app", "roles": { "rep": {} } })).unwrap();
        let differences = |key: &str, value: Value| {
            let mut seen =
                json!({ "name": "rep", "login": true, "superuser": false, "has_password": true, "member_of": [] });
            seen[key] = value;
            drifted(&spec, &[serde_json::from_value(seen).unwrap()]).concat()
        };
        assert_eq!(differences("login", true.into()), "");
        assert!(differences("superuser", true.into()).contains("SUPERUSER"));
        assert!(differences("other_rights", json!(["BYPASSRLS"])).contains("BYPASSRLS"));
        assert!(differences("login", false.into()).contains("NOLOGIN"));
        assert!(differences("connection_limit", 0.into()).contains("CONNECTION LIMIT 0"));
    }
}
