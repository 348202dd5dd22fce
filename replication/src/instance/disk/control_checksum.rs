//! Verifies the checksum of `global/pg_control`. A running Postgres overwrites the file in place, so a reader can get a torn mix of old and
//! new content.

/// Postgres keeps the content of the control file within one disk sector.
pub const CONTROL_BYTES: usize = 512;

/// Finds the offset of the CRC, which covers all bytes before it and whose position depends on the Postgres version. `None` if no offset
/// has a matching CRC.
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
