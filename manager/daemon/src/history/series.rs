//! Writes a sample at both resolutions, and reads a member's samples as series.

use super::ring::{COARSE, FINE, Sample};
use pgstead_api::history::figures::FIGURES;
use pgstead_api::history::grid::{COARSE_SECONDS, Grid, STEPS_MAX};
use pgstead_types::WallTime;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Also updates the coarse step that the sample is in. If the member led during that step, only that time counts.
pub fn write(directory: &Path, sample: &Sample) -> io::Result<()> {
    FINE.write(directory, sample)?;
    let at = COARSE.floor(sample.at);
    let mut parts = FINE.read(directory, at, at.plus(Duration::from_secs(COARSE_SECONDS.into())));
    let leads = parts.iter().any(|part| part.leads);
    parts.retain(|part| part.leads == leads);
    COARSE.write(directory, &Sample { at, leads, values: std::array::from_fn(|figure| merged(&parts, figure)) })
}

fn merged(samples: &[Sample], figure: usize) -> Option<f64> {
    FIGURES[figure].merge.of(samples.iter().filter_map(|sample| sample.values[figure]))
}

/// The samples that a series includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum During {
    AnyRole,
    Leading,
}

/// For each figure, a value for each step. `None` if the range has no sample. A figure that this build does not know has only gaps.
pub fn read(directory: &Path, grid: Grid, figures: &[Option<usize>], during: During) -> Option<Vec<Vec<Option<f64>>>> {
    let grid = Grid { steps: grid.steps.min(STEPS_MAX), ..grid };
    let step = Duration::from_secs(grid.step_seconds.into());
    let ring = if grid.step_seconds.is_multiple_of(COARSE_SECONDS) { COARSE } else { FINE };
    let mut samples = ring.read(directory, grid.from, grid.from.plus(step * grid.steps));
    samples.retain(|sample| sample.leads || during == During::AnyRole);
    let before = |time: WallTime| samples.partition_point(|sample| sample.at < time);
    let steps: Vec<&[Sample]> = grid.times().map(|start| &samples[before(start)..before(start.plus(step))]).collect();
    let series = |figure: &Option<usize>| steps.iter().map(|step| merged(step, (*figure)?)).collect::<Vec<_>>();
    (!samples.is_empty()).then(|| figures.iter().map(series).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::ring::tests::{START, sample};
    use pgstead_api::history::figures::position;

    #[test]
    fn longer_steps_keep_means_and_peaks_and_gaps() {
        let directory = tempfile::tempdir().unwrap();
        for one in [sample(0, false, 9.0), sample(10, true, 2.0), sample(20, true, 4.0), sample(600, false, 5.0)] {
            write(directory.path(), &one).unwrap();
        }
        let figures = ["commits_per_second", "lag_bytes", "standbys", "newer"].map(position);
        let series = |step_seconds, during| {
            read(directory.path(), Grid { from: WallTime(START), step_seconds, steps: 3 }, &figures, during).unwrap()
        };
        assert_eq!(series(10, During::AnyRole)[0], [Some(9.0), Some(2.0), Some(4.0)]);
        assert_eq!(series(10, During::Leading)[0], [None, Some(2.0), Some(4.0)]);
        assert_eq!(series(30, During::AnyRole)[0], [Some(5.0), None, None]);
        assert_eq!(series(300, During::AnyRole)[0], [Some(3.0), None, Some(5.0)]);
        let coarse = series(300, During::Leading);
        assert_eq!(Vec::from_iter(coarse.iter().map(|values| values[0])), [Some(3.0), Some(4.0), Some(2.0), None]);
        assert_eq!(coarse[0][2], None);
    }

    #[test]
    fn coarse_steps_outlive_the_samples() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), &sample(0, true, 1.0)).unwrap();
        write(directory.path(), &sample(86_400, true, 2.0)).unwrap();
        let first = |step_seconds| {
            read(directory.path(), Grid { from: WallTime(START), step_seconds, steps: 1 }, &[Some(0)], During::AnyRole)
        };
        assert_eq!((first(10), first(300)), (None, Some(vec![vec![Some(1.0)]])));
    }
}
