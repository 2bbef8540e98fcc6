//! The command's allocator. The libraries leave that choice to whoever links them in.
//!
//! glibc puts what lives long between what does not, and keeps the heap of a node's busiest moment. jemalloc keeps
//! sizes apart, so that whole pages become free, and a thread of its own gives those back while the node rests
//! (`docs/performance/scale.md`, "Idle partitions").

use std::ffi::{CStr, c_char};
use std::sync::atomic::AtomicPtr;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// See jemalloc(3), "Tuning"; `_RJEM_MALLOC_CONF` in the environment overrides them. A thread that rests never
/// empties its cache, and each piece in there holds its pages: so a cache takes few of each size.
const OPTIONS: &CStr = c"max_background_threads:1,tcache_ncached_max:1-1024:32|1025-32768:4";

// SAFETY: jemalloc defines this symbol weakly, for programs to replace. It only reads it, as a `const char *`, which has
// the layout of this pointer, and the string behind it is static and ends with a zero.
#[expect(unsafe_code, reason = "jemalloc reads its options before `main`")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static MALLOC_CONF: AtomicPtr<c_char> = AtomicPtr::new(OPTIONS.as_ptr().cast_mut());
