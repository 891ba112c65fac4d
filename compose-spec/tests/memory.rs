//! Checks that the memory used by loading is linear in the input size. Bytes are counted in the allocator, so the
//! result is the same on every machine.
#![allow(clippy::unwrap_used)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use compose_spec::{FileError, Files, LoadOptions, load};

/// An allocator that tracks the current and peak number of allocated bytes.
struct CountingAllocator;

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

// SAFETY: every call is forwarded unchanged to the system allocator, and counting does not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let allocated = ALLOCATED.fetch_add(layout.size(), Relaxed) + layout.size();
        PEAK.fetch_max(allocated, Relaxed);
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the caller upholds the contract of `dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

struct SingleFile(Vec<u8>);

impl Files for SingleFile {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok((path == Path::new("/shop/compose.yaml")).then(|| self.0.clone()))
    }
}

/// Generates a Compose file with equally sized services that use anchors, merge keys, `extends` and variables.
fn compose_file(services: usize) -> Vec<u8> {
    let mut text = String::from(
        "x-common: &common\n  restart: always\n  logging: {driver: local, options: {max-size: 10m}}\n\
         services:\n  base: {image: 'base:${TAG:-latest}', environment: {LEVEL: '${LEVEL:-info}'}}\n",
    );
    for at in 0..services {
        text.push_str(&format!(
            "  s{at:05}:\n    <<: *common\n    extends: {{service: base}}\n    environment: [N={at:05}]\n    depends_on: [base]\n    \
             volumes: ['d{at:05}:/data']\n    ports: ['{}:80']\n",
            10_000 + at
        ));
    }

    text.push_str("volumes:\n");
    (0..services).for_each(|at| text.push_str(&format!("  d{at:05}: {{}}\n")));
    text.into_bytes()
}

/// Returns the peak number of bytes allocated while loading and printing a project, above the baseline.
fn peak(services: usize) -> usize {
    let files = SingleFile(compose_file(services));
    let options = LoadOptions { working_dir: "/shop".into(), ..LoadOptions::default() };
    let before = ALLOCATED.load(Relaxed);
    PEAK.store(before, Relaxed);
    let loaded = load(&options, &files).unwrap();
    let text = loaded.project.config_yaml();
    assert!(text.len() > services);
    PEAK.load(Relaxed) - before
}

#[test]
fn memory_use_is_linear_in_input_size() {
    // Warm up, so that one-time allocations are not measured.
    peak(10);
    let small = peak(200);
    let large = peak(2000);
    println!("peak bytes: 200 services {small}, 2000 services {large}");

    let ratio = large as f64 / small as f64;
    assert!(
        (8.0..12.0).contains(&ratio),
        "ten times the services take {ratio:.1} times the memory ({small} and {large} bytes)"
    );

    let each = large / 2000;
    assert!(each < 60_000, "{each} bytes per service");
}
