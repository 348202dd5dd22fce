//! The bytes of `global/pg_control`. A running Postgres writes them in place, and nothing keeps others from reading meanwhile: what they
//! see may be half old and half new. Its checksum tells.

/// Postgres keeps what it means by the file within one sector.
const CONTROL_BYTES: usize = 512;

/// Where its checksum is, which covers all that is before it; that depends on the version. `None` where none fits.
pub fn checksum_at(bytes: &[u8]) -> Option<usize> {
    let checks = |at: &usize| crc32c::crc32c(&bytes[..*at]).to_ne_bytes() == bytes[*at..*at + 4];
    (8..bytes.len().min(CONTROL_BYTES).saturating_sub(4)).step_by(4).find(checks)
}

#[cfg(test)]
pub fn example() -> Vec<u8> {
    let mut file: Vec<u8> = (0..296).map(|n| (n % 251) as u8).collect();
    let sum = crc32c::crc32c(&file).to_ne_bytes();
    file.extend(sum);
    file.resize(8192, 0);
    file
}
