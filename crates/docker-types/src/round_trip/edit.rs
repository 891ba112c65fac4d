//! The difference between two JSON documents. Each part applies only while the value that it replaces is unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A change to a JSON value. `null` stands for a missing field.
#[derive(Serialize, Deserialize)]
pub enum Edit {
    /// Replaces the first value with the second.
    Replace(Value, Value),
    /// Changes fields of an object.
    Fields(BTreeMap<String, Edit>),
    /// Rebuilds an array of this length. Each new item is the old item at an index, if any, after a change, if any. An
    /// item that only moves, such as an environment variable, is therefore not copied into the edit.
    Items(usize, Vec<(Option<usize>, Option<Edit>)>),
}

impl Edit {
    /// Returns the edit that turns `old` into `new`, or `None` if they are equal.
    pub fn between(old: &Value, new: &Value) -> Option<Self> {
        (old != new).then(|| match (old, new) {
            (Value::Object(old_fields), Value::Object(new_fields)) => {
                let keys = BTreeSet::from_iter(old_fields.keys().chain(new_fields.keys()));
                let edits =
                    keys.into_iter().filter_map(|key| Some((key.clone(), Self::between(&old[key], &new[key])?)));
                Self::Fields(edits.collect())
            }
            (Value::Array(old), Value::Array(new)) => Self::between_arrays(old, new),
            _ => Self::Replace(old.clone(), new.clone()),
        })
    }

    /// Pairs equal items first, and the others in their order.
    fn between_arrays(old: &[Value], new: &[Value]) -> Self {
        let mut unused: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, item) in old.iter().enumerate().rev() {
            unused.entry(item.to_string()).or_default().push(index);
        }
        let equal: Vec<Option<usize>> = new.iter().map(|item| unused.get_mut(&item.to_string())?.pop()).collect();

        let mut others: BTreeSet<usize> = unused.into_values().flatten().collect();
        let items = new.iter().zip(equal).map(|(item, equal)| {
            let source = equal.or_else(|| others.pop_first());
            (source, Self::between(source.map_or(&Value::Null, |index| &old[index]), item))
        });
        Self::Items(old.len(), items.collect())
    }

    /// Changes `value`. It grows by no more than the size of the edit, because items are moved and never copied.
    pub fn apply(self, value: &mut Value) {
        match (self, value) {
            (Self::Replace(old, new), value) if *value == old => *value = new,
            (Self::Fields(edits), Value::Object(fields)) => {
                for (key, edit) in edits {
                    edit.apply(fields.entry(key).or_insert(Value::Null));
                }
                fields.retain(|_, field| !field.is_null());
            }
            (Self::Items(length, edits), Value::Array(items)) if items.len() == length => {
                let mut old = take(items);
                for (source, edit) in edits {
                    let mut item = source.and_then(|index| old.get_mut(index).map(Value::take)).unwrap_or_default();
                    if let Some(edit) = edit {
                        edit.apply(&mut item);
                    }
                    items.push(item);
                }
            }
            _ => {}
        }
    }
}
