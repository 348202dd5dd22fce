//! Lends buffers to connections while they have bytes in flight. An idle connection has none, and a busy one allocates none.
//! A buffer is a plain `Vec`, so code that knows nothing of lending can keep, grow or drop it.

use std::cell::RefCell;

/// Holds a whole TLS record. Smaller costs system calls; larger costs memory for each slow client.
pub const BUFFER_BYTES: usize = 32 * 1024;
/// A buffer that grew beyond this is freed, not lent again.
const KEPT_BYTES_MAX: usize = 4 * BUFFER_BYTES;
/// One step of a session uses eight at most.
const KEPT_MAX: usize = 16;

thread_local! {
    static KEPT: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

// A select calls the next three functions about 40 times, and most calls have nothing to do. So only their tests are inlined.

/// Gives memory to a buffer that has none.
#[inline]
pub fn lend(buffer: &mut Vec<u8>) {
    if buffer.capacity() == 0 {
        *buffer = take_kept();
    }
}

/// Makes room for one read.
#[inline]
pub fn make_room(buffer: &mut Vec<u8>) {
    lend(buffer);
    if buffer.capacity() < BUFFER_BYTES {
        let small = std::mem::replace(buffer, take_kept());
        buffer.extend_from_slice(&small);
    }
    buffer.reserve(BUFFER_BYTES / 2);
}

/// Takes the memory of an empty buffer back.
#[inline]
pub fn give_back(buffer: &mut Vec<u8>) {
    if buffer.is_empty() && buffer.capacity() > 0 {
        keep(std::mem::take(buffer));
    }
}

#[inline(never)]
fn take_kept() -> Vec<u8> {
    KEPT.with_borrow_mut(Vec::pop).unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
}

#[inline(never)]
fn keep(buffer: Vec<u8>) {
    if (BUFFER_BYTES..=KEPT_BYTES_MAX).contains(&buffer.capacity()) {
        KEPT.with_borrow_mut(|kept| {
            if kept.len() < KEPT_MAX {
                kept.push(buffer);
            }
        });
    }
}

/// Moves a few bytes that may wait for long into memory of their own size.
pub fn shrink(buffer: &mut Vec<u8>) {
    if buffer.capacity() >= BUFFER_BYTES && buffer.len() < BUFFER_BYTES / 4 {
        let mut large = std::mem::take(buffer);
        buffer.extend_from_slice(&large);
        large.clear();
        give_back(&mut large);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_connection_gets_the_same_memory_and_none_of_the_bytes() {
        let (mut first, mut second) = (Vec::new(), Vec::new());
        lend(&mut first);
        first.extend(b"secret");
        let memory = first.as_ptr();
        give_back(&mut first);
        assert_eq!(first, b"secret", "a buffer in use stays");
        shrink(&mut first);
        assert!(first == b"secret" && first.capacity() < 100);
        make_room(&mut first);
        assert!(first == b"secret" && first.as_ptr() == memory);
        shrink(&mut first);
        lend(&mut second);
        assert!(second.is_empty() && second.as_ptr() == memory);
    }
}
