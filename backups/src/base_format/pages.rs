//! The checksum of a data page, as Postgres defines it in `storage/checksum_impl.h`.

use pgstead_types::Lsn;

pub const PAGE: usize = 8192;

/// The page is read as rows of 32 words. Each column has a sum, and these are the sums' first values.
const SEEDS: [u32; 32] = [
    0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C, 0xF8D4474F,
    0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB, 0xE58F764B, 0x187636BC,
    0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4, 0x783125BB, 0x6CA8EAA2, 0xE407EAC6,
    0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
];

pub fn checksum(page: &[u8], block: u64) -> u16 {
    let mut sums = SEEDS;
    let mut mix = |row: &[u8; 128]| {
        for (sum, word) in sums.iter_mut().zip(row.as_chunks().0) {
            let mixed = *sum ^ u32::from_le_bytes(*word);
            *sum = mixed.wrapping_mul(16_777_619) ^ (mixed >> 17);
        }
    };
    let rows = page.as_chunks::<128>().0;
    let mut first = rows[0];
    first[8..10].fill(0); // The checksum itself.
    mix(&first);
    rows[1..].iter().chain(&[[0; 128]; 2]).for_each(mix);
    (sums.iter().fold(block as u32, |all, sum| all ^ sum) % 65_535 + 1) as u16
}

/// A page that was never used is all zeros. A short one is being appended, and replay writes it.
pub fn is_intact(page: &[u8], block: u64) -> bool {
    page.len() < PAGE || checksum(page, block).to_le_bytes() == page[8..10] || page == [0; PAGE]
}

/// The end of the last WAL record that has changed the page. Its upper half is stored first.
pub fn last_change(page: &[u8]) -> Lsn {
    Lsn(page.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes).rotate_left(32)))
}
