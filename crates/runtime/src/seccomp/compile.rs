//! Translates `linux.seccomp` of the OCI runtime specification to classic BPF, with libseccomp.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek};

use libseccomp::error::SeccompError;
use libseccomp::{ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall};
use oci_spec::runtime::{LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArg, LinuxSeccompOperator, LinuxSyscall};
use rustix::fs::{MemfdFlags, memfd_create};

use super::enosys;

/// Returns the program as an array of `struct sock_filter`. As in runc, unknown system calls are skipped.
///
/// # Errors
/// Fails if an architecture is not supported, or a rule is invalid or contradicts another.
pub fn to_bpf(profile: &LinuxSeccomp) -> io::Result<Vec<u8>> {
    let default = action(profile.default_action(), profile.default_errno_ret()).map_err(within("defaultAction"))?;
    let mut context = ScmpFilterContext::new(default).map_err(within("defaultAction"))?;
    for name in profile.architectures().iter().flatten().map(ToString::to_string) {
        name.parse().and_then(|architecture| context.add_arch(architecture)).map_err(within(&name))?;
    }

    for rule in profile.syscalls().iter().flatten() {
        for name in rule.names() {
            add_rule(&mut context, name, rule, default).map_err(within(name))?;
        }
    }

    // libseccomp 2.5 can export only to a file.
    let mut file = File::from(memfd_create("seccomp", MemfdFlags::CLOEXEC)?);
    context.export_bpf(&file).map_err(io::Error::other)?;
    file.rewind()?;

    let mut program = Vec::new();
    for libc::sock_filter { code, jt, jf, k } in enosys::prefix(profile) {
        program.extend(code.to_ne_bytes());
        program.extend([jt, jf]);
        program.extend(k.to_ne_bytes());
    }
    file.read_to_end(&mut program)?;
    Ok(program)
}

fn add_rule(
    context: &mut ScmpFilterContext,
    name: &str,
    rule: &LinuxSyscall,
    default: ScmpAction,
) -> Result<(), SeccompError> {
    let action = action(rule.action(), rule.errno_ret())?;
    // libseccomp rejects a rule that repeats the default action.
    let Some(syscall) = ScmpSyscall::from_name(name).ok().filter(|_| action != default) else { return Ok(()) };
    let args = rule.args().as_deref().unwrap_or_default();
    let conditions: Vec<ScmpArgCompare> = args.iter().map(condition).collect();
    if BTreeSet::from_iter(args.iter().map(LinuxSeccompArg::index)).len() == args.len() {
        return context.add_rule_conditional(action, syscall, &conditions).map(drop);
    }
    // A libseccomp rule can test each argument only once. As in runc, the conditions then become alternatives.
    conditions.chunks(1).try_for_each(|one| context.add_rule_conditional(action, syscall, one).map(drop))
}

fn action(action: LinuxSeccompAction, errno: Option<u32>) -> Result<ScmpAction, SeccompError> {
    ScmpAction::from_str(&action.to_string(), Some(errno.map_or(libc::EPERM, u32::cast_signed)))
}

fn condition(arg: &LinuxSeccompArg) -> ScmpArgCompare {
    let (operator, operand) = match arg.op() {
        LinuxSeccompOperator::ScmpCmpNe => (ScmpCompareOp::NotEqual, arg.value()),
        LinuxSeccompOperator::ScmpCmpLt => (ScmpCompareOp::Less, arg.value()),
        LinuxSeccompOperator::ScmpCmpLe => (ScmpCompareOp::LessOrEqual, arg.value()),
        LinuxSeccompOperator::ScmpCmpEq => (ScmpCompareOp::Equal, arg.value()),
        LinuxSeccompOperator::ScmpCmpGe => (ScmpCompareOp::GreaterEqual, arg.value()),
        LinuxSeccompOperator::ScmpCmpGt => (ScmpCompareOp::Greater, arg.value()),
        LinuxSeccompOperator::ScmpCmpMaskedEq => {
            (ScmpCompareOp::MaskedEqual(arg.value()), arg.value_two().unwrap_or(0))
        }
    };

    // libseccomp rejects any index above 5.
    ScmpArgCompare::new(u32::try_from(arg.index()).unwrap_or(u32::MAX), operator, operand)
}

/// Prefixes an error with the part of the profile that caused it.
fn within(part: &str) -> impl FnOnce(SeccompError) -> io::Error {
    move |error| io::Error::other(format!("{part}: {error}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn compile(architectures: &[&str], rules: &Value) -> io::Result<Vec<u8>> {
        let profile = json!({"defaultAction": "SCMP_ACT_ALLOW", "architectures": architectures, "syscalls": rules});
        to_bpf(&serde_json::from_value(profile).unwrap())
    }

    #[test]
    fn architectures_of_the_default_profile_are_known() {
        let names = ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32", "SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"];
        let rules = json!([{"names": ["kill"], "action": "SCMP_ACT_ERRNO"}]);
        assert!(compile(&names, &rules).unwrap().len() > compile(&[], &rules).unwrap().len());
    }

    #[test]
    fn unknown_system_calls_and_redundant_rules_are_skipped() {
        let rules = json!([
            {"names": ["no_such_call"], "action": "SCMP_ACT_KILL_PROCESS"},
            {"names": ["read"], "action": "SCMP_ACT_ALLOW"},
        ]);
        assert_eq!(compile(&[], &rules).unwrap(), compile(&[], &json!([])).unwrap());
    }

    #[test]
    fn invalid_rule_is_named() {
        let args = json!([{"index": 1_u64 << 32, "value": 1, "op": "SCMP_CMP_EQ"}]);
        let error = compile(&[], &json!([{"names": ["kill"], "action": "SCMP_ACT_ERRNO", "args": args}])).unwrap_err();
        assert!(error.to_string().starts_with("kill: "), "{error}");
    }
}
