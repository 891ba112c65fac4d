//! Compiles device rules to the BPF program that enforces them on cgroup v2 (bpf(2), `BPF_PROG_TYPE_CGROUP_DEVICE`).

use super::rule::{ACCESS_ALL, Policy, Rule};

/// `struct bpf_insn` from `linux/bpf.h`. The destination register is in the low four bits of `registers`.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instruction {
    code: u8,
    registers: u8,
    offset: i16,
    immediate: i32,
}

// Opcodes, composed of class, operation and source (linux/bpf_common.h, linux/bpf.h).
const LOAD_WORD: u8 = 0x61; // BPF_LDX | BPF_MEM | BPF_W
const AND: u8 = 0x54; // BPF_ALU | BPF_AND | BPF_K
const SHIFT_RIGHT: u8 = 0x74; // BPF_ALU | BPF_RSH | BPF_K
const COPY: u8 = 0xbc; // BPF_ALU | BPF_MOV | BPF_X
const SET: u8 = 0xb4; // BPF_ALU | BPF_MOV | BPF_K
const SKIP_IF_EQUAL: u8 = 0x15; // BPF_JMP | BPF_JEQ | BPF_K
const SKIP_UNLESS_EQUAL: u8 = 0x55; // BPF_JMP | BPF_JNE | BPF_K
const SKIP_UNLESS_SAME: u8 = 0x5d; // BPF_JMP | BPF_JNE | BPF_X
const RETURN: u8 = 0x95; // BPF_JMP | BPF_EXIT

// Register assignments. r1 initially holds the context and is then used as scratch.
const RESULT: u8 = 0;
const SCRATCH: u8 = 1;
const KIND: u8 = 2;
const ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;

fn instruction(code: u8, destination: u8, source: u8, offset: i16, immediate: i32) -> Instruction {
    Instruction { code, registers: source << 4 | destination, offset, immediate }
}

impl Rule {
    /// Returns the instructions that test whether this rule matches. The caller must set their jump offsets to skip the
    /// rule.
    fn conditions(&self) -> Vec<Instruction> {
        let mut code = vec![instruction(SKIP_UNLESS_EQUAL, KIND, 0, 0, self.devices.kind as i32)];

        if self.access != ACCESS_ALL {
            code.push(instruction(COPY, SCRATCH, ACCESS, 0, 0));
            code.push(instruction(AND, SCRATCH, 0, 0, self.access));
            // An allow rule must cover all requested access bits. A deny rule matches if it covers any of them.
            code.push(match self.allow {
                true => instruction(SKIP_UNLESS_SAME, SCRATCH, ACCESS, 0, 0),
                false => instruction(SKIP_IF_EQUAL, SCRATCH, 0, 0, 0),
            });
        }

        for (register, number) in [(MAJOR, self.devices.major), (MINOR, self.devices.minor)] {
            if let Some(number) = number {
                code.push(instruction(SKIP_UNLESS_EQUAL, register, 0, 0, number));
            }
        }
        code
    }
}

/// Compiles `policy` to a BPF program.
pub fn compile(policy: &Policy) -> Vec<Instruction> {
    // struct bpf_cgroup_dev_ctx: access and type in one 32-bit word, then major and minor.
    let mut code = vec![
        instruction(LOAD_WORD, KIND, SCRATCH, 0, 0),
        instruction(AND, KIND, 0, 0, 0xffff),
        instruction(LOAD_WORD, ACCESS, SCRATCH, 0, 0),
        instruction(SHIFT_RIGHT, ACCESS, 0, 0, 16),
        instruction(LOAD_WORD, MAJOR, SCRATCH, 4, 0),
        instruction(LOAD_WORD, MINOR, SCRATCH, 8, 0),
    ];

    for rule in policy.rules.iter().rev() {
        let mut conditions = rule.conditions();
        let length = conditions.len();
        for (index, condition) in conditions.iter_mut().enumerate() {
            if matches!(condition.code, SKIP_IF_EQUAL | SKIP_UNLESS_EQUAL | SKIP_UNLESS_SAME) {
                // Jump over the remaining conditions, the verdict and the return.
                condition.offset = i16::try_from(length - index - 1 + 2).unwrap_or(i16::MAX);
            }
        }

        code.extend(conditions);
        code.push(instruction(SET, RESULT, 0, 0, i32::from(rule.allow)));
        code.push(instruction(RETURN, 0, 0, 0, 0));
    }

    code.push(instruction(SET, RESULT, 0, 0, i32::from(policy.allows_by_default)));
    code.push(instruction(RETURN, 0, 0, 0, 0));
    code
}

#[cfg(test)]
mod tests {
    use oci_spec::runtime::LinuxDeviceCgroup;
    use proptest::prelude::*;

    use super::super::rule::parse_access;
    use super::super::rule::tests::rule;
    use super::*;

    /// Interprets the BPF program as the kernel would. Supports only the opcodes that the filter uses.
    fn run(code: &[Instruction], kind: u32, access: u32, major: u32, minor: u32) -> bool {
        let context = [access << 16 | kind, major, minor];
        let mut registers = [0u64; 6];
        let mut at = 0;
        loop {
            let Instruction { code, registers: which, offset, immediate } = code[at];
            let to = usize::from(which & 15);
            let from = usize::from(which >> 4);
            let skip = |yes: bool| if yes { usize::try_from(offset).unwrap() } else { 0 };
            at += 1;

            match code {
                LOAD_WORD => registers[to] = context[usize::try_from(offset).unwrap() / 4].into(),
                AND => registers[to] &= immediate as u64,
                SHIFT_RIGHT => registers[to] >>= immediate,
                COPY => registers[to] = registers[from],
                SET => registers[to] = immediate as u64,
                SKIP_IF_EQUAL => at += skip(registers[to] == immediate as u64),
                SKIP_UNLESS_EQUAL => at += skip(registers[to] != immediate as u64),
                SKIP_UNLESS_SAME => at += skip(registers[to] != registers[from]),
                RETURN => return registers[0] == 1,
                other => panic!("instruction {other:#x}"),
            }
        }
    }

    #[test]
    fn later_rules_override_earlier_ones() {
        let rules = [
            rule(false, 'a', None, None, "rwm"),
            rule(true, 'c', None, None, "m"),
            rule(true, 'c', Some(1), Some(3), "rwm"),
            rule(true, 'b', Some(8), None, "r"),
            rule(false, 'c', Some(1), Some(9), "w"),
        ];

        let code = compile(&Policy::parse(&rules).unwrap());
        let may = |kind, access, major, minor| run(&code, kind, access, major, minor);
        assert!(may(2, 7, 1, 3), "/dev/null must be allowed");
        assert!(may(2, 1, 10, 200), "mknod must be allowed for any character device");
        assert!(!may(2, 2, 10, 200), "mknod access must not imply read access");
        assert!(may(1, 2, 8, 17), "disks must be read-only");
        assert!(!may(1, 6, 8, 17), "disks must be read-only");
        assert!(!may(1, 4, 8, 17), "disks must be read-only");
        assert!(!may(2, 4, 1, 9), "any access that includes write must be denied");
        assert!(!may(2, 5, 1, 9), "any access that includes write must be denied");
        assert!(may(2, 1, 1, 9), "any access that includes write must be denied");
    }

    fn any_rule() -> impl Strategy<Value = LinuxDeviceCgroup> {
        let kind = prop::sample::select(vec!['a', 'b', 'c']);
        let access = prop::sample::select(vec!["r", "w", "m", "rw", "rm", "rwm"]);
        (any::<bool>(), kind, prop::option::of(0..4i64), prop::option::of(0..4i64), access)
            .prop_map(|(allow, kind, major, minor, access)| rule(allow, kind, major, minor, access))
    }

    proptest! {
        #[test]
        fn compiled_filter_matches_rule_semantics(
            rules in prop::collection::vec(any_rule(), 0..8),
            kind in 1..3u32, access in 1..8u32, major in 0..4u32, minor in 0..4u32,
        ) {
            let matches_rule = |rule: &&LinuxDeviceCgroup| {
                let bits = parse_access(rule.access().as_deref().unwrap()).unwrap().unsigned_abs();
                let access_matches = if rule.allow() { access & bits == access } else { access & bits != 0 };
                access_matches
                    && matches!((rule.typ().unwrap().as_str(), kind), ("a", _) | ("b", 1) | ("c", 2))
                    && rule.major().is_none_or(|own| own == i64::from(major))
                    && rule.minor().is_none_or(|own| own == i64::from(minor))
            };
            let expected = rules.iter().rev().find(matches_rule).is_some_and(|rule| rule.allow());
            let code = compile(&Policy::parse(&rules).unwrap());
            prop_assert_eq!(run(&code, kind, access, major, minor), expected);
            // All jumps stay inside the program, and every instruction is reachable.
            let targets: Vec<usize> = code.iter().enumerate()
                .filter(|(_, i)| i.offset > 0 && i.code != LOAD_WORD)
                .map(|(at, i)| at + 1 + usize::try_from(i.offset).unwrap()).collect();
            prop_assert!(targets.iter().all(|target| *target < code.len()));
            for at in 1..code.len() {
                prop_assert!(code[at - 1].code != RETURN || targets.contains(&at), "unreachable {at}");
            }
        }
    }
}
