//! The variables available while loading a project. Every lookup on behalf of a file is recorded, so that the caller
//! can show the user which variables a remote file reads.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Environment variables by name. Each clone has its own copy of the values, but all clones share the set of names that
/// were looked up.
#[derive(Clone, Default)]
pub struct Env {
    values: BTreeMap<String, String>,
    used: Rc<RefCell<BTreeSet<String>>>,
}

impl Env {
    pub fn new(values: BTreeMap<String, String>) -> Self {
        Self { values, used: Rc::default() }
    }

    /// Looks up a variable that a file references, and records the name.
    pub fn get(&self, name: &str) -> Option<&String> {
        self.used.borrow_mut().insert(name.to_owned());
        self.values.get(name)
    }

    /// Looks up one of the loader's own settings, such as `COMPOSE_PROFILES`, without recording it.
    pub fn setting(&self, name: &'static str) -> Option<&String> {
        self.values.get(name)
    }

    pub fn set(&mut self, name: String, value: String) {
        self.values.insert(name, value);
    }

    /// Adds `variables` without overwriting any that are already set.
    pub fn add_defaults(&mut self, variables: impl IntoIterator<Item = (String, String)>) {
        for (name, value) in variables {
            self.values.entry(name).or_insert(value);
        }
    }

    /// Returns the names passed to [`get`](Self::get) so far, whether or not they are set.
    pub fn used(&self) -> BTreeSet<String> {
        self.used.borrow().clone()
    }

    pub fn to_map(&self) -> BTreeMap<String, String> {
        self.values.clone()
    }
}
