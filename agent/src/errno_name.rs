//! The names of error numbers, as in errno(3).

use nix::errno::Errno;

/// Returns the number of an error such as `EPERM`, or `None` if the name is unknown.
pub fn parse(name: &str) -> Option<u32> {
    let number = match name {
        // These are second names of their numbers.
        "ENOTSUP" => Errno::ENOTSUP as i32,
        "EWOULDBLOCK" => Errno::EWOULDBLOCK as i32,
        "EDEADLOCK" => Errno::EDEADLOCK as i32,
        _ => (1..=Errno::EHWPOISON as i32).find(|number| format!("{:?}", Errno::from_raw(*number)) == name)?,
    };
    Some(number.cast_unsigned())
}
