//! Names the things that stay in Postgres although a change takes them out of the spec.

use pgstead_types::spec::ClusterSpec;

pub(crate) fn kept(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let cluster = &after.name;
    let roles = before.roles.keys().filter(|role| !after.roles.contains_key(*role));
    let mut all = Vec::from_iter(roles.map(|role| {
        format!("roles.{role}: the role stays, with its rights; `pgstead role drop {cluster} {role}` removes it")
    }));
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
