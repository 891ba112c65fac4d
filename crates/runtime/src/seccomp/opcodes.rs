//! The opcodes of `linux/bpf_common.h`. Jumps only go forward, by the number of instructions to skip.

pub const CLASS_MASK: u16 = 0x07;
pub const JUMP: u16 = 0x05;
pub const JUMP_IF_EQUAL: u16 = 0x15;
pub const JUMP_IF_GREATER: u16 = 0x25;
pub const JUMP_IF_AT_LEAST: u16 = 0x35;
pub const JUMP_IF_ANY_BIT: u16 = 0x45;
pub const LOAD: u16 = 0x20;
pub const RETURN: u16 = 0x06;

/// Runs `program` on the 32-bit words of a `struct seccomp_data`.
#[cfg(test)]
pub fn evaluate(program: &[libc::sock_filter], data: &[u32]) -> u32 {
    const AND: u16 = 0x54;

    let mut position = 0;
    let mut value = 0;
    loop {
        let libc::sock_filter { code, jt, jf, k } = program[position];
        let branch = |taken: bool| usize::from(if taken { jt } else { jf });
        position += 1;
        match code {
            LOAD => value = data[k as usize / 4],
            AND => value &= k,
            JUMP => position += k as usize,
            JUMP_IF_EQUAL => position += branch(value == k),
            JUMP_IF_GREATER => position += branch(value > k),
            JUMP_IF_AT_LEAST => position += branch(value >= k),
            JUMP_IF_ANY_BIT => position += branch(value & k != 0),
            RETURN => return k,
            _ => panic!("unknown opcode {code:#x}"),
        }
    }
}
