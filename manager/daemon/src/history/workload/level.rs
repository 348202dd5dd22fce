//! The usual value of a figure. Pure.
//!
//! It is a geometric mean, so a hundredfold value moves it only twice as far as a tenfold one. It learns an unusual value only slowly:
//! a trouble stays visible for a good part of the horizon, and a lasting change becomes the usual in the end.

/// Keeps a zero from having no logarithm.
const FLOOR: f32 = 0.001;

#[derive(Clone, Copy, Default)]
pub struct Level {
    logarithm: f64,
    weight: f64,
}

/// What a level needs before it tells, and from which factor on a value is unusual.
#[derive(Clone, Copy)]
pub struct Learning {
    pub weight_min: f64,
    pub unusual: f32,
    pub horizon_seconds: f32,
}

impl Level {
    pub fn usual(&self, learning: Learning) -> Option<f32> {
        (self.weight >= learning.weight_min).then(|| self.logarithm.exp() as f32)
    }

    /// `seconds` is the time that the value stands for.
    pub fn learn(&mut self, value: f32, weight: f64, seconds: f32, learning: Learning) {
        let is_unusual = self.usual(learning).is_some_and(|usual| value >= learning.unusual * usual);
        let weight = if is_unusual { 0.0 } else { weight };
        self.weight += weight;
        let share = (weight / self.weight.max(f64::MIN_POSITIVE)).max((seconds / learning.horizon_seconds).into());
        self.logarithm += (f64::from(value.max(FLOOR)).ln() - self.logarithm) * share.min(1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_young_level_keeps_a_trouble_visible_and_accepts_it_after_its_horizon() {
        let (mut level, learning) =
            (Level::default(), Learning { weight_min: 2.0, unusual: 3.0, horizon_seconds: 1000.0 });
        let mut after = |value, steps| {
            (0..steps).for_each(|_| level.learn(value, 1.0, 10.0, learning));
            level.usual(learning)
        };
        assert_eq!((after(1.0, 1), after(1.0, 1)), (None, Some(1.0)));
        assert!(after(100.0, 10).unwrap() < 2.0);
        assert!(after(100.0, 400).unwrap() > 90.0);
    }
}
