//! The allocator and its settings. They belong to a program, so each one includes this file.

#[cfg(all(unix, not(target_env = "musl"), feature = "jemalloc"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A background thread of jemalloc returns the memory of a burst of logins or messages to the system within seconds.
/// jemalloc has no such thread on macOS.
#[cfg(all(unix, not(target_vendor = "apple"), not(target_env = "musl"), feature = "jemalloc"))]
#[unsafe(export_name = "_rjem_malloc_conf")]
pub static MALLOC_CONF: &[u8] = b"background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0\0";
