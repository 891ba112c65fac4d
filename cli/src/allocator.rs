//! Selects the allocator: mimalloc for the daemon, and the C library's malloc for every other process (ADR 43).
//!
//! A manager copies parts of its state for every log entry and frees them on other threads, which is faster with
//! mimalloc. A shim does very little and runs once per container, so it should neither hold nor initialize a second
//! heap.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::{CStr, c_char, c_int};
use std::sync::atomic::{AtomicBool, Ordering};

use mimalloc::{Arena, MiMalloc, ReserveOptions};

/// The address space reserved for the daemon's initial heap, in bytes. It is several times what an idle daemon uses.
const INITIAL_ARENA_BYTES: usize = 128 << 20;

/// Whether this process is the daemon. Set before the first allocation and never changed.
static IS_DAEMON: AtomicBool = AtomicBool::new(false);

#[global_allocator]
static ALLOCATOR: PerProcessAllocator = PerProcessAllocator;

/// Selects the allocator before `main`, because the standard library already allocates before `main` starts.
#[used]
#[unsafe(link_section = ".init_array")]
static SELECT_ALLOCATOR: unsafe extern "C" fn(c_int, *const *const c_char) = select_allocator;

unsafe extern "C" {
    /// Initializes mimalloc. mimalloc calls this at the start of every process unless it is built with
    /// `MI_PRIM_HAS_PROCESS_ATTACH` (see `.cargo/config.toml`).
    fn _mi_auto_process_init();
}

/// Enables mimalloc if the first argument is `daemon`.
///
/// # Safety
/// Only glibc may call this. It passes the arguments of `main` to the functions in `.init_array`.
unsafe extern "C" fn select_allocator(argc: c_int, argv: *const *const c_char) {
    // SAFETY: `argv` has `argc` entries, and each is a C string.
    if cfg!(target_env = "gnu") && argc > 1 && unsafe { CStr::from_ptr(*argv.add(1)) } == c"daemon" {
        // SAFETY: this function is meant to run at process start, while there is only one thread.
        unsafe { _mi_auto_process_init() };
        reserve_small_page_arena();
        IS_DAEMON.store(true, Ordering::Relaxed);
    }
}

/// Reserves the initial heap with transparent huge pages disabled.
///
/// If the kernel enables huge pages by default, as Debian's does, an idle daemon would use 38 MiB instead of 9 MiB. A
/// failure here only costs that memory.
fn reserve_small_page_arena() {
    let Some(arena) =
        Arena::reserve_from_os(INITIAL_ARENA_BYTES, ReserveOptions { commit: true, ..ReserveOptions::default() })
    else {
        return;
    };
    // SAFETY: `MADV_NOHUGEPAGE` does not change memory contents, and the area is never unmapped.
    unsafe { libc::madvise(arena.area().as_ptr().cast(), arena.area().len(), libc::MADV_NOHUGEPAGE) };
}

struct PerProcessAllocator;

macro_rules! chosen {
    ($method:ident($($argument:expr),*)) => {
        if IS_DAEMON.load(Ordering::Relaxed) { MiMalloc.$method($($argument),*) } else { System.$method($($argument),*) }
    };
}

// SAFETY: every call in a process is forwarded unchanged to the same allocator.
unsafe impl GlobalAlloc for PerProcessAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both allocators require only what the caller guarantees.
        unsafe { chosen!(alloc(layout)) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { chosen!(alloc_zeroed(layout)) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above, and the block came from the selected allocator.
        unsafe { chosen!(realloc(block, layout, size)) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above, and the block came from the selected allocator.
        unsafe { chosen!(dealloc(block, layout)) }
    }
}
