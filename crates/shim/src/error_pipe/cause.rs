//! Turns libcontainer's error events, which contain `Debug` output, into a message for the user.

use nix::errno::Errno;

/// Separates an event's message and its `name=value` fields. `Debug` output escapes tabs.
pub const SEPARATOR: char = '\t';
/// The highest error number on Linux, `EHWPOISON`.
const ERRNO_MAX: i32 = 133;

/// Describes the first of `events`, which is the root cause. Returns `None` if there are no events.
///
/// The system error may come from a later event, because libcontainer often logs it only further up the call stack.
pub fn describe(events: &[&str]) -> Option<String> {
    let mut parts = events.first()?.split(SEPARATOR);
    let message = parts.next()?;
    let fields = events.iter().flat_map(|event| event.split(SEPARATOR).skip(1));
    let errno = fields.filter_map(error_value).find_map(find_errno).map(Errno::desc);
    if let Some((_, mount)) = message.split_once("Mount { destination: \"") {
        let target = mount.split_once("\", ").map_or(mount, |(target, _)| target);
        let reason = errno.or_else(|| Some(mount.rsplit_once("}: ")?.1)).unwrap_or("unknown error");
        return Some(format!("cannot mount {target}: {reason}"));
    }

    if let Some((_, limit)) = events.first()?.split_once("typ: Rlimit") {
        let name = limit.split(',').next()?.to_lowercase();
        let reason = errno.unwrap_or("unknown error");
        return Some(format!(
            "cannot set ulimit {name}: {reason}; it may exceed the limit of the daemon or the kernel"
        ));
    }

    let is_plain = |field: &&str| {
        field.split_once('=').is_some_and(|(_, value)| value.starts_with('"') || !value.contains(['(', '{']))
    };
    let shown = parts.filter(|field| errno.is_none() || error_value(field).is_none()).filter(is_plain);
    let text = shown.fold(message.to_owned(), |text, field| format!("{text} {field}"));

    Some(match errno {
        Some(reason) if !text.contains(reason) => format!("{text}: {reason}"),
        _ => text,
    })
}

/// Returns the value of a `name=value` field that holds an error.
fn error_value(field: &str) -> Option<&str> {
    field.split_once('=').filter(|(name, _)| ["e", "err", "error", "errno"].contains(name)).map(|(_, value)| value)
}

/// Finds an `io::Error`'s code or the name of an `Errno` in the `Debug` output of an error.
fn find_errno(dump: &str) -> Option<Errno> {
    if let Some((_, rest)) = dump.split_once("Os { code: ") {
        return rest.split(',').next()?.parse().ok().map(Errno::from_raw);
    }
    let named = |word: &str| (1..=ERRNO_MAX).map(Errno::from_raw).find(|errno| format!("{errno:?}") == word);
    dump.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| word.starts_with('E')).find_map(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn described_cause_omits_rust_debug_output() {
        let mount = r#"failed to mount Mount { destination: "/etc/localtime", typ: Some("bind") }: io error"#;
        let io = "failed to prepare rootfs\terr=Mount(Io(Os { code: 2, kind: NotFound }))";
        let masked = "failed to mask\tpath=\"/proc/keys\"\terr=Nix(EPERM)";
        for (events, expected) in [
            (&[mount, io][..], "cannot mount /etc/localtime: No such file or directory"),
            (&[mount], "cannot mount /etc/localtime: io error"),
            (&[masked], "failed to mask path=\"/proc/keys\": Operation not permitted"),
            (&["failed to set rlimit\terr=Other(Unknown)\trlimit=PosixRlimit { hard: 1 }"], "failed to set rlimit"),
            (
                &["failed to set rlimit\terr=Nix(EPERM)\trlimit=PosixRlimit { typ: RlimitNofile, hard: 1 }"],
                "cannot set ulimit nofile: Operation not permitted; it may exceed the limit of the daemon or the kernel",
            ),
        ] {
            assert_eq!(describe(events).as_deref(), Some(expected));
        }
        assert_eq!(describe(&[]), None);
    }
}
