//! Device rules on cgroup v1, where the kernel keeps a default and an unordered list of exceptions.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use super::rule::{ACCESS_LETTERS, Devices, Kind, MKNOD, Policy, parse_access};
use crate::error::{Error, Result};

const ALLOW: &str = "devices.allow";
const DENY: &str = "devices.deny";

/// The access bits for which each set of devices differs from the default.
type Exceptions = BTreeMap<Devices, i32>;

/// Makes the cgroup `dir` enforce `policy`.
pub fn apply(dir: &Path, policy: &Policy) -> Result<()> {
    let list = dir.join("devices.list");
    let current = fs::read_to_string(&list).map_err(Error::io("read", &list))?;

    for (name, lines) in changes(&current, policy)? {
        let path = dir.join(name);
        let mut file = File::options().write(true).open(&path).map_err(Error::io("open", &path))?;
        for value in lines {
            file.write_all(value.as_bytes()).map_err(|source| Error::Rejected { path: path.clone(), value, source })?;
        }
    }
    Ok(())
}

/// Returns the lines to write to each file, given the `current` text of `devices.list`.
fn changes(current: &str, policy: &Policy) -> Result<Vec<(&'static str, Vec<String>)>> {
    let wanted = exceptions(policy)?;
    let none = Exceptions::new();
    let everything = vec!["a".to_owned()];

    Ok(match (current.starts_with('a'), policy.allows_by_default) {
        // The kernel refuses to set the default of a cgroup with children, even to the same value.
        (true, true) => vec![(DENY, difference(&wanted, &none))],
        (false, true) => vec![(ALLOW, everything), (DENY, difference(&wanted, &none))],
        (true, false) => vec![(DENY, everything), (ALLOW, difference(&wanted, &none))],
        (false, false) => {
            let listed: Exceptions = current.lines().filter_map(parse_line).collect();
            vec![(ALLOW, difference(&wanted, &listed)), (DENY, difference(&listed, &wanted))]
        }
    })
}

fn exceptions(policy: &Policy) -> Result<Exceptions> {
    let mut exceptions = Exceptions::new();
    for rule in &policy.rules {
        if rule.allow != policy.allows_by_default {
            *exceptions.entry(rule.devices).or_default() |= rule.access;
            continue;
        }

        for (devices, access) in &mut exceptions {
            if covers(rule.devices, *devices) {
                *access &= !rule.access;
            } else if !rule.allow && overlaps(rule.devices, *devices) && *access & rule.access & !MKNOD != 0 {
                // The kernel would accept the rule and ignore it.
                let denied = format_line(rule.devices, rule.access);
                let allowed = format_line(*devices, *access);
                return Err(Error::DeviceRule(format!("cgroup v1 cannot deny `{denied}` within `{allowed}`")));
            }
        }
    }
    Ok(exceptions)
}

fn covers(outer: Devices, inner: Devices) -> bool {
    let includes = |outer: Option<i32>, inner: Option<i32>| outer.is_none() || outer == inner;
    outer.kind == inner.kind && includes(outer.major, inner.major) && includes(outer.minor, inner.minor)
}

fn overlaps(a: Devices, b: Devices) -> bool {
    let meet = |a: Option<i32>, b: Option<i32>| a.is_none() || b.is_none() || a == b;
    a.kind == b.kind && meet(a.major, b.major) && meet(a.minor, b.minor)
}

/// Returns the lines for the access that `all` has and `except` lacks.
fn difference(all: &Exceptions, except: &Exceptions) -> Vec<String> {
    let left = all.iter().map(|(devices, access)| (*devices, *access & !except.get(devices).copied().unwrap_or(0)));
    left.filter(|(_, access)| *access != 0).map(|(devices, access)| format_line(devices, access)).collect()
}

fn format_line(devices: Devices, access: i32) -> String {
    let kind = if devices.kind == Kind::Block { 'b' } else { 'c' };
    let number = |number: Option<i32>| number.map_or_else(|| "*".to_owned(), |number| number.to_string());
    let letters: String = ACCESS_LETTERS.iter().filter(|(_, bit)| access & *bit != 0).map(|(it, _)| *it).collect();
    format!("{kind} {}:{} {letters}", number(devices.major), number(devices.minor))
}

/// Parses a line such as `c 136:* rwm`.
fn parse_line(line: &str) -> Option<(Devices, i32)> {
    let mut fields = line.split([' ', ':']);
    let devices = Devices {
        kind: if fields.next()? == "b" { Kind::Block } else { Kind::Character },
        major: fields.next()?.parse().ok(),
        minor: fields.next()?.parse().ok(),
    };
    Some((devices, parse_access(fields.next()?).ok()?))
}

#[cfg(test)]
mod tests {
    use super::super::rule::tests::rule;
    use super::*;

    fn writes(current: &str, policy: &Policy) -> Vec<String> {
        changes(current, policy).unwrap().iter().map(|(file, lines)| format!("{file} {}", lines.join(","))).collect()
    }

    #[test]
    fn new_cgroup_allows_the_standard_devices_but_not_the_console() {
        let allowed = "devices.allow b *:* m,c *:* m,c 1:3 rwm,c 1:5 rwm,c 1:7 rwm,c 1:8 rwm,c 1:9 rwm,c 5:0 rwm,\
                       c 5:2 rwm,c 136:* rwm";
        assert_eq!(writes("a *:* rwm\n", &Policy::new(&[]).unwrap()), ["devices.deny a", allowed]);
    }

    #[test]
    fn update_writes_only_the_difference() {
        let rules = [rule(true, 'c', Some(1), Some(3), "rwm"), rule(true, 'b', Some(8), None, "rm")];
        let written = writes("c 1:3 rwm\nb 8:* rw\nc 4:1 r\n", &Policy::parse(&rules).unwrap());
        assert_eq!(written, ["devices.allow b 8:* m", "devices.deny b 8:* w,c 4:1 r"]);
    }

    #[test]
    fn denial_is_enforced_or_rejected() {
        let wide = [rule(true, 'b', Some(8), Some(1), "rw"), rule(false, 'b', Some(8), None, "w")];
        assert_eq!(writes("", &Policy::parse(&wide).unwrap())[0], "devices.allow b 8:1 r");

        let narrow = [rule(true, 'b', Some(8), None, "rw"), rule(false, 'b', Some(8), Some(1), "w")];
        assert!(changes("", &Policy::parse(&narrow).unwrap()).is_err());
    }
}
