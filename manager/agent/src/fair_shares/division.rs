//! Dominant-resource fairness with weights and reservations. A claim's dominant share is its largest fraction of any one resource,
//! divided by its weight. All dominant shares rise together, each until its demand is met or a resource that it needs has run out.

use super::amounts::{Amounts, Resource, scale};

/// All of a resource, as a share.
const WHOLE: u64 = 1 << 30;

#[derive(Clone, Copy, Debug)]
pub struct Claim {
    pub demand: Amounts,
    /// Granted first, as far as it is demanded. All reservations together must fit the capacity.
    pub reserved: Amounts,
    /// At least 1.
    pub weight: u64,
}

impl Claim {
    /// The amounts with which this claim has the dominant share `level`.
    fn at(&self, level: u64, dominant_demand: u64) -> Amounts {
        let share = level.saturating_mul(self.weight);
        if share >= dominant_demand {
            return self.demand;
        }
        Amounts::from_fn(|of| {
            scale(self.demand[of], share, dominant_demand).max(self.reserved[of].min(self.demand[of]))
        })
    }
}

fn dominant_share(amounts: Amounts, capacity: Amounts) -> u64 {
    Resource::ALL.into_iter().map(|of| scale(WHOLE, amounts[of], capacity[of]).saturating_add(1)).fold(1, u64::max)
}

/// Returns each claim's amounts. A resource with the capacity 0 is not divided, and limits no claim.
pub fn divide(capacity: Amounts, claims: &[Claim]) -> Vec<Amounts> {
    let dominant: Vec<u64> = claims.iter().map(|claim| dominant_share(claim.demand, capacity)).collect();
    let top = dominant.iter().copied().fold(1, u64::max);
    let mut settled: Vec<Option<Amounts>> = vec![None; claims.len()];
    let mut granted = Vec::new();
    // Each round exhausts a resource, or is the last.
    for _ in 0..=Resource::ALL.len() {
        let all_at = |level: u64| -> Vec<Amounts> {
            (0..claims.len()).map(|at| settled[at].unwrap_or_else(|| claims[at].at(level, dominant[at]))).collect()
        };
        let overdrawn = |level: u64| {
            let total = Amounts::total(all_at(level).into_iter());
            Resource::ALL.into_iter().find(|&of| capacity[of] > 0 && total[of] > capacity[of])
        };
        let level = highest(top, |level| overdrawn(level).is_none());
        granted = all_at(level);
        let Some(exhausted) = overdrawn(level.saturating_add(1)) else { break };
        for (at, claim) in claims.iter().enumerate() {
            if granted[at][exhausted] < claim.demand[exhausted] {
                settled[at] = Some(granted[at]);
            }
        }
    }
    granted
}

/// Each claim's part of one resource, if all claims that `compete` wanted the whole of it: by weight, and at least the reservation.
/// The other claims get the same amount for each unit of weight, so they can begin to compete.
pub fn split(capacity: u64, of: Resource, claims: &[Claim], competes: impl Fn(&Claim) -> bool) -> Vec<u64> {
    let part =
        |claim: &Claim, level: u64| scale(capacity, level.saturating_mul(claim.weight), WHOLE).max(claim.reserved[of]);
    let taken = |claim: &Claim, level: u64| {
        if competes(claim) { part(claim, level) } else { part(claim, level).min(claim.demand[of]) }
    };
    let level =
        highest(WHOLE, |level| claims.iter().map(|claim| taken(claim, level)).fold(0, u64::saturating_add) <= capacity);
    claims.iter().map(|claim| part(claim, level).min(capacity)).collect()
}

/// The highest level up to `top` that fits, or 0.
fn highest(top: u64, fits: impl Fn(u64) -> bool) -> u64 {
    let (mut low, mut high) = (0, top);
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if fits(middle) { low = middle } else { high = middle - 1 }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const CAPACITY: Amounts = Amounts([1_000_000_000; 4]);
    /// The error of rounding, in units of a resource.
    const ROUNDING: u64 = 10_000;

    fn claim(demand: [u64; 4]) -> Claim {
        Claim { demand: Amounts(demand), reserved: Amounts::default(), weight: 1 }
    }

    fn demands() -> impl Strategy<Value = [u64; 4]> {
        prop::array::uniform4(prop_oneof![1 => Just(0u64), 3 => 10_000_000u64..2_000_000_000])
    }

    fn claims() -> impl Strategy<Value = Vec<Claim>> {
        prop::collection::vec((demands(), 1u64..8).prop_map(|(demand, weight)| Claim { weight, ..claim(demand) }), 1..8)
    }

    /// The millionths of its demand that a claim can run with these amounts.
    fn work(claim: &Claim, amounts: Amounts) -> u64 {
        let needed = Resource::ALL.into_iter().filter(|&of| claim.demand[of] > 0);
        needed.map(|of| scale(1_000_000, amounts[of], claim.demand[of])).fold(1_000_000, u64::min)
    }

    #[test]
    fn nine_cpus_and_18_gb_run_three_tasks_that_need_memory_and_two_that_need_cpu() {
        let ten_tasks = [claim([10_000, 40_000, 0, 0]), claim([30_000, 10_000, 0, 0])];
        let granted = divide(Amounts([9_000, 18_000, 0, 0]), &ten_tasks);
        let whole_units = Vec::from_iter(granted.iter().map(|amounts| amounts.0.map(|amount| amount / 1000)));
        assert_eq!(whole_units, [[3, 12, 0, 0], [6, 2, 0, 0]]);
    }

    proptest! {
        #[test]
        fn no_claim_does_worse_than_with_its_part_of_every_resource(claims in claims()) {
            let weights: u64 = claims.iter().map(|claim| claim.weight).sum();
            for (claim, granted) in claims.iter().zip(divide(CAPACITY, &claims)) {
                let part = Amounts::from_fn(|of| scale(CAPACITY[of], claim.weight, weights));
                prop_assert!(work(claim, granted) + 10 >= work(claim, part));
            }
        }

        #[test]
        fn no_claim_gains_by_overstating(claims in claims(), more in demands()) {
            let mut stated = claims.clone();
            stated[0].demand = Amounts::total([claims[0].demand, Amounts(more)].into_iter());
            let (honest, overstated) = (divide(CAPACITY, &claims)[0], divide(CAPACITY, &stated)[0]);
            prop_assert!(work(&claims[0], overstated) <= work(&claims[0], honest) + 100);
        }

        #[test]
        fn reservations_hold_and_nothing_is_overdrawn_or_wasted(
            mut claims in claims(),
            reserved in prop::collection::vec(prop::array::uniform4(0u64..140_000_000), 7),
        ) {
            for (claim, reserved) in claims.iter_mut().zip(reserved) {
                claim.reserved = Amounts(reserved);
            }
            let granted = divide(CAPACITY, &claims);
            let total = Amounts::total(granted.iter().copied());
            for (claim, granted) in claims.iter().zip(granted) {
                for of in Resource::ALL {
                    prop_assert!(total[of] <= CAPACITY[of]);
                    prop_assert!((claim.reserved[of].min(claim.demand[of])..=claim.demand[of]).contains(&granted[of]));
                }
                let lacks = |of: Resource| granted[of] < claim.demand[of] && total[of] + ROUNDING >= CAPACITY[of];
                prop_assert!(granted == claim.demand || Resource::ALL.into_iter().any(lacks));
            }
        }
    }
}
