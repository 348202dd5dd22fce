//! Reads a drill from TOML. Every refusal names its line.

use super::lines::{BREAK_MIN, Lines, RTT_MAX, parse_bits_per_second, parse_loss_per_million};
use super::parts::{Action, Aim, CLUSTER, Drill, Fault, Mistake, Origin, Reader};
use super::signals::{Process, Sent, SignalName};
use crate::measure::{Amount, Limit, Measure};
use pgstead_api::parse_duration;
use pgstead_types::Bytes;
use pgstead_types::spec::{ClusterSpec, check_name};
use pgstead_types::survival::Place;
use pgstead_types::timing::TimingConfig;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use toml::Spanned;

const HOSTS_MAX: usize = 9;
const FAULTS_MAX: usize = 50;
const TIME_MAX: Duration = Duration::from_secs(600);

type Keys = BTreeMap<Spanned<String>, Value>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    description: String,
    hosts: Option<Spanned<Vec<String>>>,
    witness: Option<Spanned<String>>,
    give_up_after: Option<Spanned<Value>>,
    loss_finding: Option<String>,
    patience: Option<Spanned<Value>>,
    #[serde(default)]
    line: Vec<Spanned<LineTable>>,
    #[serde(default)]
    timing: BTreeMap<Spanned<String>, u32>,
    #[serde(default)]
    cluster: Keys,
    #[serde(default)]
    load: LoadTable,
    #[serde(default)]
    fault: Vec<FaultTable>,
    #[serde(default)]
    expect: Keys,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineTable {
    between: Option<Spanned<Vec<String>>>,
    rtt: Option<Spanned<Value>>,
    loss: Option<Spanned<Value>>,
    rate: Option<Spanned<Value>>,
    breaks: Option<Spanned<Value>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct LoadTable {
    clients: Option<Spanned<i64>>,
    per_second: Option<Spanned<i64>>,
    warm_up: Option<Spanned<Value>>,
    through: Option<Spanned<Through>>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Through {
    Hosts,
    FloatingAddress,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultTable {
    #[serde(rename = "do")]
    action: Spanned<Action>,
    on: Option<Spanned<Value>>,
    #[serde(rename = "for")]
    lasts: Option<Spanned<Value>>,
    times: Option<Spanned<i64>>,
    delay: Option<Spanned<Value>>,
    between: Option<Spanned<Value>>,
    to: Option<Spanned<Value>>,
    meanwhile: Option<Spanned<Value>>,
    after: Option<Spanned<Value>>,
    signal: Option<Spanned<Value>>,
    process: Option<Spanned<Value>>,
    whole_host: Option<Spanned<Value>>,
    catalog: Option<Spanned<Value>>,
    reindex: Option<Spanned<Value>>,
    #[serde(rename = "as")]
    reader: Option<Spanned<Value>>,
    size_mb: Option<Spanned<Value>>,
}

pub fn parse(name: &str, text: &str) -> Result<Drill, Mistake> {
    let source = Source(text);
    let file: File = toml::from_str(text).map_err(|error| {
        let at = error.span().map(|span| span.start);
        let why = match at.and_then(|at| text.get(at..)).unwrap_or_default() {
            rest if rest.starts_with("[fault]") => "each fault needs double brackets; write [[fault]]",
            rest if rest.starts_with("[line]") => "each line needs double brackets; write [[line]]",
            _ => error.message(),
        };
        at.map_or(Origin::Default, |at| source.line(at)).refuses(pgstead_types::json::for_people(why))
    })?;
    if !(1..=FAULTS_MAX).contains(&file.fault.len()) {
        let why = format!("it has {} faults; expected 1 to {FAULTS_MAX} tables [[fault]]", file.fault.len());
        return Err(source.line(text.trim_end().len()).refuses(why));
    }
    if let Some(after) = &file.fault[0].after {
        return Err(source.of(after).refuses("the first fault has none before it; remove `after`"));
    }
    let first_key = file.cluster.keys().map(|key| key.span().start).min();
    let spec_origin = first_key.or(file.hosts.as_ref().map(|hosts| hosts.span().start));
    let spec_origin = spec_origin.map_or(Origin::Default, |at| source.line(at));
    let spec = source.spec(&file.cluster, spec_origin)?;
    let always = [Measure::RowsLost, Measure::Anomalies, Measure::CommandFailures];
    let mut limits = BTreeMap::from(always.map(|measure| (measure, (Amount::Count(0), Origin::Default))));
    for (key, value) in &file.expect {
        let limit = Limit::parse(key.get_ref(), &bare(value)).map_err(|why| source.of(key).refuses(why))?;
        limits.insert(limit.measure, (limit.most, source.of(key)));
    }
    let hosts = source.hosts(file.hosts, &spec)?;
    let witness = file.witness.map(|named| source.witness(&named, &hosts)).transpose()?;
    let places = Vec::from_iter(hosts.iter().chain(witness.as_ref()).cloned());
    let through = file.load.through.filter(|key| *key.get_ref() == Through::FloatingAddress);
    Ok(Drill {
        name: name.to_string(),
        description: file.description,
        lines: source.lines(file.line, &places)?,
        lines_are_optional: false,
        hosts,
        witness,
        timing: source.timing(&file.timing)?,
        patience: (file.patience.as_ref())
            .map(|key| pgstead_api::view::parse_wait(&bare(key.get_ref())).map_err(|why| source.of(key).refuses(why)))
            .transpose()?,
        spec,
        spec_origin,
        floating_address: through.map(|key| source.of(&key)),
        clients: source.number(file.load.clients, 1..=32)?.map_or(4, usize::from),
        per_second: source.number(file.load.per_second, 10..=500)?.map_or(50, u32::from),
        emulated_wait: None,
        warm_up: source.time(file.load.warm_up)?.unwrap_or(Duration::from_secs(2)),
        faults: file.fault.into_iter().map(|table| source.fault(table)).collect::<Result<_, _>>()?,
        limits,
        give_up_after: source.time(file.give_up_after)?,
        loss_finding: file.loss_finding,
    })
}

fn parse_place(text: &str, origin: Origin) -> Result<Place, Mistake> {
    let (region, zone) = text.split_once('/').unwrap_or(("default", text));
    check_name("region", region).and(check_name("zone", zone)).map_err(|error| origin.refuses(error.to_string()))?;
    Ok(Place { region: region.to_string(), zone: zone.to_string() })
}

fn bare(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_string)
}

/// The text, to find lines in.
struct Source<'a>(&'a str);

impl Source<'_> {
    fn line(&self, offset: usize) -> Origin {
        Origin::Line(1 + self.0.bytes().take(offset).filter(|byte| *byte == b'\n').count())
    }

    fn of<T>(&self, value: &Spanned<T>) -> Origin {
        self.line(value.span().start)
    }

    fn number(&self, value: Option<Spanned<i64>>, allowed: RangeInclusive<u16>) -> Result<Option<u16>, Mistake> {
        let Some(value) = value else { return Ok(None) };
        let number = u16::try_from(*value.get_ref()).ok().filter(|number| allowed.contains(number));
        let why = format!("{} is out of range; expected {} to {}", value.get_ref(), allowed.start(), allowed.end());
        number.map(Some).ok_or_else(|| self.of(&value).refuses(why))
    }

    fn time(&self, value: Option<Spanned<Value>>) -> Result<Option<Duration>, Mistake> {
        let Some(value) = value else { return Ok(None) };
        match parse_duration(&bare(value.get_ref())) {
            Ok(time) if time <= TIME_MAX => Ok(Some(time)),
            Ok(_) => Err(self.of(&value).refuses(format!("that is too long; expected at most {TIME_MAX:?}"))),
            Err(why) => Err(self.of(&value).refuses(why)),
        }
    }

    /// One key after the other, so that the first failure is that key's.
    fn spec(&self, keys: &Keys, origin: Origin) -> Result<ClusterSpec, Mistake> {
        let mut fields = Map::from_iter([("name".to_string(), CLUSTER.into())]);
        let mut spec = ClusterSpec::named(CLUSTER);
        for (key, value) in keys {
            let refuse = |why: String| self.of(key).refuses(why);
            if ["name", "repositories", "build_from"].contains(&key.get_ref().as_str()) {
                return Err(refuse(format!("the drill sets {} itself; remove this key", key.get_ref())));
            }
            fields.insert(key.get_ref().clone(), value.clone());
            pgstead_cli::flatten_settings(&mut fields).map_err(refuse)?;
            spec = pgstead_types::json::from_value(&Value::Object(fields.clone()))
                .map_err(|error| refuse(error.to_string()))?;
        }
        spec.check().map_err(|error| origin.refuses(format!("in [cluster]: {error}")))?;
        // The rules for clients name production's addresses and servers, and would lock out the drill's own load.
        // Its WAL must stay out of production's archive.
        let settings = pgstead_types::spec::archive::without_command(&spec.settings);
        Ok(ClusterSpec { clients: Default::default(), settings, ..spec })
    }

    fn timing(&self, keys: &BTreeMap<Spanned<String>, u32>) -> Result<TimingConfig, Mistake> {
        let (mut fields, mut timing) = (Map::new(), TimingConfig::default());
        for (key, ms) in keys {
            fields.insert(key.get_ref().clone(), (*ms).into());
            timing = TimingConfig::deserialize(&fields).map_err(|error| self.of(key).refuses(error.to_string()))?;
        }
        let first = keys.keys().min_by_key(|key| key.span().start).map_or(Origin::Default, |key| self.of(key));
        timing.check().map(|()| timing).map_err(|why| first.refuses(why))
    }

    fn hosts(&self, named: Option<Spanned<Vec<String>>>, spec: &ClusterSpec) -> Result<Vec<Place>, Mistake> {
        let origin = named.as_ref().map_or(Origin::Default, |named| self.of(named));
        let one_each = || ('a'..).take(usize::from(spec.members.max(3))).map(String::from).collect();
        let named = named.map_or_else(one_each, Spanned::into_inner);
        if !(usize::from(spec.members)..=HOSTS_MAX).contains(&named.len()) {
            let why = format!(
                "there are {} hosts; expected {} (one for each member) to {HOSTS_MAX}",
                named.len(),
                spec.members
            );
            return Err(origin.refuses(why));
        }
        named.iter().map(|text| parse_place(text, origin)).collect()
    }

    fn witness(&self, named: &Spanned<String>, hosts: &[Place]) -> Result<Place, Mistake> {
        let place = parse_place(named.get_ref(), self.of(named))?;
        let has_regions = hosts.windows(2).any(|pair| pair[0].region != pair[1].region);
        if hosts.len() < 2 || hosts.iter().any(|host| *host == place || (has_regions && host.region == place.region)) {
            return Err(self
                .of(named)
                .refuses("a witness needs two hosts, and a third place; name another region or zone"));
        }
        Ok(place)
    }

    /// A later table changes what an earlier one has set.
    fn lines(&self, tables: Vec<Spanned<LineTable>>, hosts: &[Place]) -> Result<Lines, Mistake> {
        let all: BTreeSet<&str> = hosts.iter().map(|host| host.region.as_str()).collect();
        let mut lines = Lines::default();
        for table in tables {
            let (origin, LineTable { between, rtt, loss, rate, breaks }) = (self.of(&table), table.into_inner());
            if all.len() < 2 {
                return Err(origin.refuses("a [[line]] needs two regions; name them in `hosts`, as in \"eu/a\""));
            }
            let regions = match &between {
                Some(named) => {
                    let regions: BTreeSet<&str> = named.get_ref().iter().map(String::as_str).collect();
                    if regions.len() != 2 || !regions.is_subset(&all) {
                        return Err(self.of(named).refuses(format!("expected two of the hosts' regions: {all:?}")));
                    }
                    regions
                }
                None => all.clone(),
            };
            let rtt_origin = rtt.as_ref().map_or(origin, |rtt| self.of(rtt));
            let rtt = self.time(rtt)?;
            if rtt.is_some_and(|rtt| rtt > RTT_MAX) {
                return Err(rtt_origin.refuses(format!("that is too long; expected at most {RTT_MAX:?}")));
            }
            let loss = loss
                .map(|loss| parse_loss_per_million(&bare(loss.get_ref())).map_err(|why| self.of(&loss).refuses(why)))
                .transpose()?;
            let rate = rate
                .map(|rate| parse_bits_per_second(&bare(rate.get_ref())).map_err(|why| self.of(&rate).refuses(why)))
                .transpose()?;
            let breaks_origin = breaks.as_ref().map_or(origin, |breaks| self.of(breaks));
            let breaks = self.time(breaks)?;
            if breaks.is_some_and(|longest| longest < BREAK_MIN) {
                return Err(breaks_origin.refuses(format!("that is too short; expected at least {BREAK_MIN:?}")));
            }
            if rtt.is_none() && loss.is_none() && rate.is_none() && breaks.is_none() {
                return Err(origin.refuses("this [[line]] changes nothing; give it `rtt`, `loss`, `rate` or `breaks`"));
            }
            for one in &regions {
                for other in regions.iter().filter(|other| one < *other) {
                    lines.change(one, other, |line| {
                        line.rtt = rtt.unwrap_or(line.rtt);
                        line.loss_per_million = loss.unwrap_or(line.loss_per_million);
                        line.bits_per_second = rate.or(line.bits_per_second);
                        line.longest_break = breaks.or(line.longest_break);
                    });
                }
            }
        }
        Ok(lines)
    }

    /// One end of a cut line is always a standby's region. This is the other one.
    fn other_end(&self, between: Option<&Spanned<Value>>) -> Result<Aim, Mistake> {
        let Some(between) = between else { return Ok(Aim::LeaderRegion) };
        match self.aims(between).unwrap_or_default()[..] {
            [Aim::StandbyRegion, Aim::StandbyRegion] => Ok(Aim::StandbyRegion),
            [Aim::LeaderRegion, Aim::StandbyRegion] | [Aim::StandbyRegion, Aim::LeaderRegion] => Ok(Aim::LeaderRegion),
            _ => Err(self
                .of(between)
                .refuses(r#"expected ["leader-region", "standby-region"] or ["standby-region", "standby-region"]"#)),
        }
    }

    fn fault(&self, table: FaultTable) -> Result<Fault, Mistake> {
        let action = *table.action.get_ref();
        let is_on_leader = matches!(action, Action::LockCatalog | Action::LargeTransaction);
        for (key, value, applies) in [
            ("on", &table.on, action.hits_hosts() && action != Action::LineCut && !is_on_leader),
            ("between", &table.between, action == Action::LineCut),
            ("to", &table.to, action == Action::Switchover),
            ("for", &table.lasts, action.lasts()),
            ("delay", &table.delay, matches!(action, Action::SlowDisk | Action::SlowReplay)),
            ("signal", &table.signal, action == Action::Signal),
            ("process", &table.process, action == Action::Signal),
            ("whole_host", &table.whole_host, action.hits_disk()),
            ("catalog", &table.catalog, action == Action::LockCatalog),
            ("reindex", &table.reindex, action == Action::LockCatalog),
            ("as", &table.reader, action == Action::BlockReplay),
            ("size_mb", &table.size_mb, action == Action::LargeTransaction),
            ("meanwhile", &table.meanwhile, action.takes_host()),
        ] {
            if let Some(value) = value.as_ref().filter(|_| !applies) {
                return Err(self.of(value).refuses(format!("{action} takes no `{key}`; remove this key")));
            }
        }
        if action == Action::Wait && table.lasts.is_none() {
            return Err(self.of(&table.action).refuses("wait needs a time; add a key such as for = \"30s\""));
        }
        if let Some(other) =
            table.meanwhile.as_ref().filter(|other| bare(other.get_ref()) != Action::AddMember.to_string())
        {
            return Err(self.of(other).refuses("that cannot happen during another fault; expected \"add-member\""));
        }
        if let Some(times) = table.times.as_ref().filter(|_| table.after.is_some()) {
            return Err(self.of(times).refuses("a group is repeated as a whole; move `times` to its first fault"));
        }
        let signal = self.value::<SignalName>(table.signal.as_ref())?;
        if action == Action::Signal && signal.is_none() {
            return Err(self.of(&table.action).refuses("signal needs a name; add a key such as signal = \"TERM\""));
        }
        let process = self.value(table.process.as_ref())?.unwrap_or(Process::Postmaster);
        let size_mb =
            table.size_mb.as_ref().map(|size| Ok(Spanned::new(size.span(), self.value(Some(size))?.unwrap_or(0))));
        let size_mb = self.number(size_mb.transpose()?, 1..=1024)?.unwrap_or(32);
        let delay = self.time(table.delay.clone())?.unwrap_or(Duration::from_millis(200));
        if let Some(value) = table.delay.filter(|_| delay < Duration::from_millis(1)) {
            return Err(self.of(&value).refuses("that delay slows nothing; expected at least 1ms"));
        }
        Ok(Fault {
            origin: self.of(&table.action),
            action,
            on: match &table.on {
                Some(on) => self.aims(on)?,
                None if action == Action::LineCut => vec![Aim::StandbyRegion],
                None if action.hits_replay() => vec![Aim::Standby],
                None if action.hits_hosts() => vec![Aim::Leader],
                None => Vec::new(),
            },
            lasts: self.time(table.lasts)?.unwrap_or_default(),
            times: self.number(table.times, 1..=100)?.map_or(1, usize::from),
            delay,
            other_end: (action == Action::LineCut).then(|| self.other_end(table.between.as_ref())).transpose()?,
            adds_member: table.meanwhile.is_some(),
            to_region: table.to.map(|to| bare(to.get_ref())),
            after: self.time(table.after)?,
            signal: signal.map(|name| Sent { name, process }),
            whole_host: self.value(table.whole_host.as_ref())?.unwrap_or(false),
            catalog: self.catalog(table.catalog.as_ref())?,
            reindex: self.value(table.reindex.as_ref())?.unwrap_or(false),
            reader: self.value::<Reader>(table.reader.as_ref())?.unwrap_or_default(),
            size: Bytes(u64::from(size_mb) << 20),
        })
    }

    fn value<T: DeserializeOwned>(&self, value: Option<&Spanned<Value>>) -> Result<Option<T>, Mistake> {
        let read = |value: &Spanned<Value>| {
            T::deserialize(value.get_ref()).map_err(|error| self.of(value).refuses(error.to_string()))
        };
        value.map(read).transpose()
    }

    /// The name goes into SQL as it is.
    fn catalog(&self, named: Option<&Spanned<Value>>) -> Result<String, Mistake> {
        let Some(named) = named else { return Ok("pg_authid".into()) };
        let name = bare(named.get_ref());
        let is_plain = name.starts_with("pg_") && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        is_plain
            .then_some(name)
            .ok_or_else(|| self.of(named).refuses("expected a system catalog, such as \"pg_authid\""))
    }

    fn aims(&self, on: &Spanned<Value>) -> Result<Vec<Aim>, Mistake> {
        let named = on.get_ref().as_array().map_or(std::slice::from_ref(on.get_ref()), Vec::as_slice);
        if !(1..=HOSTS_MAX).contains(&named.len()) {
            return Err(self.of(on).refuses(format!("expected 1 to {HOSTS_MAX} targets, such as \"leader\"")));
        }
        named.iter().map(|one| Aim::deserialize(one).map_err(|error| self.of(on).refuses(error.to_string()))).collect()
    }
}
