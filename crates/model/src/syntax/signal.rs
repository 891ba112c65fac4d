//! Parses signal names and numbers as Docker accepts them: `SIGTERM`, `term`, `15`, `SIGRTMIN+3`.
//!
//! The numbers are those of Linux, whatever system the client runs on.

const NAMES: [(&str, i32); 34] = [
    ("HUP", 1),
    ("INT", 2),
    ("QUIT", 3),
    ("ILL", 4),
    ("TRAP", 5),
    ("ABRT", 6),
    ("IOT", 6),
    ("BUS", 7),
    ("FPE", 8),
    ("KILL", 9),
    ("USR1", 10),
    ("SEGV", 11),
    ("USR2", 12),
    ("PIPE", 13),
    ("ALRM", 14),
    ("TERM", 15),
    ("STKFLT", 16),
    ("CHLD", 17),
    ("CLD", 17),
    ("CONT", 18),
    ("STOP", 19),
    ("TSTP", 20),
    ("TTIN", 21),
    ("TTOU", 22),
    ("URG", 23),
    ("XCPU", 24),
    ("XFSZ", 25),
    ("VTALRM", 26),
    ("PROF", 27),
    ("WINCH", 28),
    ("IO", 29),
    ("PWR", 30),
    ("SYS", 31),
    ("POLL", 29),
];
/// `SIGRTMIN` as libc defines it. libc reserves the first two real-time signals.
const RTMIN: i32 = 34;
const RTMAX: i32 = 64;

/// The number of `SIGINT`.
pub const INT: i32 = 2;
/// The number of `SIGKILL`.
pub const KILL: i32 = 9;
/// The number of `SIGTERM`, the stop signal unless the image specifies another.
pub const TERM: i32 = 15;

/// Parses a signal name or number. Returns `None` if `text` is not a valid signal.
pub fn parse(text: &str) -> Option<i32> {
    if let Ok(number) = text.parse::<i32>() {
        return (1..=RTMAX).contains(&number).then_some(number);
    }

    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    if let Some((_, number)) = NAMES.iter().find(|(known, _)| *known == name) {
        return Some(*number);
    }

    let offset = |text: &str| text.parse::<u8>().ok().map(i32::from);
    let number = match name {
        "RTMIN" => Some(RTMIN),
        "RTMAX" => Some(RTMAX),
        _ => match (name.strip_prefix("RTMIN+"), name.strip_prefix("RTMAX-")) {
            (Some(up), _) => offset(up).map(|up| RTMIN + up),
            (_, Some(down)) => offset(down).map(|down| RTMAX - down),
            _ => None,
        },
    };
    number.filter(|number| (RTMIN..=RTMAX).contains(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_names_and_numbers_and_rejects_invalid() {
        for (text, number) in [
            ("SIGTERM", 15),
            ("kill", 9),
            ("9", 9),
            ("CLD", 17),
            ("iot", 6),
            ("POLL", 29),
            ("SIGRTMIN+3", 37),
            ("rtmax-1", 63),
        ] {
            assert_eq!(parse(text).unwrap(), number, "{text}");
        }

        for text in ["", "0", "65", "SIGNOPE", "RTMIN+31", "RTMAX-31", "-9"] {
            assert!(parse(text).is_none(), "{text}");
        }
    }
}
