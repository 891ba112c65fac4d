//! Makes a stopped process call wait4(2) or exit_group(2), and nothing else, with ptrace(2).
//!
//! No signal can do that: a shell that continues to reap its child also starts its next command. The process loses its
//! registers and part of its code, so it must end afterwards.

use std::time::Duration;

use sys::process::Process;

use super::stopwatch::Stopwatch;

/// How long a process has for all its calls.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The signal that reports a system call, with `PTRACE_O_TRACESYSGOOD`.
const SYSCALL_STOP: i32 = libc::SIGTRAP | 0x80;
/// The exit code of an adopted process. PostgreSQL takes any code above 1 for a crash.
const EXIT_CODE: i64 = 1;

/// The register sets of `elf.h`.
const NT_PRSTATUS: usize = 1;
const NT_ARM_SYSTEM_CALL: usize = 0x404;

/// The positions of registers in the kernel's `user_regs_struct`, in words.
struct Layout {
    words: usize,
    /// `None` if the number of the call is in [`NT_ARM_SYSTEM_CALL`].
    number: Option<usize>,
    arguments: [usize; 4],
    program_counter: usize,
    /// The instruction that makes a system call, as a little-endian word.
    instruction: usize,
    instruction_bytes: i64,
}

const LAYOUT: Option<Layout> = if cfg!(target_arch = "x86_64") {
    Some(Layout {
        words: 27,
        number: Some(15),
        arguments: [14, 13, 12, 7],
        program_counter: 16,
        instruction: 0x050f,
        instruction_bytes: 2,
    })
} else if cfg!(target_arch = "aarch64") {
    Some(Layout {
        words: 34,
        number: None,
        arguments: [0, 1, 2, 3],
        program_counter: 32,
        instruction: 0xd400_0001,
        instruction_bytes: 4,
    })
} else {
    None
};

/// The first thread of a stopped process. Its other threads stay stopped.
pub(super) struct Tracee<'a, 'b> {
    pid: i32,
    stopwatch: &'a mut Stopwatch<'b>,
    deadline: Duration,
}

impl<'a, 'b> Tracee<'a, 'b> {
    /// Traces a stopped process, and makes its next instruction a system call. Returns `None` if that is not allowed.
    pub fn attach(process: &Process, stopwatch: &'a mut Stopwatch<'b>) -> Option<Self> {
        let mut tracee = Self { pid: process.pid, deadline: stopwatch.elapsed() + TIMEOUT, stopwatch };
        tracee.request(libc::PTRACE_SEIZE, 0, libc::PTRACE_O_TRACESYSGOOD as usize)?;
        Process::find((process.pid, process.started))?;

        tracee.wait()?;

        // The write goes to a private copy of the page. If it fails, the process's own next call serves instead.
        let layout = LAYOUT?;
        let next = usize::try_from(tracee.registers(&layout)?[layout.program_counter]).ok()?;
        tracee.request(libc::PTRACE_POKETEXT, next, layout.instruction);
        Some(tracee)
    }

    fn registers(&self, layout: &Layout) -> Option<Vec<i64>> {
        let mut registers = vec![0; layout.words];
        self.transfer(libc::PTRACE_GETREGSET, NT_PRSTATUS, &mut registers)?;
        Some(registers)
    }

    /// Makes the process reap one exited child, and returns whether it has tried.
    pub fn reap_one(&mut self) -> bool {
        self.call(libc::SYS_wait4, [-1, 0, (libc::WNOHANG | libc::__WALL).into(), 0]).is_some()
    }

    /// Makes the process exit, so that its parent sees no death by a signal.
    pub fn exit(&mut self) {
        self.call(libc::SYS_exit_group, [EXIT_CODE, 0, 0, 0]);
    }

    /// Replaces the next system call, and runs it. The instruction then repeats, so no other code runs.
    fn call(&mut self, number: i64, arguments: [i64; 4]) -> Option<()> {
        let layout = LAYOUT?;
        self.run_to_syscall_stop()?;

        let mut registers = self.registers(&layout)?;
        registers[layout.program_counter] = registers[layout.program_counter].wrapping_sub(layout.instruction_bytes);
        for (index, value) in layout.arguments.into_iter().zip(arguments) {
            registers[index] = value;
        }
        match layout.number {
            Some(index) => registers[index] = number,
            None => self.transfer(libc::PTRACE_SETREGSET, NT_ARM_SYSTEM_CALL, &mut [i32::try_from(number).ok()?])?,
        }

        self.transfer(libc::PTRACE_SETREGSET, NT_PRSTATUS, &mut registers)?;
        self.run_to_syscall_stop()
    }

    /// Runs the process until it enters or leaves a system call, and discards its signals.
    fn run_to_syscall_stop(&mut self) -> Option<()> {
        loop {
            self.request(libc::PTRACE_SYSCALL, 0, 0)?;
            if self.wait()? == SYSCALL_STOP {
                return Some(());
            }
        }
    }

    /// Waits for the next stop, and returns its signal. Returns `None` after an exit or the deadline.
    fn wait(&mut self) -> Option<i32> {
        while self.stopwatch.elapsed() < self.deadline {
            let mut status = 0;
            // SAFETY: waitpid(2) writes to one valid integer.
            match unsafe { libc::waitpid(self.pid, &raw mut status, libc::WNOHANG | libc::__WALL) } {
                0 => self.stopwatch.sleep(),
                found => return (found > 0 && libc::WIFSTOPPED(status)).then_some(libc::WSTOPSIG(status)),
            }
        }
        None
    }

    /// Makes a request whose data is a number. The type of `request` depends on the C library.
    fn request(&self, request: impl Into<i64>, address: usize, data: usize) -> Option<()> {
        // SAFETY: the requests of this module that take no register set access no memory of this process.
        (unsafe { libc::syscall(libc::SYS_ptrace, request.into(), i64::from(self.pid), address, data) } == 0)
            .then_some(())
    }

    /// Reads or writes a register set. Fails if it has another size, as in a 32-bit process.
    fn transfer<T: Copy>(&self, request: impl Into<i64>, set: usize, registers: &mut [T]) -> Option<()> {
        let bytes = size_of_val(registers);
        let mut vector = libc::iovec { iov_base: registers.as_mut_ptr().cast(), iov_len: bytes };
        // SAFETY: the vector describes integers that the kernel may read and write.
        let result =
            unsafe { libc::syscall(libc::SYS_ptrace, request.into(), i64::from(self.pid), set, &raw mut vector) };
        (result == 0 && vector.iov_len == bytes).then_some(())
    }
}
