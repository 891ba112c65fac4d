//! Shortens a classic BPF program without changing its results.
//!
//! libseccomp emits one comparison for each system call. The kernel translates the program to machine code for every
//! process, in a time that is proportional to its length.

use std::collections::BTreeSet;

use libc::sock_filter;

use super::opcodes::{CLASS_MASK, JUMP, JUMP_IF_AT_LEAST, JUMP_IF_EQUAL, JUMP_IF_GREATER};

/// Replaces each run of comparisons with consecutive numbers by two comparisons with the ends of the range.
pub fn merge(program: &[sock_filter]) -> Vec<sock_filter> {
    let targets = jump_targets(program);
    let numbered: Vec<_> = program.iter().copied().enumerate().collect();
    // Every instruction keeps its position for now, so that the jumps stay valid.
    let mut slots = Vec::with_capacity(program.len());
    for run in numbered.chunk_by(|(_, previous), (index, next)| continues(*previous, *next) && !targets.contains(index))
    {
        if let [(_, first), between @ .., (_, last)] = run {
            slots.extend(between.iter().map(|_| None));
            slots.push(Some(sock_filter { code: JUMP_IF_GREATER, jt: 1, jf: 0, k: last.k }));
            slots.push(Some(sock_filter { code: JUMP_IF_AT_LEAST, k: first.k, ..*last }));
        } else {
            slots.extend(run.iter().map(|(_, instruction)| Some(*instruction)));
        }
    }
    slots.iter().enumerate().filter_map(|(index, slot)| Some(relocate((*slot)?, &slots[index + 1..]))).collect()
}

/// Returns whether `next` tests for the number after that of `previous`, with the same consequences.
fn continues(previous: sock_filter, next: sock_filter) -> bool {
    [previous, next].iter().all(|test| test.code == JUMP_IF_EQUAL && test.jf == 0)
        && previous.k.checked_add(1) == Some(next.k)
        && previous.jt.checked_sub(1) == Some(next.jt)
}

/// Returns the positions that can be reached without executing the instruction before them.
fn jump_targets(program: &[sock_filter]) -> BTreeSet<usize> {
    let mut targets = BTreeSet::new();
    for (index, jump) in program.iter().enumerate().filter(|(_, it)| it.code & CLASS_MASK == JUMP) {
        let distances = if jump.code == JUMP { [jump.k as usize, 0] } else { [jump.jt.into(), jump.jf.into()] };
        targets.extend(distances.into_iter().filter(|distance| *distance > 0).map(|distance| index + 1 + distance));
    }
    targets
}

/// Shortens the jumps of `instruction` by the empty slots that they skip in `following`.
fn relocate(instruction: sock_filter, following: &[Option<sock_filter>]) -> sock_filter {
    let skipped = |distance: usize| following.iter().take(distance).flatten();
    let shorten = |distance: u8| skipped(distance.into()).map(|_| 1_u8).sum();
    match instruction.code {
        JUMP => sock_filter { k: skipped(instruction.k as usize).map(|_| 1_u32).sum(), ..instruction },
        code if code & CLASS_MASK == JUMP => {
            sock_filter { jt: shorten(instruction.jt), jf: shorten(instruction.jf), ..instruction }
        }
        _ => instruction,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::super::opcodes::{LOAD, RETURN, evaluate};
    use super::super::{compile, instruction};
    use super::*;

    #[test]
    fn default_profile_gets_shorter_and_keeps_every_result() {
        let mut profile: Value = serde_json::from_str(include_str!("../../../../agent/data/seccomp.json")).unwrap();
        profile["architectures"] = json!(["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32", "SCMP_ARCH_AARCH64"]);
        profile["syscalls"].as_array_mut().unwrap().retain(|rule| rule["includes"].is_null());
        let bytes = compile::to_bpf(&serde_json::from_value(profile).unwrap()).unwrap();
        let original: Vec<_> = bytes.as_chunks().0.iter().map(instruction).collect();
        let merged = merge(&original);
        assert!(merged.len() < original.len() / 2, "{} of {}", merged.len(), original.len());

        // The `AUDIT_ARCH_*` values of x86-64, x86 and AArch64, and an unknown one. x32 sets bit 30 of the number.
        for architecture in [0xc000_003e, 0x4000_0003, 0xc000_00b7, 0] {
            for number in (0..600).flat_map(|number| [number, number | (1 << 30)]).chain([u32::MAX]) {
                for (low, high) in [(0, 0), (8, 0), (40, 0), (40, 1), (0x1000_0000, 0), (u32::MAX, 0)] {
                    let data = [number, architecture, 0, 0, low, high, low, high];
                    assert_eq!(evaluate(&merged, &data), evaluate(&original, &data), "{data:x?}");
                }
            }
        }
    }

    proptest! {
        #[test]
        fn jumps_into_and_over_runs_keep_their_results(
            runs in prop::collection::vec((0..16_u32, 1..6_u8, 0..12_u8, 0..8_u8), 0..12),
        ) {
            let mut program = vec![sock_filter { code: LOAD, jt: 0, jf: 0, k: 0 }];
            for (first, length, distance, kind) in runs {
                let code = match kind {
                    0 => JUMP,
                    1 => JUMP_IF_GREATER,
                    _ => JUMP_IF_EQUAL,
                };
                let jf = u8::from(kind == 2);
                let jumps = (distance..distance + length).rev().zip(first..);
                program.extend(jumps.map(|(jt, k)| sock_filter { code, jt, jf, k }));
            }
            program.extend((0..24).map(|k| sock_filter { code: RETURN, jt: 0, jf: 0, k }));
            let merged = merge(&program);
            for number in 0..24 {
                prop_assert_eq!(evaluate(&merged, &[number]), evaluate(&program, &[number]));
            }
        }
    }
}
