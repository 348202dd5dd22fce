//! Traces of load on a model of a host. The grants of one step decide the use that the next step measures.

use super::*;
use proptest::prelude::*;

const MB: u64 = 1 << 20;
const CAPACITY: Amounts = Amounts([8000, 16_000 * MB, 1000 * MB, 1000 * MB]);

fn id(number: usize) -> ClusterId {
    ClusterId::from_u128(number as u128)
}

/// Two clusters that compete for the disk or the network. Without limits, each gets a part in proportion to its load.
struct Model {
    of: Resource,
    tenants: [Tenant; 2],
    shares: Shares,
    now: Tick,
    is_measured: bool,
    /// How often the grants have changed, and how often limits have begun or ended.
    changes: u32,
    switches: u32,
}

impl Model {
    fn new(of: Resource) -> Self {
        let tenants = [Tenant { weight: 1, may_limit_writes: true, ..Tenant::default() }; 2];
        Self {
            of,
            tenants,
            shares: Shares::default(),
            now: Tick::from_millis(0),
            is_measured: true,
            changes: 0,
            switches: 0,
        }
    }

    fn limit(&self, at: usize) -> Option<u64> {
        let grant = self.shares.grants.get(&id(at))?;
        let rate = if self.of == Disk { grant.write_rate } else { grant.network_rate };
        rate.map(|rate| rate.0)
    }

    /// Returns the use at the end, in MB a second.
    fn run(&mut self, seconds: u64, load_mb: [u64; 2]) -> [u64; 2] {
        let of = self.of;
        for _ in 0..seconds / 2 {
            let offered = [0, 1].map(|at| (load_mb[at] * MB).min(self.limit(at).unwrap_or(u64::MAX)));
            let total = offered[0] + offered[1];
            for (tenant, offered) in self.tenants.iter_mut().zip(offered) {
                let used = scale(offered, CAPACITY[of], total.max(CAPACITY[of]));
                tenant.recent[of] = (tenant.recent[of] * 4 + used) / 5;
                tenant.sustained[of] = (tenant.sustained[of] * 149 + used) / 150;
                tenant.written = tenant.recent[Disk];
            }
            let pressure = Amounts([0, 0, if total > CAPACITY[of] { 50 } else { 0 }, 0]);
            let host = Host { capacity: CAPACITY, pressure_percent: self.is_measured.then_some(pressure) };
            self.now = self.now + Duration::from_secs(2);
            let next = self.shares.decide_next(&host, &by_id(&self.tenants), self.now);
            self.changes += u32::from(next.grants != self.shares.grants);
            self.switches += u32::from(next.contended() != self.shares.contended());
            self.shares = next;
        }
        self.tenants.map(|tenant| tenant.recent[of] / MB)
    }
}

fn by_id(tenants: &[Tenant]) -> BTreeMap<ClusterId, Tenant> {
    tenants.iter().enumerate().map(|(at, tenant)| (id(at), *tenant)).collect()
}

fn decide_once(pressure: [u64; 4], tenants: &[Tenant]) -> Vec<Grant> {
    let host = Host { capacity: CAPACITY, pressure_percent: Some(Amounts(pressure)) };
    Shares::default().decide_next(&host, &by_id(tenants), Tick::from_millis(0)).grants.into_values().collect()
}

fn using(amounts: [u64; 4]) -> Tenant {
    Tenant { weight: 1, recent: Amounts(amounts), ..Tenant::default() }
}

#[track_caller]
fn assert_near(found: [u64; 2], wanted: [u64; 2]) {
    assert!(
        (0..2).all(|at| found[at].abs_diff(wanted[at]) <= wanted[at] * 7 / 100),
        "{found:?} is not near {wanted:?}"
    );
}

#[test]
fn eight_times_the_load_gets_the_same_share_and_the_rates_come_to_rest() {
    for of in [Disk, Network] {
        let mut model = Model::new(of);
        assert_near(model.run(60, [1000, 8000]), [500, 500]);
        assert_near(model.run(1800, [1000, 8000]), [500, 500]);
        let changes = model.changes;
        model.run(3600, [1000, 8000]);
        assert_eq!((model.changes, model.switches), (changes, 1));
    }
}

#[test]
fn shares_follow_the_weights_and_an_unused_share_goes_to_the_neighbour() {
    let mut model = Model::new(Disk);
    model.tenants[0].weight = 3;
    assert_near(model.run(1800, [1000, 8000]), [750, 250]);
    assert_near(model.run(120, [100, 8000]), [100, 850]);
    assert_near(model.run(120, [0, 8000]), [0, 1000]);
}

#[test]
fn a_spike_after_a_quiet_time_has_twice_the_weight_until_its_burst_is_spent() {
    let mut model = Model::new(Network);
    model.run(1800, [0, 8000]);
    assert_near(model.run(60, [8000, 8000]), [666, 333]);
    assert_near(model.run(600, [8000, 8000]), [500, 500]);
}

#[test]
fn a_square_wave_does_not_switch_the_limits_on_and_off() {
    let mut model = Model::new(Disk);
    for _ in 0..50 {
        model.run(20, [1000, 8000]);
        model.run(20, [10, 10]);
    }
    assert_eq!(model.switches, 1);
    model.run(20, [10, 10]);
    assert_eq!((model.limit(0), model.limit(1)), (None, None));
}

#[test]
fn a_daily_peak_has_limits_once_a_day() {
    let mut model = Model::new(Network);
    for minute in 0..1440_u64 {
        let jitter = minute * 37 % 60;
        model.run(60, [100, 1440 - 2 * minute.abs_diff(720) + jitter]);
    }
    assert_eq!(model.switches, 2);
}

#[test]
fn a_short_gap_changes_nothing_and_a_long_one_lifts_the_limits() {
    let mut model = Model::new(Disk);
    model.run(60, [1000, 8000]);
    let before = model.shares.clone();
    model.is_measured = false;
    model.run(28, [0, 8000]);
    assert_eq!(model.shares, before);
    model.run(600, [1000, 8000]);
    assert_eq!((model.limit(1), model.switches), (None, 2));
}

#[test]
fn a_flood_on_the_host_of_a_standby_is_limited_and_the_standby_is_not() {
    let mut model = Model::new(Disk);
    model.tenants[0].may_limit_writes = false;
    assert_near(model.run(120, [300, 8000]), [300, 550]);
    assert_eq!(model.limit(0), None);
}

#[test]
fn waiting_for_a_disk_that_is_mostly_idle_limits_nothing() {
    assert_eq!(decide_once([0, 0, 90, 0], &[using([0, 0, 50 * MB, 0]); 2])[0].read_rate, None);
}

#[test]
fn a_reservation_counts_before_any_contention() {
    let reserving = Tenant { reserved: Amounts([6000, 4000 * MB, 0, 0]), ..using([0; 4]) };
    let grants = decide_once([0; 4], &[reserving, Tenant { weight: 100, ..using([0; 4]) }]);
    assert_eq!((grants[0].cpu_weight, grants[1].cpu_weight), (750, 250));
    assert_eq!((grants[0].protected_memory, grants[1].protected_memory), (Bytes(4000 * MB), Bytes(0)));
}

#[test]
fn a_cluster_that_dominates_another_contended_resource_gets_less_cpu() {
    for (other, pressure) in [([4000, 0, 1000 * MB, 0], [50, 0, 50, 0]), ([4000, 16_000 * MB, 0, 0], [50, 50, 0, 0])] {
        let tenants = [using([4000, 0, 0, 0]), using(other)];
        let weights = |pressure| [0, 1].map(|at| decide_once(pressure, &tenants)[at].cpu_weight);
        assert_near(weights(pressure), [500, 333]);
        assert_near(weights([50, 0, 0, 0]), [500, 500]);
    }
}

fn amounts() -> impl Strategy<Value = Amounts> {
    prop::array::uniform4(prop_oneof![Just(0u64), 0u64..10_000, any::<u64>(), Just(u64::MAX)]).prop_map(Amounts)
}

proptest! {
    #[test]
    fn any_measurements_give_values_that_the_kernel_accepts(
        capacity in amounts(),
        pressure in amounts(),
        tenants in prop::collection::vec((any::<u32>(), amounts(), amounts(), amounts(), any::<u64>(), any::<bool>()), 0..5),
    ) {
        let tenant = |(weight, reserved, recent, sustained, written, may_limit_writes)| {
            Tenant { weight, reserved, recent, sustained, written, may_limit_writes }
        };
        let tenants = by_id(&tenants.into_iter().map(tenant).collect::<Vec<_>>());
        let (host, now) = (Host { capacity, pressure_percent: Some(pressure) }, Tick::from_millis(0));
        let shares = Shares::default().decide_next(&host, &tenants, now);
        for (id, grant) in &shares.grants {
            prop_assert!((1..=CPU_WEIGHT_OF_HOST).contains(&grant.cpu_weight));
            prop_assert!(grant.write_rate.is_none_or(|rate| tenants[id].may_limit_writes && rate.0 >= DISK_RATE_MIN));
        }
        prop_assert_eq!(&shares.decide_next(&host, &tenants, now), &shares);
    }
}
