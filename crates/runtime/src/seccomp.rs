//! Compiles, caches and loads seccomp filters.

mod cache;
mod compile;
mod enosys;
mod opcodes;
mod ranges;

use std::io;
use std::path::Path;

use oci_spec::runtime::{LinuxSeccomp, LinuxSeccompAction, LinuxSeccompFilterFlag};

use crate::error::{Error, Result};

/// A compiled filter, shared by a container's init process and its execs.
pub struct Filter {
    program: Vec<libc::sock_filter>,
    /// The `flags` argument of seccomp(2).
    flags: libc::c_ulong,
}

impl Filter {
    /// Compiles `profile`, unless another process has left the result in the directory `cache`.
    ///
    /// # Errors
    /// Fails if libseccomp rejects the profile. A cache that cannot be used is not an error.
    pub fn new(profile: &LinuxSeccomp, cache: Option<&Path>) -> Result<Self> {
        let mut actions =
            profile.syscalls().iter().flatten().map(|rule| rule.action()).chain([profile.default_action()]);
        if actions.any(|action| action == LinuxSeccompAction::ScmpActNotify) {
            return Err(Error::Unsupported("the seccomp action SCMP_ACT_NOTIFY"));
        }

        let compile = || compile::to_bpf(profile);
        let bytes = match cache.zip(serde_json::to_vec(profile).ok()) {
            Some((directory, key)) => cache::get_or_insert(directory, &key, compile),
            None => compile(),
        };
        let bytes = bytes.map_err(Error::system("compile the seccomp profile"))?;
        let flags = profile.flags().iter().flatten().fold(0, |flags, flag| flags | kernel_flag(*flag));
        let program: Vec<_> = bytes.as_chunks().0.iter().map(instruction).collect();
        Ok(Self { program: ranges::merge(&program), flags })
    }

    /// Applies the filter to the calling thread, which needs `CAP_SYS_ADMIN` or `no_new_privs`.
    ///
    /// # Errors
    /// Returns the error of seccomp(2), which is `EINVAL` for a program with more than 4,096 instructions.
    pub fn load(&self) -> io::Result<()> {
        let len = u16::try_from(self.program.len()).map_err(|_| nix::errno::Errno::EINVAL)?;
        let program = libc::sock_fprog { len, filter: self.program.as_ptr().cast_mut() };
        // SAFETY: seccomp(2) only reads `program` and its `len` instructions.
        match unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, self.flags, &raw const program) }
        {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

fn instruction(&[code0, code1, jt, jf, k @ ..]: &[u8; 8]) -> libc::sock_filter {
    libc::sock_filter { code: u16::from_ne_bytes([code0, code1]), jt, jf, k: u32::from_ne_bytes(k) }
}

fn kernel_flag(flag: LinuxSeccompFilterFlag) -> libc::c_ulong {
    match flag {
        LinuxSeccompFilterFlag::SeccompFilterFlagLog => libc::SECCOMP_FILTER_FLAG_LOG,
        LinuxSeccompFilterFlag::SeccompFilterFlagSpecAllow => libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW,
        // The process has no other threads to synchronize, and no notification listener to wait for.
        LinuxSeccompFilterFlag::SeccompFilterFlagTsync | LinuxSeccompFilterFlag::SeccompFilterFlagWaitKillableRecv => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn default_profile_allows_only_the_listed_socket_families_in_every_abi() {
        // AF_UNSPEC, the families that Linux has removed, AF_ALG and AF_VSOCK.
        const REFUSED: [u32; 15] = [0, 3, 4, 5, 6, 11, 12, 19, 20, 23, 25, 34, 37, 38, 40];
        const LAST_ALLOWED: u32 = 45;
        const EPERM: u32 = libc::SECCOMP_RET_ERRNO | 1;

        let mut profile: Value = serde_json::from_str(include_str!("../../../agent/data/seccomp.json")).unwrap();
        profile["syscalls"].as_array_mut().unwrap().retain(|rule| rule["includes"].is_null());

        // Each ABI's name, its `AUDIT_ARCH_*` value, and its number of socket(2).
        for (abi, audit_value, socket) in [
            ("SCMP_ARCH_X86_64", 0xc000_003e, 41),
            ("SCMP_ARCH_X32", 0xc000_003e, (1 << 30) | 41),
            ("SCMP_ARCH_X86", 0x4000_0003, 359),
            ("SCMP_ARCH_AARCH64", 0xc000_00b7, 198),
            ("SCMP_ARCH_ARM", 0x4000_0028, 281),
        ] {
            profile["architectures"] = json!([abi]);
            let program = Filter::new(&serde_json::from_value(profile.clone()).unwrap(), None).unwrap().program;
            let result = |low, high| opcodes::evaluate(&program, &[socket, audit_value, 0, 0, low, high]);

            for family in 0..=64 {
                if REFUSED.contains(&family) || family > LAST_ALLOWED {
                    assert_eq!(result(family, 0), EPERM, "{abi} {family}");
                    // The kernel ignores the upper half of the argument.
                    assert_eq!(result(family, 1), EPERM, "{abi} {family}");
                } else {
                    assert_eq!(result(family, 0), libc::SECCOMP_RET_ALLOW, "{abi} {family}");
                }
            }
        }
    }
}
