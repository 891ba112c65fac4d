//! The subordinate IDs of the daemon's user (subuid(5)).
//!
//! Files in images and volumes are owned by these IDs. So the data directory records them, and they keep their places
//! when an administrator adds or reorders ranges.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use agent::bundle::userns::{first_free_id, granted_ids};
use model::Rootless;
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, write_atomic};

use super::error::Problem;

/// The name of the record in the data directory.
pub const RECORD: &str = "subordinate-ids.json";

/// Images and the daemon's own helpers use IDs up to 65534.
const NEEDED: usize = 65_534;

type Ranges = Vec<Range<u32>>;

/// The host's IDs that become 1, 2 and so on in the namespace.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subordinates {
    uids: Ranges,
    gids: Ranges,
}

impl Subordinates {
    /// Returns the recorded IDs, followed by any others that the user has now.
    pub fn choose(user: Rootless, data_dir: &Path) -> Result<Self, Problem> {
        let recorded = Self::load(data_dir)?;
        // A static binary cannot look up a user who comes from LDAP.
        let name = output("id", &["-un"]).unwrap_or_else(|| user.uid.to_string());
        let owner = [name.clone(), user.uid.to_string()];
        let uids = Grant::read("subuid", &owner, &[&name]);
        let gids = Grant::read("subgid", &owner, &["-g", &name]);

        let lost = uids.flags_to_restore(&recorded.uids) + &gids.flags_to_restore(&recorded.gids);
        if !lost.is_empty() {
            return Err(Problem::new(
                format!("the files in {} belong to subordinate IDs that {name} no longer has", data_dir.display()),
                format!("move that directory away to start without its data, or run: sudo usermod {lost}{name}"),
            ));
        }

        let chosen = Self {
            uids: extend(recorded.uids, &uids.ranges, user.uid),
            gids: extend(recorded.gids, &gids.ranges, user.gid),
        };
        let missing = uids.flag_to_complete(&chosen.uids) + &gids.flag_to_complete(&chosen.gids);
        if !missing.is_empty() {
            return Err(Problem::new(
                format!("{name} needs 65536 subordinate IDs in /etc/subuid and /etc/subgid"),
                format!("run: sudo usermod {missing}{name}"),
            ));
        }
        Ok(chosen)
    }

    fn load(data_dir: &Path) -> Result<Self, Problem> {
        let path = data_dir.join(RECORD);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| Problem::new(format!("{} is damaged: {error}", path.display()), "delete that file")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(Problem::file("read", &path)(error)),
        }
    }

    /// Records the IDs. Writes only a change, so that a daemon starts on a full disk.
    pub fn save(&self, data_dir: &Path) -> Result<(), Problem> {
        if Self::load(data_dir)? == *self {
            return Ok(());
        }

        let path = data_dir.join(RECORD);
        let bytes = serde_json::to_vec(self).map_err(Problem::io("encode the subordinate IDs"))?;
        write_atomic(&path, &bytes, 0o600, Durability::Synced).map_err(Problem::file("write", &path))
    }

    /// Writes the maps of the new user namespace of process `pid`.
    pub fn apply(&self, user: Rootless, pid: u32) -> Result<(), Problem> {
        write_map("newuidmap", pid, user.uid, &self.uids)?;
        write_map("newgidmap", pid, user.gid, &self.gids)
    }
}

/// The user IDs or the group IDs that the host grants to a user.
struct Grant {
    /// `subuid` or `subgid`.
    database: &'static str,
    ranges: Ranges,
    first_free: u32,
}

impl Grant {
    /// Reads the file. If that has no range, runs getsubids(1) with `query`, which also asks a directory service.
    fn read(database: &'static str, owner: &[String], query: &[&str]) -> Self {
        let text = std::fs::read_to_string(Path::new("/etc").join(database)).unwrap_or_default();
        let mut ranges = granted_ids(owner, &text);
        if ranges.is_empty() {
            ranges = output("getsubids", query).unwrap_or_default().lines().filter_map(parse_listed).collect();
        }
        Self { database, ranges, first_free: first_free_id(&text) }
    }

    fn flags_to_restore(&self, recorded: &[Range<u32>]) -> String {
        recorded.iter().flat_map(|range| subtract(range, &self.ranges)).map(|lost| self.flag(&lost)).collect()
    }

    fn flag_to_complete(&self, chosen: &[Range<u32>]) -> String {
        if chosen.iter().map(ExactSizeIterator::len).sum::<usize>() >= NEEDED {
            return String::new();
        }
        self.flag(&(self.first_free..self.first_free.saturating_add(65_536)))
    }

    /// Returns the flag of usermod(8) that grants `range`, with a trailing space.
    fn flag(&self, range: &Range<u32>) -> String {
        format!("--add-{}s {}-{} ", self.database, range.start, range.end.saturating_sub(1))
    }
}

/// Parses a line such as `0: alice 100000 65536`.
fn parse_listed(line: &str) -> Option<Range<u32>> {
    let mut words = line.rsplit(' ');
    let count: u32 = words.next()?.parse().ok()?;
    let first: u32 = words.next()?.parse().ok()?;
    Some(first..first.checked_add(count)?)
}

fn output(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Appends the granted IDs that are not mapped yet, except root's. The kernel refuses a map that has an ID twice.
fn extend(mut mapped: Ranges, granted: &[Range<u32>], own: u32) -> Ranges {
    for range in granted {
        let taken: Ranges = mapped.iter().cloned().chain([0..1, own..own.saturating_add(1)]).collect();
        mapped.extend(subtract(range, &taken));
    }
    mapped
}

/// Returns the parts of `range` that are in none of `others`.
fn subtract(range: &Range<u32>, others: &[Range<u32>]) -> Ranges {
    others.iter().fold(vec![range.clone()], |parts, other| {
        let around = |part: Range<u32>| [part.start..part.end.min(other.start), part.start.max(other.end)..part.end];
        parts.into_iter().flat_map(around).filter(|part| part.start < part.end).collect()
    })
}

fn write_map(program: &str, pid: u32, own: u32, ranges: &[Range<u32>]) -> Result<(), Problem> {
    let mut command = Command::new(program);
    command.args([pid, 0, own, 1].map(|number| number.to_string()));
    let mut inside = 1;
    for range in ranges {
        command.args([inside, range.start as usize, range.len()].map(|number| number.to_string()));
        inside += range.len();
    }

    let output = command.output().map_err(|error| {
        Problem::new(
            format!("cannot run {program}: {error}"),
            "run: sudo apt-get install uidmap passt (on Fedora: sudo dnf install shadow-utils passt)",
        )
    })?;
    if output.status.success() {
        return Ok(());
    }

    Err(Problem::new(
        format!("cannot map the subordinate IDs: {}", String::from_utf8_lossy(&output.stderr).trim()),
        format!("check that {program} is setuid root, and run Orca with your login group and without NoNewPrivileges"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_ids_keep_their_places() {
        let extended = extend(vec![500..600, 300..400], &[100..200, 300..450, 500..600], 7);
        assert_eq!(extended, [500..600, 300..400, 100..200, 400..450]);
    }

    #[test]
    fn no_id_is_mapped_twice_and_root_is_not_mapped() {
        assert_eq!(extend(Vec::new(), &[0..10, 0..10, 5..20], 7), [1..7, 8..10, 10..20]);
    }

    #[test]
    fn only_lost_ids_are_requested_again() {
        let grant = Grant { database: "subgid", ranges: vec![100..150, 150..200], first_free: 200 };
        assert_eq!(grant.flags_to_restore(&[100..180, 180..210]), "--add-subgids 200-209 ");
    }

    #[test]
    fn output_of_getsubids_is_parsed() {
        assert_eq!(parse_listed("0: alice 100000 65536"), Some(100_000..165_536));
    }
}
