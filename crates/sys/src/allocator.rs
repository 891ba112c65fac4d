//! Settings of glibc's allocator.

/// Makes this process keep freed buffers smaller than `bytes` for reuse, and return larger ones to the kernel.
///
/// By default, this threshold rises to the largest buffer freed so far, up to 32 MiB. Each thread's arena then keeps
/// several buffers of that size.
pub fn retain_only_below(bytes: i32) {
    // SAFETY: mallopt(3) only takes integers, and sets them under the allocator's lock.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, bytes);
        libc::mallopt(libc::M_TRIM_THRESHOLD, bytes);
    }
}
