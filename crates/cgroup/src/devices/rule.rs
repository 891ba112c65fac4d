//! Validates `linux.resources.devices` (OCI runtime spec, "Allowed Device list") and adds the standard devices.

use model::cgroup::STANDARD_DEVICES;
use oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceType};

use crate::error::{Error, Result};

// `BPF_DEVCG_ACC_*` from `linux/bpf.h`.
pub const MKNOD: i32 = 1;
pub const ACCESS_LETTERS: [(char, i32); 3] = [('r', 2), ('w', 4), ('m', MKNOD)];
pub const ACCESS_ALL: i32 = 7;

/// `BPF_DEVCG_DEV_*` from `linux/bpf.h`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Block = 1,
    Character = 2,
}

/// A set of devices. `None` matches any number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Devices {
    pub kind: Kind,
    pub major: Option<i32>,
    pub minor: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    pub allow: bool,
    pub devices: Devices,
    pub access: i32,
}

/// The rules of a cgroup, of which the last matching one applies.
#[derive(Debug, Default)]
pub struct Policy {
    pub allows_by_default: bool,
    pub rules: Vec<Rule>,
}

impl Policy {
    /// Converts `rules` and appends those that every container gets.
    pub fn new(rules: &[LinuxDeviceCgroup]) -> Result<Self> {
        let mut policy = Self::parse(rules)?;
        for kind in [Kind::Block, Kind::Character] {
            policy.push(Rule { allow: true, devices: Devices { kind, major: None, minor: None }, access: MKNOD });
        }
        for (major, minor) in STANDARD_DEVICES {
            let devices = Devices { kind: Kind::Character, major: number(Some(major))?, minor: number(minor)? };
            policy.push(Rule { allow: true, devices, access: ACCESS_ALL });
        }
        Ok(policy)
    }

    /// Converts only `rules`.
    pub fn parse(rules: &[LinuxDeviceCgroup]) -> Result<Self> {
        let mut policy = Self::default();
        for rule in rules {
            let kinds = kinds(rule.typ().unwrap_or(LinuxDeviceType::A))?;
            let major = number(rule.major())?;
            let minor = number(rule.minor())?;
            let access = parse_access(rule.access().as_deref().unwrap_or_default())?;

            if kinds.len() > 1 && major.is_none() && minor.is_none() && access == ACCESS_ALL {
                policy = Self { allows_by_default: rule.allow(), rules: Vec::new() };
                continue;
            }
            for &kind in kinds {
                policy.push(Rule { allow: rule.allow(), devices: Devices { kind, major, minor }, access });
            }
        }
        Ok(policy)
    }

    fn push(&mut self, rule: Rule) {
        self.rules.retain(|earlier| *earlier != rule);
        self.rules.push(rule);
    }

    pub fn allows_everything(&self) -> bool {
        self.allows_by_default && self.rules.iter().all(|rule| rule.allow)
    }
}

fn kinds(kind: LinuxDeviceType) -> Result<&'static [Kind]> {
    match kind {
        LinuxDeviceType::A => Ok(&[Kind::Block, Kind::Character]),
        LinuxDeviceType::B => Ok(&[Kind::Block]),
        LinuxDeviceType::C | LinuxDeviceType::U => Ok(&[Kind::Character]),
        LinuxDeviceType::P => Err(Error::DeviceRule("unknown type 'p': expected a, b or c".into())),
    }
}

fn number(value: Option<i64>) -> Result<Option<i32>> {
    let Some(value) = value.filter(|value| *value != -1) else { return Ok(None) };
    match i32::try_from(value) {
        Ok(number) if number >= 0 => Ok(Some(number)),
        _ => Err(Error::DeviceRule(format!("{value} is not a device number"))),
    }
}

/// Parses letters such as `rw`. An empty text stands for all of them.
pub fn parse_access(text: &str) -> Result<i32> {
    if text.is_empty() {
        return Ok(ACCESS_ALL);
    }
    text.chars().try_fold(0, |bits: i32, letter| match ACCESS_LETTERS.into_iter().find(|(it, _)| *it == letter) {
        Some((_, bit)) => Ok(bits | bit),
        None => Err(Error::DeviceRule(format!("unknown access {letter:?}: expected r, w or m"))),
    })
}

#[cfg(test)]
pub mod tests {
    use serde_json::{from_value, json};

    use super::*;

    pub fn rule(allow: bool, kind: char, major: Option<i64>, minor: Option<i64>, access: &str) -> LinuxDeviceCgroup {
        from_value(json!({"allow": allow, "type": kind, "major": major, "minor": minor, "access": access})).unwrap()
    }

    #[test]
    fn invalid_device_rules_are_rejected() {
        for bad in
            [rule(true, 'p', None, None, "r"), rule(true, 'c', None, None, "q"), rule(true, 'c', Some(-7), None, "r")]
        {
            assert!(matches!(Policy::new(&[bad]), Err(Error::DeviceRule(_))));
        }
    }

    #[test]
    fn only_an_unrestricted_rule_allows_everything() {
        assert!(Policy::new(&[rule(true, 'a', None, None, "rwm")]).unwrap().allows_everything());
        assert!(!Policy::new(&[rule(true, 'a', Some(7), None, "rwm")]).unwrap().allows_everything());
        assert!(!Policy::new(&[]).unwrap().allows_everything());
    }
}
