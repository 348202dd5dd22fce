//! Turns a page image in the WAL back into a page, with each method of `wal_compression`.

use crate::base_format::pages::PAGE;
use crate::wal::layout::{Fields, Image};

pub const PGLZ: u8 = 0x04;
pub const LZ4: u8 = 0x08;
pub const ZSTD: u8 = 0x10;

pub fn restore_page(image: &Image, payload: &[u8]) -> Option<Vec<u8>> {
    let (stored, size) = (payload.get(image.bytes.clone())?, PAGE.checked_sub(image.hole.len())?);
    let plain = match image.compression {
        0 => stored.to_vec(),
        PGLZ => expand_pglz(Fields(stored), size)?,
        LZ4 => expand_lz4(Fields(stored), size)?,
        ZSTD => zstd::bulk::decompress(stored, size).ok()?,
        _ => return None,
    };
    let (before, after) = plain.split_at_checked(image.hole.start).filter(|_| plain.len() == size)?;
    Some([before, &vec![0; image.hole.len()], after].concat())
}

/// Appends bytes that began `distance` before the end. They may overlap with themselves.
fn repeat(plain: &mut Vec<u8>, distance: usize, count: usize, size: usize) -> Option<()> {
    let from = plain.len().checked_sub(distance).filter(|_| distance > 0 && plain.len() + count <= size)?;
    for at in from..from + count {
        plain.push(plain[at]);
    }
    Some(())
}

/// Each bit of a control byte announces a literal byte or a repetition (Postgres' `pg_lzcompress.c`).
fn expand_pglz(mut input: Fields<'_>, size: usize) -> Option<Vec<u8>> {
    let mut plain = Vec::with_capacity(size);
    while let Some([control]) = input.take() {
        for bit in 0..8 {
            let Some([first]) = input.take() else { break };
            if control & (1 << bit) == 0 {
                plain.push(first);
                continue;
            }
            let [low] = input.take()?;
            let [more] = if first & 0x0f == 0x0f { input.take()? } else { [0] };
            let distance = usize::from(first >> 4) * 256 + usize::from(low);
            repeat(&mut plain, distance, usize::from(first & 0x0f) + 3 + usize::from(more), size)?;
        }
    }
    Some(plain)
}

/// LZ4's block format: literals and a repetition take turns, and literals come last.
fn expand_lz4(mut input: Fields<'_>, size: usize) -> Option<Vec<u8>> {
    fn count(input: &mut Fields<'_>, nibble: u8) -> Option<usize> {
        let (mut sum, mut goes_on) = (usize::from(nibble), nibble == 15);
        while goes_on {
            let [more] = input.take()?;
            (sum, goes_on) = (sum + usize::from(more), more == 255);
        }
        Some(sum)
    }
    let mut plain = Vec::with_capacity(size);
    loop {
        let [token] = input.take()?;
        let literals = count(&mut input, token >> 4)?;
        plain.extend(input.bytes(literals)?);
        let Some(distance) = input.length() else { return Some(plain) };
        repeat(&mut plain, distance, count(&mut input, token & 0x0f)? + 4, size)?;
    }
}
