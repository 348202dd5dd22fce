//! Random numbers that depend only on their seed, on every machine and in every build (SplitMix64).

use std::ops::RangeInclusive;

pub struct Dice(u64);

impl Dice {
    /// Other `keys` give unrelated numbers.
    pub fn new(keys: [u64; 3]) -> Self {
        keys.into_iter().fold(Self(0), |mut dice, key| Self(dice.next() ^ key))
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn within(&mut self, range: RangeInclusive<u64>) -> u64 {
        range.start() + self.next() % (range.end() - range.start() + 1)
    }

    pub fn one_in(&mut self, times: u64) -> bool {
        self.within(1..=times) == 1
    }

    /// `all` must not be empty.
    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.within(0..=all.len() as u64 - 1) as usize]
    }

    pub fn shuffle<T>(&mut self, all: &mut [T]) {
        for last in (1..all.len()).rev() {
            all.swap(last, self.within(0..=last as u64) as usize);
        }
    }
}
