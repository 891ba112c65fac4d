//! Records what the process was working on when it crashed, so that the next process can avoid it.
//!
//! Each thread has a current [`Subject`]. Only the handler of a fatal signal writes it to the file, so a power cut or a
//! kill leaves no record. [`enter`] has no effect on its caller's result, and pure code may use it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::FallocateFlags;

/// The number of crashes from which [`has_repeated`] is true. One crash may be a coincidence.
const REPEATED: usize = 2;
/// A record holds the build, the stage, the ID and the revision.
const RECORD_BYTES: usize = 8 + 1 + 16 + 8;
/// How long a hung disk may keep a crashed process alive.
const WRITE_TIMEOUT_SECS: u32 = 5;

static HISTORY: OnceLock<History> = OnceLock::new();
static MAY_INJECT: AtomicBool = AtomicBool::new(false);

thread_local! {
    static CURRENT: Cell<Option<Subject>> = const { Cell::new(None) };
}

/// A kind of work that can be left out on its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The agent creates, starts or supervises a container.
    Run,
    /// The leader reconciles or schedules a service.
    Plan,
    /// The leader builds the endpoint of a service for the nodes.
    Publish,
}

/// The work on one revision of one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subject {
    pub stage: Stage,
    pub id: u128,
    pub revision: u64,
}

/// Restores the thread's previous subject when it is dropped. It must not be held across an `await`.
#[must_use]
pub struct Guard {
    previous: Option<Subject>,
    _not_send: PhantomData<*const ()>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        CURRENT.set(self.previous);
    }
}

/// Attributes a crash of this thread to `subject`, until the result is dropped.
pub fn enter(subject: impl Into<Option<Subject>>) -> Guard {
    Guard { previous: CURRENT.replace(subject.into()), _not_send: PhantomData }
}

/// Returns the subject of this thread.
pub fn current() -> Option<Subject> {
    CURRENT.get()
}

/// Attributes a crash while `future` is polled to `subject`.
pub fn scope<F: Future>(subject: Option<Subject>, future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    std::future::poll_fn(move |context| {
        let _subject = enter(subject);
        future.as_mut().poll(context)
    })
}

/// Gives this thread's subject to `work`, which another thread will run.
pub fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let subject = current();
    move || {
        let _subject = enter(subject);
        work()
    }
}

/// The crashes of this build before this process started.
struct History {
    file: File,
    build: u64,
    /// The revision of each crash, by stage and ID.
    crashes: BTreeMap<(u8, u128), Vec<u64>>,
}

impl History {
    fn open(path: &Path, build: u64) -> io::Result<Self> {
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;

        let mut crashes: BTreeMap<(u8, u128), Vec<u64>> = BTreeMap::new();
        for (key, revision) in bytes.chunks(RECORD_BYTES).filter_map(|record| decode(record, build)) {
            crashes.entry(key).or_default().push(revision);
        }

        // This drops the records of another build, and an incomplete last record.
        let length = if crashes.is_empty() { 0 } else { bytes.len() - bytes.len() % RECORD_BYTES };
        if length != bytes.len() {
            file.set_len(length as u64)?;
        }
        // Where this works, the next record also fits on a full disk.
        let _ = rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, length as u64, RECORD_BYTES as u64);
        Ok(Self { file, build, crashes })
    }

    fn count(&self, stage: Stage, id: u128, revisions: impl RangeBounds<u64>) -> usize {
        let recorded = self.crashes.get(&(stage as u8, id)).into_iter().flatten();
        recorded.filter(|revision| revisions.contains(*revision)).count()
    }

    /// Appends a record. Neither allocates nor locks, because it runs in a signal handler.
    fn append(&self, subject: Subject) {
        let mut record = [0u8; RECORD_BYTES];
        record[..8].copy_from_slice(&self.build.to_le_bytes());
        record[8] = subject.stage as u8;
        record[9..25].copy_from_slice(&subject.id.to_le_bytes());
        record[25..].copy_from_slice(&subject.revision.to_le_bytes());
        let _ = rustix::io::write(&self.file, &record);
    }
}

fn decode(record: &[u8], build: u64) -> Option<((u8, u128), u64)> {
    let (stage, rest) = record.strip_prefix(build.to_le_bytes().as_slice())?.split_first()?;
    let (id, revision) = rest.split_first_chunk::<16>()?;
    Some(((*stage, u128::from_le_bytes(*id)), u64::from_le_bytes(revision.try_into().ok()?)))
}

/// Hashes the first page of the executable, which holds the sizes of its segments and the linker's build ID.
fn identify_build() -> io::Result<u64> {
    let mut page = [0u8; 4096];
    File::open("/proc/self/exe")?.read_exact(&mut page)?;

    let mut hasher = DefaultHasher::new();
    page.hash(&mut hasher);
    Ok(hasher.finish())
}

/// Reads the earlier crashes from `path`, and keeps the file open for the next one. A process has only one such file.
///
/// # Errors
/// Fails if the file cannot be created, or if it or the executable cannot be read.
pub fn open(path: &Path) -> io::Result<()> {
    if HISTORY.get().is_none() {
        let _ = HISTORY.set(History::open(path, identify_build()?)?);
    }
    Ok(())
}

/// Returns a number that is the same for all copies of this binary, or `None` before [`open`].
pub fn build() -> Option<u64> {
    HISTORY.get().map(|history| history.build)
}

/// Returns whether this binary has recorded any crash.
pub fn has_records() -> bool {
    HISTORY.get().is_some_and(|history| !history.crashes.is_empty())
}

/// Returns whether this binary has crashed repeatedly at `stage` of these `revisions` of the object `id`.
pub fn has_repeated(stage: Stage, id: u128, revisions: impl RangeBounds<u64>) -> bool {
    HISTORY.get().is_some_and(|history| history.count(stage, id, revisions) >= REPEATED)
}

/// Makes every panic abort the process, and records the subject of an abort or a fault that the process causes itself.
pub fn install_handlers() {
    if cfg!(debug_assertions) {
        MAY_INJECT.store(std::env::var_os("ORCA_INJECT_CRASHES").is_some(), Ordering::Relaxed);
    }

    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));

    // SIGBUS is left out, because it means that a disk or the memory has failed.
    for signal in [libc::SIGABRT, libc::SIGSEGV, libc::SIGILL] {
        // SAFETY: All zeros are a valid `sigaction`. The handler has the signature that `SA_SIGINFO` requires, and is
        // async-signal-safe.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = on_fatal_signal as *const () as usize;
            // The standard library gives each thread an alternate stack, which a stack overflow needs.
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigaction(signal, &action, std::ptr::null_mut());
        }
    }
}

extern "C" fn on_fatal_signal(signal: libc::c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    static HAS_CRASHED: AtomicBool = AtomicBool::new(false);

    // SAFETY: The kernel passes a valid `info`, which has a sender if its code is not positive.
    let is_own = unsafe { (*info).si_code > 0 || (*info).si_pid() == libc::getpid() };
    // SAFETY: alarm(2) is async-signal-safe.
    unsafe { libc::alarm(WRITE_TIMEOUT_SECS) };

    if HAS_CRASHED.swap(true, Ordering::SeqCst) {
        // Two replicas often crash together. That is one crash, and the first thread must get to record it.
        // SAFETY: sleep(3) is async-signal-safe.
        unsafe { libc::sleep(WRITE_TIMEOUT_SECS) };
    } else if is_own && let (Some(history), Some(subject)) = (HISTORY.get(), current()) {
        history.append(subject);
    }

    // SAFETY: These calls are async-signal-safe, and the message is valid for its length.
    unsafe {
        if is_own && signal == libc::SIGSEGV {
            let message = "orca: stack overflow or invalid memory access. This is a bug in Orca. Please report it.\n";
            libc::write(libc::STDERR_FILENO, message.as_ptr().cast(), message.len());
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

/// Panics if `labels` has `crash-at=POINT`, but only in a debug build that was started with `ORCA_INJECT_CRASHES`.
pub fn inject(point: &str, labels: &BTreeMap<String, String>) {
    if cfg!(debug_assertions) && MAY_INJECT.load(Ordering::Relaxed) {
        assert!(labels.get("crash-at").is_none_or(|at| at != point), "injected crash at {point}");
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;
    use std::task::{Context, Waker};

    use super::*;

    const SUBJECT: Subject = Subject { stage: Stage::Plan, id: 7, revision: 3 };

    fn recurse(depth: u64) -> u64 {
        if black_box(depth) == u64::MAX { 0 } else { black_box(recurse(depth + 1)) }
    }

    fn die(cause: &str) {
        open(Path::new("crashes")).unwrap();
        install_handlers();
        let _subject = enter(SUBJECT);

        match cause {
            "panic" => std::thread::scope(|threads| {
                for _ in 0..4 {
                    threads.spawn(inherit(|| assert!(current().is_none())));
                }
            }),
            "overflow" => assert_eq!(recurse(0), 1),
            "allocation" => std::alloc::handle_alloc_error(std::alloc::Layout::new::<u8>()),
            signal => {
                // A signal that is sent to a thread's ID is handled on that thread, which has the subject.
                let thread = rustix::thread::gettid().as_raw_nonzero();
                Command::new("sh").arg("-c").arg(format!("kill -{signal} {thread}")).status().unwrap();
                std::thread::sleep(std::time::Duration::from_secs(60));
            }
        }
    }

    #[test]
    fn only_own_crashes_are_recorded() {
        if let Ok(cause) = std::env::var("CRASH_CAUSE") {
            return die(&cause);
        }

        for (cause, expected) in
            [("panic", 1), ("overflow", 1), ("allocation", 1), ("KILL", 0), ("ABRT", 0), ("SEGV", 0)]
        {
            let dir = tempfile::tempdir().unwrap();
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.arg("only_own_crashes_are_recorded").env("CRASH_CAUSE", cause).current_dir(&dir);
            assert!(child.output().unwrap().status.signal().is_some(), "{cause}");

            let history = History::open(&dir.path().join("crashes"), identify_build().unwrap()).unwrap();
            assert_eq!(history.count(Stage::Plan, 7, 3..=3), expected, "{cause}");
        }
    }

    #[test]
    fn records_survive_a_partial_write_but_not_another_build() {
        let dir = tempfile::tempdir().unwrap();
        let reopen = |build| History::open(&dir.path().join("crashes"), build).unwrap();
        reopen(1).append(SUBJECT);
        rustix::io::write(reopen(1).file, b"part").unwrap();
        reopen(1).append(SUBJECT);

        assert_eq!(reopen(1).count(Stage::Plan, 7, 3..), 2);
        assert_eq!(reopen(1).count(Stage::Plan, 7, 4..), 0);
        assert_eq!(reopen(1).count(Stage::Run, 7, 3..), 0);
        assert_eq!(reopen(2).count(Stage::Plan, 7, 3..), 0);
    }

    #[test]
    fn waiting_future_is_not_the_subject() {
        let future = std::pin::pin!(scope(Some(SUBJECT), async {
            assert_eq!(current(), Some(SUBJECT));
            std::future::pending::<()>().await;
        }));
        assert!(future.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(current(), None);
    }
}
