//! Keeps the daemon's heap small with glibc's allocator (mallopt(3), malloc_trim(3)). With another C library it does nothing.

use std::time::Duration;

/// The pause between two trims doubles up to this. The start of the daemon frees the most.
const TRIM_PAUSE_MAX: Duration = Duration::from_secs(16);

#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the allocator's settings have no safe wrapper")]
mod glibc {
    use std::ffi::c_int;

    pub const M_ARENA_MAX: c_int = -8;

    // SAFETY: the signatures are those of malloc.h. Both functions take only numbers, and leave allocated memory as it is.
    unsafe extern "C" {
        pub safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        pub safe fn malloc_trim(pad: usize) -> c_int;
    }
}

/// Makes all threads share one heap. Otherwise each keeps the free memory of its busiest moment. Call it before the first thread starts.
pub fn use_one_arena() {
    #[cfg(target_env = "gnu")]
    glibc::mallopt(glibc::M_ARENA_MAX, 1);
}

/// Returns free pages to the kernel from time to time. `free` returns only those at the end of the heap.
pub async fn trim_periodically() {
    let mut pause = Duration::from_secs(1);
    loop {
        tokio::time::sleep(pause).await;
        #[cfg(target_env = "gnu")]
        glibc::malloc_trim(0);
        pause = (pause * 2).min(TRIM_PAUSE_MAX);
    }
}
