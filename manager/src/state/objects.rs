//! A persistent map of large objects.
//!
//! Changing one entry of an [`OrdMap`] copies its neighbours in the tree, and a diff compares them. Behind an [`Arc`],
//! each costs only a pointer.

use std::ops::{Deref, Index};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// Objects by their IDs. Dereferences to the underlying map, whose methods it shadows where they expose the [`Arc`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Objects<K: Ord, V>(OrdMap<K, Arc<V>>);

impl<K: Ord, V> Default for Objects<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord, V> Deref for Objects<K, V> {
    type Target = OrdMap<K, Arc<V>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K: Ord, V> Index<&K> for Objects<K, V> {
    type Output = V;

    fn index(&self, id: &K) -> &V {
        &self.0[id]
    }
}

impl<K: Ord + Clone, V: Clone + Eq> Objects<K, V> {
    /// Looks up an object.
    pub fn get(&self, id: &K) -> Option<&V> {
        self.0.get(id).map(Arc::as_ref)
    }

    /// Looks up an object for a change that no index depends on.
    pub fn get_mut(&mut self, id: &K) -> Option<&mut V> {
        self.0.get_mut(id).map(Arc::make_mut)
    }

    /// Returns the objects, ordered by ID.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.0.values().map(Arc::as_ref)
    }

    /// Returns what differs in `other`. The cost follows the difference if one map derives from the other.
    pub fn diff<'a, 'b>(&'a self, other: &'b Self) -> impl Iterator<Item = DiffItem<'a, 'b, K, V>> {
        self.0.diff(&other.0).map(|item| match item {
            DiffItem::Add(id, new) => DiffItem::Add(id, new.as_ref()),
            DiffItem::Remove(id, old) => DiffItem::Remove(id, old.as_ref()),
            DiffItem::Update { old: (old_id, old), new: (new_id, new) } => {
                DiffItem::Update { old: (old_id, old.as_ref()), new: (new_id, new.as_ref()) }
            }
        })
    }

    pub(crate) fn insert(&mut self, id: K, object: V) {
        self.0.insert(id, Arc::new(object));
    }

    pub(crate) fn remove(&mut self, id: &K) -> Option<Arc<V>> {
        self.0.remove(id)
    }
}
