//! Guesses which layer of an earlier image is the earlier version of a wanted layer. A wrong guess costs only bytes.

use crate::contents::Layer;
use crate::digest::Digest;
use crate::limits::DELTA_LAYER_BYTES_MAX;

/// Layers whose sizes differ by more than this factor have too little in common.
const SIZE_FACTOR_MAX: f64 = 4.0;

/// A layer at another position must be this much nearer in size to win. Positions shift when a Dockerfile gains a step.
const OTHER_POSITION_PENALTY: f64 = 1.5;

/// The best base for a delta of `wanted[index]`. Of equally good layers, the first in `earlier_images` wins.
pub fn choose_base(wanted: &[Layer], index: usize, earlier_images: &[Vec<Layer>]) -> Option<Digest> {
    let layer = wanted.get(index).filter(|layer| layer.bytes <= DELTA_LAYER_BYTES_MAX)?;
    let score = |image: &[Layer], position: usize| {
        let candidate = image[position];
        let factor = layer.bytes.max(candidate.bytes).max(1) as f64 / layer.bytes.min(candidate.bytes).max(1) as f64;
        // A layer that the wanted image still has was not replaced by this one.
        let was_replaced = wanted.iter().all(|kept| kept.diff_id != candidate.diff_id);
        let is_aligned = position == index || image.len() - position == wanted.len() - index;
        let is_usable = was_replaced && factor <= SIZE_FACTOR_MAX && candidate.bytes <= DELTA_LAYER_BYTES_MAX;
        is_usable.then_some((if is_aligned { factor } else { factor * OTHER_POSITION_PENALTY }, candidate.diff_id))
    };
    let scored = earlier_images.iter().flat_map(|image| (0..image.len()).filter_map(|position| score(image, position)));
    scored.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, diff_id)| diff_id)
}
