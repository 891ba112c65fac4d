//! Traces processes with ptrace(2), and kills one of them just before a chosen step.
//!
//! A step is any system call, except those known to have no externally visible effect. System calls that new code
//! introduces are therefore covered automatically.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};

/// The kind of process being traced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    Daemon,
    Netd,
    Shim,
}

/// The number of steps that each component has taken.
pub type StepCounts = BTreeMap<Component, u64>;

/// The result of tracing processes while a command runs.
pub struct Trace {
    pub steps: StepCounts,
    /// The number of the system call that the process was about to make when it was killed, or `None` if no process was
    /// killed.
    pub killed_at: Option<i64>,
}

/// System calls with no effect that another process, or a restarted one, could observe.
const IGNORED_SYSCALLS: &[i64] = &[
    libc::SYS_accept,
    libc::SYS_accept4,
    libc::SYS_access,
    libc::SYS_brk,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_close,
    libc::SYS_close_range,
    libc::SYS_dup,
    libc::SYS_dup2,
    libc::SYS_dup3,
    libc::SYS_epoll_create1,
    libc::SYS_epoll_ctl,
    libc::SYS_epoll_pwait,
    libc::SYS_epoll_pwait2,
    libc::SYS_epoll_wait,
    libc::SYS_eventfd2,
    libc::SYS_exit,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    libc::SYS_fadvise64,
    libc::SYS_fcntl,
    libc::SYS_flock,
    libc::SYS_fstat,
    libc::SYS_fstatfs,
    libc::SYS_futex,
    libc::SYS_getcwd,
    libc::SYS_getdents64,
    libc::SYS_getegid,
    libc::SYS_geteuid,
    libc::SYS_getgid,
    libc::SYS_getpeername,
    libc::SYS_getpid,
    libc::SYS_getppid,
    libc::SYS_getrandom,
    libc::SYS_getsockname,
    libc::SYS_getsockopt,
    libc::SYS_gettid,
    libc::SYS_getuid,
    libc::SYS_getxattr,
    libc::SYS_inotify_add_watch,
    libc::SYS_inotify_init1,
    libc::SYS_lgetxattr,
    libc::SYS_llistxattr,
    libc::SYS_lseek,
    libc::SYS_lstat,
    libc::SYS_madvise,
    libc::SYS_membarrier,
    libc::SYS_memfd_create,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_nanosleep,
    libc::SYS_newfstatat,
    libc::SYS_pidfd_open,
    libc::SYS_pipe2,
    libc::SYS_poll,
    libc::SYS_ppoll,
    libc::SYS_prctl,
    libc::SYS_pread64,
    libc::SYS_prlimit64,
    libc::SYS_read,
    libc::SYS_readlink,
    libc::SYS_readlinkat,
    libc::SYS_readv,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_restart_syscall,
    libc::SYS_rseq,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sched_getaffinity,
    libc::SYS_sched_yield,
    libc::SYS_set_robust_list,
    libc::SYS_setsockopt,
    libc::SYS_sigaltstack,
    libc::SYS_signalfd4,
    libc::SYS_socket,
    libc::SYS_socketpair,
    libc::SYS_stat,
    libc::SYS_statfs,
    libc::SYS_statx,
    libc::SYS_sysinfo,
    libc::SYS_timerfd_create,
    libc::SYS_timerfd_settime,
    libc::SYS_umask,
    libc::SYS_uname,
    libc::SYS_wait4,
    libc::SYS_waitid,
];

/// The result of `PTRACE_GET_SYSCALL_INFO` at a system call entry.
#[repr(C)]
#[derive(Default)]
struct SyscallInfo {
    op: u8,
    pad: [u8; 3],
    arch: u32,
    instruction: u64,
    stack: u64,
    number: u64,
    args: [u64; 6],
    rest: [u64; 2],
}

/// The `op` value that marks a system call entry (ptrace(2)). The `libc` crate defines neither this constant nor
/// `SYSCALL_STOP`, the signal of a system call stop.
const SYSCALL_INFO_ENTRY: u8 = 1;
const SYSCALL_STOP: i32 = libc::SIGTRAP | 0x80;

fn ptrace(request: libc::c_uint, thread: i32, address: usize, data: usize) -> i64 {
    // SAFETY: the only request in this module that writes to memory is the one in `entry`, which passes a pointer to an
    // `SyscallInfo` together with its size.
    unsafe { libc::ptrace(request, thread, address, data) }
}

fn syscall_entry(thread: i32) -> Option<SyscallInfo> {
    let mut entry = SyscallInfo::default();
    let length = ptrace(libc::PTRACE_GET_SYSCALL_INFO, thread, size_of::<SyscallInfo>(), (&raw mut entry) as usize);
    (length > 0 && entry.op == SYSCALL_INFO_ENTRY).then_some(entry)
}

/// Returns whether a system call has an effect that other processes could observe.
fn is_step(process: i32, thread: i32, call: &SyscallInfo) -> bool {
    let number = call.number.cast_signed();
    let creates =
        |flags: u64| flags & (libc::O_CREAT | libc::O_TRUNC | libc::O_TMPFILE & !libc::O_DIRECTORY) as u64 != 0;
    match number {
        libc::SYS_open => creates(call.args[1]),
        libc::SYS_openat => creates(call.args[2]),
        libc::SYS_openat2 => creates(ptrace(libc::PTRACE_PEEKDATA, thread, call.args[2] as usize, 0).cast_unsigned()),
        libc::SYS_clone => call.args[0] & libc::CLONE_THREAD as u64 == 0,
        libc::SYS_write => {
            // Ignore writes to the log (stderr) and to the eventfds that threads use to wake each other.
            let path = fs::read_link(format!("/proc/{process}/fd/{}", call.args[0])).unwrap_or_default();
            call.args[0] != 2 && !path.to_string_lossy().contains("[eventfd]")
        }
        number => !IGNORED_SYSCALLS.contains(&number),
    }
}

/// Polls for a state change of this thread's tracees without blocking. Returns the thread ID, status and code.
fn wait(kind: libc::idtype_t, thread: i32, changes: i32) -> Option<(i32, i32, i32)> {
    let flags = changes | libc::WNOHANG | libc::__WALL | libc::__WNOTHREAD;
    // SAFETY: an all-zero `siginfo_t` is valid. waitid(2) writes at most one `siginfo_t`, and fills in the fields that
    // are read here.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        let done = libc::waitid(kind, thread.cast_unsigned(), &raw mut info, flags);
        (done == 0 && info.si_pid() != 0).then(|| (info.si_pid(), info.si_status(), info.si_code))
    }
}

struct Tracer {
    /// The component and process ID of each traced thread.
    threads: BTreeMap<i32, (Component, i32)>,
    steps: StepCounts,
    kill_before: Option<(Component, u64)>,
    killed_at: Option<i64>,
}

const OPTIONS: i32 = libc::PTRACE_O_TRACESYSGOOD
    | libc::PTRACE_O_TRACECLONE
    | libc::PTRACE_O_TRACEFORK
    | libc::PTRACE_O_TRACEVFORK
    | libc::PTRACE_O_TRACEEXEC;

impl Tracer {
    /// Attaches to every thread of a process.
    fn seize(&mut self, component: Component, process: i32) {
        loop {
            let tasks = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
            let threads = tasks.filter_map(|task| task.file_name().to_str()?.parse::<i32>().ok());
            let new: Vec<i32> = threads.filter(|thread| !self.threads.contains_key(thread)).collect();
            if new.is_empty() {
                return;
            }

            for thread in new {
                self.threads.insert(thread, (component, process));
                let options = if component == Component::Shim { libc::PTRACE_O_TRACESYSGOOD } else { OPTIONS };
                ptrace(libc::PTRACE_SEIZE, thread, 0, options as usize);
                ptrace(libc::PTRACE_INTERRUPT, thread, 0, 0);
            }
        }
    }

    /// Returns the next pending stop of any traced thread.
    fn next_stop(&self) -> Option<(i32, i32)> {
        wait(libc::P_ALL, 0, libc::WSTOPPED).map(|(thread, status, _)| (thread, status))
    }

    /// Releases exited shims to their real parent, which is waiting to reap them.
    fn release_exited_shims(&mut self) {
        let has_exited = |thread: i32| {
            // waitid(2) reports ptrace stops regardless of the flags, so use `WNOWAIT` to avoid consuming one here.
            let change = wait(libc::P_PID, thread, libc::WEXITED | libc::WNOWAIT);
            change.is_some_and(|(_, _, code)| matches!(code, libc::CLD_EXITED | libc::CLD_KILLED | libc::CLD_DUMPED))
        };

        let shims =
            self.threads.iter().filter(|(_, (component, _))| *component == Component::Shim).map(|(thread, _)| *thread);
        let finished: Vec<i32> = shims.filter(|thread| has_exited(*thread)).collect();
        for thread in finished {
            wait(libc::P_PID, thread, libc::WEXITED);
            self.threads.remove(&thread);
        }
    }

    /// Resumes a thread after a stop. Returns `false` if the thread reached the crash point and its process was killed
    /// instead.
    fn resume(&mut self, thread: i32, status: i32) -> bool {
        let event = status >> 8;
        let signal = status & 0xff;
        let Some((component, process)) = self.threads.get(&thread).copied() else {
            self.handle_new_tracee(thread, event);
            return true;
        };

        if signal == SYSCALL_STOP
            && let Some(call) = syscall_entry(thread)
            && is_step(process, thread, &call)
        {
            let count = self.steps.entry(component).or_default();
            *count += 1;
            if self.kill_before == Some((component, *count)) {
                self.killed_at = Some(call.number.cast_signed());
                // SAFETY: this only sends a signal, to a process that belongs to the test.
                unsafe { libc::kill(process, libc::SIGKILL) };
                return false;
            }
        }

        let forwarded = if event == 0 && signal != SYSCALL_STOP { signal } else { 0 };
        ptrace(libc::PTRACE_SYSCALL, thread, 0, forwarded as usize);
        true
    }

    /// Handles a stop of an untracked thread or process that a tracee has created.
    fn handle_new_tracee(&mut self, thread: i32, event: i32) {
        let process = fs::read_to_string(format!("/proc/{thread}/status")).unwrap_or_default();
        let process = process.lines().find_map(|line| line.strip_prefix("Tgid:")?.trim().parse().ok());
        let known = self.threads.values().find(|(_, other)| Some(*other) == process).copied();
        if let Some(known) = known {
            self.threads.insert(thread, known);
            ptrace(libc::PTRACE_SYSCALL, thread, 0, 0);
        } else if event != libc::PTRACE_EVENT_EXEC {
            // Let the child run until it calls exec.
            ptrace(libc::PTRACE_CONT, thread, 0, 0);
        } else if fs::read_to_string(format!("/proc/{thread}/cmdline")).is_ok_and(|line| line.contains("--bundle")) {
            ptrace(libc::PTRACE_SETOPTIONS, thread, 0, libc::PTRACE_O_TRACESYSGOOD as usize);
            self.threads.insert(thread, (Component::Shim, thread));
            ptrace(libc::PTRACE_SYSCALL, thread, 0, 0);
        } else {
            ptrace(libc::PTRACE_DETACH, thread, 0, 0);
        }
    }
}

/// Runs `command` while tracing `processes` and any shims that they spawn. If `kill_before` is `Some((component, n))`,
/// the component is killed just before its `n`th step.
pub fn trace_command(
    mut command: Command,
    processes: &[(Component, i32)],
    kill_before: Option<(Component, u64)>,
) -> Trace {
    let finished = AtomicBool::new(false);
    let seized = Barrier::new(2);
    std::thread::scope(|scope| {
        // Trace on a dedicated thread. When it exits, all tracees are detached without being reaped.
        let tracer = scope.spawn(|| {
            let mut tracer =
                Tracer { threads: BTreeMap::new(), steps: StepCounts::new(), kill_before, killed_at: None };
            processes.iter().for_each(|(component, process)| tracer.seize(*component, *process));
            seized.wait();
            let mut idle = 0;
            while !finished.load(Ordering::Acquire) {
                match tracer.next_stop() {
                    Some((thread, status)) => {
                        idle = 0;
                        if !tracer.resume(thread, status) {
                            break;
                        }
                    }
                    None if idle < 64 => {
                        idle += 1;
                        std::thread::yield_now();
                    }
                    None => {
                        tracer.release_exited_shims();
                        std::thread::sleep(std::time::Duration::from_micros(200));
                    }
                }
            }
            Trace { steps: tracer.steps, killed_at: tracer.killed_at }
        });

        seized.wait();
        command.output().unwrap();
        finished.store(true, Ordering::Release);
        tracer.join().unwrap()
    })
}

/// Runs `action` while the thread of `process` that is called `name` is suspended.
pub fn with_suspended_thread<T: Send>(process: i32, name: &str, action: impl FnOnce() -> T + Send) -> T {
    let mut tasks = fs::read_dir(format!("/proc/{process}/task")).unwrap().flatten();
    let task = tasks.find(|task| fs::read_to_string(task.path().join("comm")).is_ok_and(|comm| comm.trim() == name));
    let thread = task.unwrap().file_name().to_str().unwrap().parse().unwrap();
    // The tracee resumes when the tracing thread exits, also after a panic.
    let tracer = || {
        assert_eq!(ptrace(libc::PTRACE_SEIZE, thread, 0, 0), 0);
        assert_eq!(ptrace(libc::PTRACE_INTERRUPT, thread, 0, 0), 0);
        action()
    };
    std::thread::scope(|scope| scope.spawn(tracer).join().unwrap())
}
