"""Prints what a runtime has set up for the processes of a container, in a form that is equal for equal containers.

Usage: process_state.py INIT_PID
"""

import contextlib
import ctypes
import functools
import operator
import os
import struct
import sys
from pathlib import Path

STATUS = ("Umask", "Uid", "Gid", "Groups", "SigBlk", "SigIgn", "SigPnd", "ShdPnd", "Cap", "NoNewPrivs", "Seccomp",
          "Speculation", "THP", "Cpus_allowed", "Mems_allowed")
FILES = ("limits", "personality", "oom_score_adj", "coredump_filter", "timerslack_ns", "uid_map", "gid_map", "cgroup",
         "environ")

PTRACE_DETACH = 17
PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207
PTRACE_SECCOMP_GET_FILTER = 0x420C

# The opcodes of linux/bpf_common.h.
LOAD, AND, JUMP, RETURN = 0x20, 0x54, 0x05, 0x06
CONDITIONS = {0x15: operator.eq, 0x25: operator.gt, 0x35: operator.ge, 0x45: operator.and_}

ARCHITECTURES = {"x86_64": 0xC000003E, "i386": 0x40000003, "aarch64": 0xC00000B7, "arm": 0x40000028}
# Every address family and clone(2) flag, and the personalities of the default profile.
ARGUMENTS = [*range(64), *(1 << bit for bit in range(6, 64)), 0x20008, 0xFFFFFFFF]

libc = ctypes.CDLL(None, use_errno=True)


def ptrace(request, pid, data=None):
    result = libc.ptrace(request, pid, None, data)
    if result < 0:
        raise OSError(ctypes.get_errno(), f"ptrace request {request:#x} failed")
    return result


def read_filter(pid):
    ptrace(PTRACE_SEIZE, pid)
    ptrace(PTRACE_INTERRUPT, pid)
    os.waitpid(pid, 0)

    buffer = ctypes.create_string_buffer(8 * 4096)
    length = ptrace(PTRACE_SECCOMP_GET_FILTER, pid, buffer)
    ptrace(PTRACE_DETACH, pid)
    return tuple(struct.iter_unpack("HBBI", buffer.raw[:8 * length]))


def evaluate(program, words):
    """Runs `program` on the first words of a struct seccomp_data. Returns None if it needs a later word."""
    position = value = 0
    while True:
        code, if_true, if_false, constant = program[position]
        position += 1
        if code in CONDITIONS:
            position += if_true if CONDITIONS[code](value, constant) else if_false
        elif code == LOAD:
            if constant // 4 >= len(words):
                return None
            value = words[constant // 4]
        elif code == AND:
            value &= constant
        elif code == JUMP:
            position += constant
        else:
            assert code == RETURN, f"unknown opcode {code:#x}"
            return hex(constant)


def action(program, architecture, number):
    call = [number, architecture, 0, 0]
    with_arguments = (evaluate(program, call + [value & 0xFFFFFFFF, value >> 32] * 6) for value in ARGUMENTS)
    return evaluate(program, call) or ",".join(with_arguments)


@functools.cache
def describe_filter(program):
    """Lists the action for all 2^32 numbers. It can change only at a constant of the program, or with the x32 bit."""
    numbers = {(constant + step) % 2**32 for *_, constant in program for step in (0, 1)}
    numbers.update(range(0, 2**32, 2**30))

    lines = []
    for name, architecture in ARCHITECTURES.items():
        previous = None
        for number in sorted(numbers):
            current = action(program, architecture, number)
            if current != previous:
                lines.append(f"seccomp {name} from {number}: {current}")
            previous = current
    return lines


def describe_descriptor(process, number):
    link = process / "fd" / number
    kind = os.readlink(link).split(":")[0]
    status = link.stat()
    flags = int((process / "fdinfo" / number).read_text().split()[3], 8) & (os.O_ACCMODE | os.O_NONBLOCK | os.O_APPEND)
    return f"descriptor {number}: {kind} {status.st_mode:o} {status.st_uid}:{status.st_gid} {flags:o}"


def describe(process, init):
    pid = int(process.name)
    status = (process / "status").read_text().splitlines()
    yield from (line for line in status if line.startswith(STATUS))
    for name in FILES:
        yield from (f"{name}: {line!r}" for line in (process / name).read_text().splitlines())

    terminal = (process / "stat").read_text().split()[6]
    yield f"leads session: {os.getsid(pid) == pid}, leads group: {os.getpgid(pid) == pid}, terminal: {terminal}"
    yield f"scheduler: {os.sched_getscheduler(pid)}, nice: {os.getpriority(os.PRIO_PROCESS, pid)}"
    yield f"directory: {os.readlink(process / 'cwd')}"
    yield from (describe_descriptor(process, number) for number in os.listdir(process / "fd"))

    for namespace in (process / "ns").iterdir():
        of_host = namespace.samefile(f"/proc/self/ns/{namespace.name}")
        of_init = namespace.samefile(init / "ns" / namespace.name)
        yield f"namespace {namespace.name}: host's {of_host}, init's {of_init}"

    for mount in (process / "mountinfo").read_text().splitlines():
        yield "mount " + " ".join(mount.split()[4:6])

    if "Seccomp:\t2" in status:
        yield from describe_filter(read_filter(pid))


def processes(init):
    for process in Path("/proc").glob("[0-9]*"):
        # Other processes of the host may exit or deny access.
        with contextlib.suppress(OSError):
            if (process / "ns/pid").samefile(init / "ns/pid"):
                yield process


def main():
    init = Path("/proc", sys.argv[1])
    for process in processes(init):
        for line in describe(process, init):
            print("init" if process == init else "exec", line)


main()
