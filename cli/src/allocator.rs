//! The daemon allocates with mimalloc, every other process with the C library's malloc (ADR 43).
//!
//! A manager copies parts of its state with every entry, and other threads free them: mimalloc does that faster. A shim does next to
//! nothing and is there once for each container: it is to have no second heap, and not to begin one.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::{CStr, c_char, c_int};
use std::sync::atomic::{AtomicBool, Ordering};

use mimalloc::{Arena, MiMalloc, ReserveOptions};

/// Bytes of address space that the daemon's heap begins with: several times what an idle one is spread over.
const FIRST: usize = 128 << 20;

/// Set before anything is allocated, and never again.
static IS_DAEMON: AtomicBool = AtomicBool::new(false);

#[global_allocator]
static ALLOCATOR: ByProcess = ByProcess;

/// Runs before `main`, before which the standard library allocates already.
#[used]
#[unsafe(link_section = ".init_array")]
static CHOOSE: unsafe extern "C" fn(c_int, *const *const c_char) = choose;

unsafe extern "C" {
    /// What mimalloc runs at the start of every process, unless it is built with `MI_PRIM_HAS_PROCESS_ATTACH` (`.cargo/config.toml`).
    fn _mi_auto_process_init();
}

/// # Safety
/// For glibc to call, which gives the functions of `.init_array` the arguments of `main`.
unsafe extern "C" fn choose(count: c_int, words: *const *const c_char) {
    // SAFETY: there are `count` words, each a C string.
    if cfg!(target_env = "gnu") && count > 1 && unsafe { CStr::from_ptr(*words.add(1)) } == c"daemon" {
        // SAFETY: it is meant for this moment, when the process has one thread.
        unsafe { _mi_auto_process_init() };
        begin_with_small_pages();
        IS_DAEMON.store(true, Ordering::Relaxed);
    }
}

/// Where the kernel gives huge pages unasked, as Debian's does, an idle daemon's 9 MiB would take 38. If this fails, that is all that happens.
fn begin_with_small_pages() {
    let Some(arena) = Arena::reserve_from_os(FIRST, ReserveOptions { commit: true, ..ReserveOptions::default() })
    else {
        return;
    };
    // SAFETY: this advice changes no content, and the area is mapped for good.
    unsafe { libc::madvise(arena.area().as_ptr().cast(), arena.area().len(), libc::MADV_NOHUGEPAGE) };
}

struct ByProcess;

macro_rules! chosen {
    ($method:ident($($argument:expr),*)) => {
        if IS_DAEMON.load(Ordering::Relaxed) { MiMalloc.$method($($argument),*) } else { System.$method($($argument),*) }
    };
}

// SAFETY: all calls of a process go to the same allocator, as they are.
unsafe impl GlobalAlloc for ByProcess {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: what the caller promises is all that either asks.
        unsafe { chosen!(alloc(layout)) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { chosen!(alloc_zeroed(layout)) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above; the block is of this one.
        unsafe { chosen!(realloc(block, layout, size)) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above; the block is of this one.
        unsafe { chosen!(dealloc(block, layout)) }
    }
}
