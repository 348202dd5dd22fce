//! The patterns and ranges of request values in the OpenAPI description, so that generated requests are never refused for their form.
//! Rules that depend on other values or on the current state are described in prose.

use crate::page::{LIMIT_MAX, OFFSET_MAX};
use pgstead_types::backups::REPOSITORIES_MAX;
use pgstead_types::locale::ENCODINGS;
use pgstead_types::majors;
use pgstead_types::placement::REGIONS_MAX;
use pgstead_types::resources::CPUS_MAX;
use pgstead_types::spec::MEMBERS_MAX;
use pgstead_types::spec::OBJECTS_MAX;
use pgstead_types::spec::SHARE_WEIGHT_MAX;
use utoipa::Number;
use utoipa::openapi::path::{Operation, Parameter, PathItem};
use utoipa::openapi::schema::{ArrayItems, Object, SchemaFormat};
use utoipa::openapi::{OpenApi, RefOr, Schema};

/// The pattern for names of clusters, nodes, regions, zones and storage classes.
const NAME: &str = "[a-z]([a-z0-9-]{0,38}[a-z0-9])?";
/// A cluster's database and owner. Only the prefixes of Postgres' and pgstead's own roles, and a few reserved words, are refused.
const IDENTIFIER: &str = "[ -~]{1,63}";
/// Roles, databases and extensions. Postgres' and pgstead's own begin with `p`; a few reserved words are refused besides.
const OBJECT: &str = "[a-oq-z_][a-zA-Z0-9_ -]{0,62}";
const DAY: &str = "(Mon|Tue|Wed|Thu|Fri|Sat|Sun)";
const CLOCK: &str = "([01][0-9]|2[0-3]):[0-5][0-9]";
const WEIGHT: &str = "(latency|free|health|idle)=(100|[1-9]?[0-9])";

enum Form {
    /// The whole text is of this regular expression.
    Text(String),
    Number(usize, usize),
    Length(usize, usize),
    Uuid,
    /// Nothing else is taken, though the type has more.
    Only(bool),
    /// A list of items with this pattern, and its maximum length.
    Each(String, usize),
}

/// The pattern for a size, built from the patterns for the allowed numbers of MB, GB and TB.
fn size(megabytes: &str, gigabytes: &str, terabytes: &str) -> String {
    let part = r"(\.[0-9]{1,9})?";
    format!("(({megabytes}) ?[Mm]|{gigabytes}{part} ?[Gg]|{terabytes} ?[Tt])([Ii]?[Bb]|[Ii])?")
}

/// Volumes and budgets end at 1 PB.
fn size_from(megabytes: &str) -> String {
    size(&format!("{megabytes}|[1-9][0-9]{{3,8}}"), "[1-9][0-9]{0,5}", r"[1-9][0-9]{0,2}(\.[0-9]{1,9})?")
}

fn volume_size() -> String {
    size_from("51[2-9]|5[2-9][0-9]|[6-9][0-9]{2}")
}

/// The allowed form of a field in a schema.
fn of_field(schema: &str, field: &str) -> Option<Form> {
    let members = usize::from(MEMBERS_MAX);
    let form = match (schema, field) {
        ("ClusterSpec", "database" | "owner") => Form::Text(IDENTIFIER.into()),
        ("CreateRole" | "CreateDatabase" | "CreateExtension", "name" | "owner" | "database") => {
            Form::Text(OBJECT.into())
        }
        ("CreateRole" | "CreateDatabase", "member_of" | "extensions") => Form::Each(OBJECT.into(), OBJECTS_MAX),
        (_, "connection_limit") => Form::Number(0, usize::from(u16::MAX)),
        ("CreateRole" | "GatewaySpec", "pool") => Form::Text("(session|transaction)".into()),
        ("CreateRole", "pool_size") => Form::Number(1, 10_000),
        ("CreateRole", "transactions_per_second") => Form::Number(1, 1_000_000),
        ("GatewaySpec", "sessions") => Form::Text("(keep|cut)".into()),
        ("PasswordBody", "present" | "new") | ("CreateRole", "password") => Form::Length(1, 1000),
        ("ClusterSpec", "postgres") => {
            Form::Number(usize::from(*majors::STORED.start()), usize::from(*majors::STORED.end()))
        }
        (_, "locale") => Form::Text("[a-zA-Z][a-zA-Z0-9_.@-]{0,62}".into()),
        (_, "encoding") => Form::Text(format!("({ENCODINGS})")),
        (_, "name" | "keep_as" | "storage_class" | "project" | "image") => Form::Text(NAME.into()),
        ("Quotas", "clusters") => Form::Number(0, usize::from(u16::MAX)),
        ("Quotas", "memory" | "storage") => Form::Text(size("[0-9]{1,9}", "[0-9]{1,9}", "[0-9]{1,6}")),
        (_, "repositories") => Form::Each(NAME.into(), REPOSITORIES_MAX),
        (_, "recovery_window") => Form::Text("([1-9][0-9]{0,3}([mhdw]|min|mo)|[1-9][0-9]{0,2}y)".into()),
        (_, "regions") => Form::Each(NAME.into(), REGIONS_MAX),
        (_, "warm") => Form::Number(0, pgstead_types::spec::WARM_MAX.into()),
        (_, "leader_regions") => Form::Each(NAME.into(), members),
        (_, "members" | "zones_min") => Form::Number(1, members),
("SpecChange", "cpu" | "cpu_limit") => Form::Number(0, CPUS_MAX.0 as usize / 1000),
("SpecChange", "weight") => Form::Number(0, SHARE_WEIGHT_MAX.into()),
("ClusterSpec", "weight") => Form::Number(1, SHARE_WEIGHT_MAX.into()),
        (_, "sync_replicas") => Form::Number(0, members - 1),
        (_, "durability") => Form::Text("(strict|available|asynchronous)".into()),
        (_, "on_leader_crash") => Form::Text("(failover|restart)".into()),
        (_, "survive") => Form::Text("(host|zone|region)".into()),
        (_, "runtime") => Form::Text("(process|container)".into()),
        (_, "cascade") => Form::Text("(none|zone)".into()),
        (_, "volume_size" | "volume_limit" | "wal_volume_size") => Form::Text(volume_size()),
        (_, "slot_wal_budget") => Form::Text(format!("(auto|{})", size_from("25[6-9]|2[6-9][0-9]|[3-9][0-9]{2}"))),
        (_, "volume_growth") => {
            let step = size_from("6[4-9]|[7-9][0-9]|[1-9][0-9]{2}");
            Form::Text(format!("below ([1-9]|[1-8][0-9]|90)% add (([1-9][0-9]{{0,2}}|1000)%|{step})"))
        }
        (_, "read_rate" | "write_rate") => Form::Text(size("[1-9][0-9]{0,5}", "[1-9][0-9]{0,2}", "1")),
        (_, "snapshots") => Form::Text("(off|every [1-9][0-9]{0,5}[mhd] keep [1-9][0-9]{0,5}[mhd])".into()),
        (_, "replace_after" | "sleep_after") => Form::Text("(off|[1-9][0-9]{1,3}s|[1-9][0-9]{0,5}[mhd])".into()),
        (_, "placement_weights") => Form::Text(format!("{WEIGHT}(,{WEIGHT})*")),
        (_, "maintenance_window") => Form::Text(format!("(daily|{DAY}(,{DAY})*) {CLOCK}-{CLOCK}")),
        ("TakeSnapshot", "keep") => {
            Form::Text("([1-9][0-9]{0,7}s|[1-9][0-9]{0,5}m|[1-9][0-9]{0,3}h|[1-9][0-9]{0,2}d)".into())
        }
        ("TrashBody", "keep") => {
            Form::Text("([1-9][0-9]{0,5}s|[1-9][0-9]{0,4}m|[1-9][0-9]{0,2}h|([1-9]|[1-8][0-9]|90)d)".into())
        }
        ("AddWebhook", "kinds") => Form::Each("[a-z0-9_]{1,64}".into(), pgstead_types::webhooks::recorded::KINDS_MAX),
        ("NewAccessToken", "role") => Form::Text("(viewer|operator|owner|admin)".into()),
        ("NewAccessToken" | "RotateAccessToken", "ttl") => Form::Text(
            "(never|[1-9][0-9]{0,7}s|[1-9][0-9]{0,5}m|[1-9][0-9]{0,3}h|([1-9][0-9]{0,2}|[12][0-9]{3})d|[1-9][0-9]?(w|mo)|[1-9]y)".into(),
        ),
        ("NewToken", "ttl") => Form::Text("([1-9][0-9]{0,4}s|[1-9][0-9]{0,3}m|[1-9][0-9]?h|[1-7]d)".into()),
        ("FailoverBody", "accept_data_loss") => Form::Only(true),
        ("FailoverBody", "by") => Form::Text(r"[!-~]([ -~]{0,98}[!-~])?".into()),
        ("JoinRequest", "region" | "zone") => Form::Text(NAME.into()),
        ("JoinRequest", "port") => Form::Number(1, usize::from(u16::MAX)),
        ("JoinRequest", "host") => Form::Length(1, 253),
        _ => return None,
    };
    Some(form)
}

/// The allowed form of a parameter in a path, a query or a header.
fn of_parameter(parameter: &str) -> Option<Form> {
    let form = match parameter {
        "limit" => Form::Number(1, LIMIT_MAX),
        "offset" => Form::Number(0, OFFSET_MAX),
        "severity" => Form::Text("(error|warning|info)".into()),
        "wait" => Form::Text("([0-9]|[1-5][0-9]|60)s".into()),
        "if-match" => Form::Text(r#"(\*|"[0-9]{1,18}")"#.into()),
        "regions" => Form::Text(format!("{NAME}(,{NAME}){{0,{}}}", REGIONS_MAX - 1)),
        "leader_regions" => Form::Text(format!("{NAME}(,{NAME}){{0,{}}}", MEMBERS_MAX - 1)),
        "members_in" => Form::Text(format!("{NAME}=[1-7](,{NAME}=[1-7]){{0,{}}}", MEMBERS_MAX - 1)),
        "operation" => Form::Uuid,
        // These parameters have the same names and forms as the spec's fields.
        "members" | "survive" | "zones_min" | "storage_class" | "placement_weights" => {
            return of_field("ClusterSpec", parameter);
        }
        _ => return None,
    };
    Some(form)
}

pub(crate) fn describe(api: &mut OpenApi) {
    let requests: Vec<String> = operations(api).filter_map(body_of).collect();
    let nested = ["IoLimits".to_string(), "GatewaySpec".to_string()];
    for (name, schema) in api.components.iter_mut().flat_map(|components| &mut components.schemas) {
        let RefOr::T(Schema::Object(object)) = schema else { continue };
        if requests.contains(name) || nested.contains(name) {
            for (field, schema) in &mut object.properties {
                of_field(name, field).into_iter().for_each(|form| write(schema, form));
            }
        }
    }
    for operation in operations(api) {
        for parameter in operation.parameters.iter_mut().flatten() {
            let RefOr::T(Parameter { name, schema: Some(schema), .. }) = parameter else { continue };
            of_parameter(name).into_iter().for_each(|form| write(schema, form));
        }
    }
}

fn operations(api: &mut OpenApi) -> impl Iterator<Item = &mut Operation> {
    api.paths.paths.values_mut().flat_map(|item| {
        let PathItem { get, put, post, delete, patch, .. } = item;
        [get, put, post, delete, patch].into_iter().flatten()
    })
}

/// The name of the schema that its body has.
fn body_of(operation: &mut Operation) -> Option<String> {
    let RefOr::T(body) = operation.request_body.as_ref()? else { return None };
    let RefOr::T(content) = body.content.get("application/json")? else { return None };
    let named = match content.schema.as_ref()? {
        RefOr::Ref(named) => named,
        // There may be none.
        RefOr::T(Schema::OneOf(any)) => any.items.iter().find_map(|item| match item {
            RefOr::Ref(named) => Some(named),
            RefOr::T(_) => None,
        })?,
        RefOr::T(_) => return None,
    };
    named.ref_location.rsplit('/').next().map(str::to_string)
}

fn write(schema: &mut RefOr<Schema>, form: Form) {
    let whole = |text: String| Some(format!("^{text}$"));
    match (schema, form) {
        (RefOr::T(Schema::Object(value)), Form::Text(text)) => value.pattern = whole(text),
        (RefOr::T(Schema::Object(value)), Form::Number(least, most)) => {
            value.minimum = Some(Number::UInt(least));
            value.maximum = Some(Number::UInt(most));
        }
        (RefOr::T(Schema::Object(value)), Form::Length(least, most)) => {
            value.min_length = Some(least);
            value.max_length = Some(most);
        }
        (RefOr::T(Schema::Object(value)), Form::Uuid) => {
            value.format = Some(SchemaFormat::Custom("uuid".to_string()));
        }
        (RefOr::T(Schema::Object(value)), Form::Only(only)) => value.enum_values = Some(vec![only.into()]),
        (RefOr::T(Schema::Array(list)), Form::Each(text, most)) => {
            list.max_items = Some(most);
            if let ArrayItems::RefOrSchema(item) = &mut list.items
                && let RefOr::T(Schema::Object(item)) = &mut **item
            {
                let item: &mut Object = item;
                item.pattern = whole(text);
            }
        }
        // Described by another schema, which has forms of its own.
        _ => {}
    }
}
