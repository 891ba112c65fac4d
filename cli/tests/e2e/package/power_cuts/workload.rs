//! Sequences of operations, and the record of what the guest has acknowledged. The record is outside the guest.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Stdio};

use oci::Digest;
use testkit::Guest;

/// The number of objects at which a workload removes its oldest one.
const MAX_OBJECTS: usize = 2;

/// A way to create an object. `operations.sh` has the commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Pull,
    Build,
    Up,
    Stack,
    Container,
    Volume,
    Populate,
    Import,
}

impl Kind {
    pub const ALL: [Self; 8] =
        [Self::Pull, Self::Build, Self::Up, Self::Stack, Self::Container, Self::Volume, Self::Populate, Self::Import];

    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub fn object(self, number: u64) -> String {
        format!("{}-{number}", self.name())
    }

    /// Returns the published port of a deployment. Its objects are releases, each of which replaces the previous one.
    pub fn port(self) -> Option<u16> {
        match self {
            Self::Up => Some(8081),
            Self::Stack => Some(8082),
            _ => None,
        }
    }

    /// Returns the checksum of the files of an image or a volume.
    pub fn checksum(self, number: u64) -> Option<Digest> {
        let content = match self {
            Self::Pull | Self::Build | Self::Import => [file(number, 0), file(number, 1)].concat(),
            Self::Populate => [file(0, 0), file(0, 1)].concat(),
            Self::Volume => Vec::new(),
            Self::Up | Self::Stack | Self::Container => return None,
        };
        Some(Digest::sha256(&content))
    }
}

/// Returns the content of file `index` of object `number`.
pub fn file(number: u64, index: u64) -> Vec<u8> {
    let lines: Vec<String> = (number + index..=number + 50_000).step_by(2).map(|line| format!("{line}\n")).collect();
    lines.concat().into_bytes()
}

/// Returns a script that calls a function of `operations.sh`.
pub fn script(call: &str) -> String {
    format!(". ./registry; . ./operations.sh; {call}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Create,
    Remove,
}

#[derive(Debug, Default)]
pub struct Counts {
    /// Excludes the operations that were repeated after a boot.
    pub acknowledged: u32,
    pub in_flight: u32,
}

/// Creates and removes objects of one kind, one operation at a time.
pub struct Workload {
    pub kind: Kind,
    /// The numbers of the objects that exist, according to the acknowledgements.
    pub objects: BTreeSet<u64>,
    /// The operation that has started and has not been acknowledged, and the number of its object.
    pub pending: Option<(Action, u64)>,
    pub counts: BTreeMap<Action, Counts>,
    client: Option<Child>,
}

impl Workload {
    pub fn new(kind: Kind) -> Self {
        let mut counts = BTreeMap::from([(Action::Create, Counts::default())]);
        if kind.port().is_none() {
            counts.insert(Action::Remove, Counts::default());
        }
        Self { kind, objects: BTreeSet::new(), pending: None, counts, client: None }
    }

    /// Returns the shell call of the pending operation.
    pub fn call(&self) -> Option<String> {
        let (action, number) = self.pending?;
        Some(format!("{action:?}_{} {} {number}", self.kind.name(), self.kind.object(number)).to_lowercase())
    }

    /// Starts the interrupted operation again, or else the next one. Does nothing while an operation runs.
    pub fn start(&mut self, guest: &Guest) {
        if self.client.is_some() {
            return;
        }

        let next = match self.objects.first() {
            Some(&oldest) if self.objects.len() >= MAX_OBJECTS => (Action::Remove, oldest),
            _ => (Action::Create, self.objects.last().map_or(1, |newest| newest + 1)),
        };
        self.pending = self.pending.or(Some(next));

        let mut command = guest.shell(&script(&self.call().unwrap()));
        self.client = Some(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    }

    /// Records and returns the running operation's action if it has succeeded. Panics if it has failed.
    pub fn poll(&mut self) -> Option<Action> {
        let client = self.client.take_if(|client| client.try_wait().unwrap().is_some())?;
        let output = client.wait_with_output().unwrap();
        assert!(output.status.success(), "{}: {}", self.call().unwrap(), String::from_utf8_lossy(&output.stderr));
        self.complete()
    }

    /// Like [`poll`](Self::poll), but counts the acknowledgement, and returns whether there was one.
    pub fn poll_and_count(&mut self) -> bool {
        let Some(action) = self.poll() else { return false };
        self.counts.entry(action).or_default().acknowledged += 1;
        true
    }

    fn complete(&mut self) -> Option<Action> {
        let (action, number) = self.pending.take()?;
        if self.kind.port().is_some() {
            self.objects.clear();
        }

        match action {
            Action::Create => self.objects.insert(number),
            Action::Remove => self.objects.remove(&number),
        };
        Some(action)
    }

    /// Counts the running operation as in flight at a cut. Its result is ignored, because it may have come after the
    /// disk failed, when a real host would have been silent.
    pub fn interrupt(&mut self) {
        if let Some((mut client, (action, _))) = self.client.take().zip(self.pending) {
            client.wait().unwrap();
            self.counts.entry(action).or_default().in_flight += 1;
        }
    }

    /// Starts the interrupted operation again, unless `listing` shows that it took effect and must now be rejected.
    pub fn repeat(&mut self, guest: &Guest, listing: &str) {
        let Some((action, number)) = self.pending else { return };
        let exists = self.listed(listing).contains(&number);
        let is_done = match action {
            Action::Create => exists && self.kind == Kind::Container,
            Action::Remove => !exists,
        };

        if is_done {
            self.complete();
        } else {
            self.start(guest);
        }
    }

    /// Returns the numbers of this workload's objects in the output of `list_objects`.
    pub fn listed(&self, listing: &str) -> BTreeSet<u64> {
        let prefix = format!("{}-", self.kind.name());
        listing.lines().filter_map(|line| line.rsplit('/').next()?.strip_prefix(&prefix)?.parse().ok()).collect()
    }
}
