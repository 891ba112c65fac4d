//! The identity and permissions of an API client.

use std::collections::BTreeSet;

/// What an API client may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Reads state and logs, but no secrets, tokens or environment values.
    Viewer,
    /// Also changes its own stacks, with settings that grant no access to the host or to other stacks.
    Deployer,
    /// Has root access to every node.
    Admin,
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Admin => "admin",
        })
    }
}

/// The error returned for an unknown role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the role must be viewer, deployer or admin")]
pub struct ParseRoleError;

impl std::str::FromStr for Role {
    type Err = ParseRoleError;

    fn from_str(text: &str) -> Result<Self, ParseRoleError> {
        [Self::Viewer, Self::Deployer, Self::Admin]
            .into_iter()
            .find(|role| role.to_string() == text)
            .ok_or(ParseRoleError)
    }
}

/// The stacks that a deployer may change. As a request extension, it marks a request that is not an admin's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Scope(pub BTreeSet<String>);

impl Scope {
    /// Returns whether `stack` is one of the stacks, or a preview of one.
    pub fn includes(&self, stack: &str) -> bool {
        crate::preview::is_covered(&self.0, stack)
    }
}

/// The objects that a client may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadScope {
    /// Every object, including those that belong to no stack.
    All,
    /// The objects of these stacks, and of their previews.
    Stacks(BTreeSet<String>),
}

impl ReadScope {
    /// Returns whether the scope includes an object of `stack`, or of no stack.
    pub fn includes(&self, stack: Option<&str>) -> bool {
        self.any(|own| stack.is_some_and(|stack| own == stack || own == crate::preview::root(stack)))
    }

    /// Returns whether the scope is unlimited, or has a stack that `accepts` returns true for.
    pub fn any(&self, accepts: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::All => true,
            Self::Stacks(stacks) => stacks.iter().map(String::as_str).any(accepts),
        }
    }
}

/// An authenticated API client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The name in the audit log, such as `root@host1` or `ci`.
    pub name: String,
    pub role: Role,
    /// The stacks that a deployer may change.
    pub stacks: BTreeSet<String>,
    pub reads: ReadScope,
}

impl Principal {
    /// Creates a principal that has no stacks, and reads all objects.
    pub fn new(name: impl Into<String>, role: Role) -> Self {
        Self { name: name.into(), role, stacks: BTreeSet::new(), reads: ReadScope::All }
    }

    /// Returns whether the client may read an object of `stack`, or of no stack.
    pub fn may_read(&self, stack: Option<&str>) -> bool {
        self.reads.includes(stack)
    }
}
