//! Parses `pg_replslot/<name>/state` of Postgres 15 and 16. The format is `ReplicationSlotOnDisk` in `slot.c`, and the fields used here
//! have the same offsets in both versions. Postgres refuses to start with a damaged state file, so every copy is validated first.

use pgstead_types::Lsn;

/// The size of the header of a replication slot's state file: magic number, checksum, version and length.
const HEAD_BYTES: usize = 16;
const MAGIC: u32 = 0x0105_1CA1;
/// The size limit for a replication slot's state file, which has 200 bytes in Postgres 15 and 16. A larger file is not a slot's state.
pub const STATE_BYTES_MAX: usize = 4096;

/// The fields of a logical slot's state file that pgstead needs in order to copy the slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotState {
    pub name: String,
    pub restart: Lsn,
    pub confirmed: Lsn,
}

impl SlotState {
    /// Returns `None` unless the bytes are a valid, persistent logical slot in this machine's byte order.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let word = |at: usize| Some(u32::from_ne_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
        let lsn = |at: usize| Some(Lsn(u64::from_ne_bytes(bytes.get(at..at + 8)?.try_into().ok()?)));
        let whole = word(0)? == MAGIC && usize::try_from(word(12)?).ok()? == bytes.len().checked_sub(HEAD_BYTES)?;
        let (database, persistency) = (word(80)?, word(84)?);
        if !whole || word(4)? != crc32c(&bytes[8..]) || database == 0 || persistency != 0 {
            return None;
        }
        let name = bytes[HEAD_BYTES..80].split(|byte| *byte == 0).next()?;
        let name = String::from_utf8(name.to_vec()).ok().filter(|name| is_slot_name(name))?;
        Some(Self { name, restart: lsn(96)?, confirmed: lsn(112)? })
    }
}

/// True for a name that Postgres allows for a slot. Such a name is safe in a path and in an SQL literal.
pub fn is_slot_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    (1..=63).contains(&name.len()) && name.bytes().all(fits)
}

/// CRC-32C, the checksum that Postgres uses for its state files.
fn crc32c(bytes: &[u8]) -> u32 {
    let step = |crc: u32, _| if crc & 1 == 1 { crc >> 1 ^ 0x82F6_3B78 } else { crc >> 1 };
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state file that Postgres 15 wrote for a slot `warehouse` with the plugin `test_decoding`.
    fn written() -> Vec<u8> {
        let mut bytes = vec![0; 200];
        let head = [0xa1, 0x1c, 0x05, 0x01, 0x2f, 0x81, 0x76, 0x09, 2, 0, 0, 0, 0xb8, 0, 0, 0];
        bytes[..16].copy_from_slice(&head);
        bytes[16..25].copy_from_slice(b"warehouse");
        bytes[80] = 5;
        bytes[92..94].copy_from_slice(&[0xd4, 0x02]);
        bytes[96..100].copy_from_slice(&[0xc8, 0x07, 0x50, 0x01]);
        bytes[112..116].copy_from_slice(&[0x00, 0x08, 0x50, 0x01]);
        bytes[129..142].copy_from_slice(b"test_decoding");
        bytes
    }

    #[test]
    fn a_state_that_postgres_wrote_is_read() {
        let name = "warehouse".to_string();
        let state = SlotState { name, restart: Lsn(0x150_07C8), confirmed: Lsn(0x150_0800) };
        assert_eq!(SlotState::parse(&written()), Some(state));
    }

    #[test]
    fn a_damaged_state_file_is_refused() {
        let written = written();
        assert_eq!(SlotState::parse(&written[..199]), None, "cut short");
        assert_eq!(SlotState::parse(&[]), None);
        for at in [0, 5, 9, 13, 20, 80, 97, 130] {
            let mut changed = written.clone();
            changed[at] ^= 1;
            assert_eq!(SlotState::parse(&changed), None, "byte {at}");
        }
    }

    #[test]
    fn a_name_is_never_a_path() {
        for name in ["", ".", "..", "a/b", "A", "a'b", &"a".repeat(64)] {
            assert!(!is_slot_name(name), "{name}");
        }
        assert!(is_slot_name("warehouse_2"));
    }
}
