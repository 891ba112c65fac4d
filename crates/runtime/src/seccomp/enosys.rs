//! Makes system calls that are newer than a profile fail with `ENOSYS`, as runc does (opencontainers/runc#2750).
//!
//! Programs fall back to an older call on `ENOSYS`, but not on `EPERM`. A call counts as newer if its number is above
//! that of every call that the profile names and libseccomp knows. libseccomp cannot express such a rule.

use libc::sock_filter;
use libseccomp::{ScmpArch, ScmpSyscall};
use oci_spec::runtime::{LinuxSeccomp, LinuxSeccompAction};

use super::opcodes::{JUMP_IF_ANY_BIT, JUMP_IF_EQUAL, JUMP_IF_GREATER, LOAD, RETURN};

// Offsets in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;

/// x32 shares its audit value with x86-64, and sets this bit in the number.
const X32_BIT: u32 = 1 << 30;

/// The ABIs that the supported hosts can run, with their `AUDIT_ARCH_*` values from `linux/audit.h`.
const ABIS: [(ScmpArch, u32); 5] = [
    (ScmpArch::X8664, 0xc000_003e),
    (ScmpArch::X32, 0xc000_003e),
    (ScmpArch::X86, 0x4000_0003),
    (ScmpArch::Aarch64, 0xc000_00b7),
    (ScmpArch::Arm, 0x4000_0028),
];

/// Returns the instructions to put before libseccomp's program. They allow nothing, and fall through for older calls.
pub fn prefix(profile: &LinuxSeccomp) -> Vec<sock_filter> {
    use LinuxSeccompAction::{ScmpActAllow, ScmpActLog, ScmpActTrace};

    // These actions leave a new call to the kernel or to a tracer.
    if matches!(profile.default_action(), ScmpActAllow | ScmpActLog | ScmpActTrace) {
        return Vec::new();
    }

    // libseccomp always adds the native architecture.
    let listed = profile.architectures().iter().flatten().filter_map(|name| name.to_string().parse::<ScmpArch>().ok());
    let enabled: Vec<ScmpArch> = listed.chain([ScmpArch::native()]).collect();

    let mut program = Vec::new();
    for (abi, audit_value) in ABIS.into_iter().filter(|(abi, _)| enabled.contains(abi)) {
        if let Some(highest) = highest_number(profile, abi) {
            program.extend(reject_above(abi, audit_value, highest));
        }
    }
    program
}

fn highest_number(profile: &LinuxSeccomp, abi: ScmpArch) -> Option<u32> {
    let names = profile.syscalls().iter().flatten().flat_map(|rule| rule.names());
    let calls = names.filter_map(|name| ScmpSyscall::from_name_by_arch(name, abi).ok());

    // A call that this ABI lacks has a negative number.
    calls.filter_map(|call| u32::try_from(call.as_raw_syscall()).ok()).max()
}

/// Returns a block that rejects the calls of `abi` above `highest`. Every other call jumps to the end of the block.
fn reject_above(abi: ScmpArch, audit_value: u32, highest: u32) -> [sock_filter; 6] {
    let (with_bit, without_bit) = match abi {
        ScmpArch::X8664 => (2, 0),
        ScmpArch::X32 => (0, 2),
        _ => (0, 0),
    };

    [
        sock_filter { code: LOAD, jt: 0, jf: 0, k: ARCHITECTURE },
        sock_filter { code: JUMP_IF_EQUAL, jt: 0, jf: 4, k: audit_value },
        sock_filter { code: LOAD, jt: 0, jf: 0, k: NUMBER },
        sock_filter { code: JUMP_IF_ANY_BIT, jt: with_bit, jf: without_bit, k: X32_BIT },
        sock_filter { code: JUMP_IF_GREATER, jt: 0, jf: 1, k: highest },
        sock_filter { code: RETURN, jt: 0, jf: 0, k: libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned() },
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::Filter;
    use super::super::opcodes::evaluate;
    use super::*;

    const EPERM: u32 = libc::SECCOMP_RET_ERRNO | 1;
    const ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | 38;

    /// Compiles a profile whose newest call is openat2(2), which has the number 437 in every ABI.
    fn program(default_action: &str, architectures: &[&str]) -> Vec<sock_filter> {
        let rule = json!({"names": ["read", "openat2", "socketcall", "no_such_call"], "action": "SCMP_ACT_ALLOW"});
        let profile = json!({"defaultAction": default_action, "architectures": architectures, "syscalls": [rule]});
        Filter::new(&serde_json::from_value(profile).unwrap(), None).unwrap().program
    }

    #[test]
    fn only_newer_calls_get_enosys_in_every_abi() {
        let names = ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32", "SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"];
        let program = program("SCMP_ACT_ERRNO", &names);

        for (abi, audit_value) in ABIS {
            let base = if abi == ScmpArch::X32 { X32_BIT } else { 0 };
            let results = [436, 437, 438, 9999].map(|number| evaluate(&program, &[base + number, audit_value]));
            assert_eq!(results, [EPERM, libc::SECCOMP_RET_ALLOW, ENOSYS, ENOSYS], "{abi:?}");
        }
    }

    #[test]
    fn unlisted_abis_still_kill_the_caller() {
        let program = program("SCMP_ACT_ERRNO", &[]);

        for (abi, audit_value) in ABIS {
            let base = if abi == ScmpArch::X32 { X32_BIT } else { 0 };
            let expected = if abi == ScmpArch::native() { ENOSYS } else { libc::SECCOMP_RET_KILL_THREAD };
            assert_eq!(evaluate(&program, &[base + 438, audit_value]), expected, "{abi:?}");
        }
    }

    #[test]
    fn permissive_default_action_applies_to_newer_calls() {
        for (action, expected) in [
            ("SCMP_ACT_ALLOW", libc::SECCOMP_RET_ALLOW),
            ("SCMP_ACT_LOG", libc::SECCOMP_RET_LOG),
            ("SCMP_ACT_KILL_PROCESS", ENOSYS),
        ] {
            assert_eq!(evaluate(&program(action, &["SCMP_ARCH_X86"]), &[438, 0x4000_0003]), expected, "{action}");
        }
    }
}
