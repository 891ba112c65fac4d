//! Maps an iterator on a fixed number of threads.

use std::collections::VecDeque;
use std::panic::resume_unwind;

use crate::error::Error;

/// Independent of the number of CPUs, because it bounds the memory, and the threads often wait for the target.
const THREADS: usize = 5;

/// Passes the results of `work` to `consume`, in the order of `items`. Only a few results exist at a time.
pub fn map<T: Send, U: Send, R>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> U + Sync,
    consume: impl FnOnce(&mut dyn Iterator<Item = U>) -> R,
) -> R {
    let work = &work;
    let mut items = items.into_iter().fuse();
    std::thread::scope(|scope| {
        let mut running = VecDeque::new();
        consume(&mut std::iter::from_fn(|| {
            while running.len() < THREADS
                && let Some(item) = items.next()
            {
                running.push_back(scope.spawn(move || work(item)));
            }
            Some(running.pop_front()?.join().unwrap_or_else(|panic| resume_unwind(panic)))
        }))
    })
}

/// Collects the results of `work`, and stops at the first error.
pub fn try_map<T: Send, U: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<U, Error> + Sync,
) -> Result<Vec<U>, Error> {
    map(items, work, |results| results.collect())
}
