//! Types and constructors for writing the schema.

use super::shape::Shape;

/// A bit set of scalar types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Types(pub u8);

pub const STR: Types = Types(1);
pub const INT: Types = Types(2);
/// Any number, including integers.
pub const NUM: Types = Types(4);
pub const BOOL: Types = Types(8);
pub const NULL: Types = Types(16);

impl Types {
    pub const fn or(self, other: Types) -> Types {
        Types(self.0 | other.0)
    }

    pub const fn has(self, other: Types) -> bool {
        self.0 & other.0 != 0
    }
}

/// A constraint on a scalar in addition to its type.
#[derive(Debug, Clone, Copy)]
pub enum Constraint {
    None,
    /// The value must be one of these strings.
    Enum(&'static [&'static str]),
    /// The value must be in this inclusive range.
    Range(i64, i64),
    /// The value must contain a match for the container name pattern `[a-zA-Z0-9][a-zA-Z0-9_.-]+`.
    ContainerName,
    /// The value must contain the name of a pull policy.
    PullPolicy,
}

/// The keys allowed in a mapping with user-defined keys.
#[derive(Debug, Clone, Copy)]
pub enum KeyPattern {
    /// Any non-empty key.
    Any,
    /// Names of services, volumes and other resources: letters, digits, `.`, `_` and `-`.
    Resource,
    /// Any key, but the value is checked only if the key is a valid resource name.
    ResourceOrAny,
    /// Any key, but the value is checked only if the key contains a lower-case letter.
    Ulimit,
}

/// A mapping with fixed keys.
#[derive(Debug)]
pub struct Object {
    /// The keys, in the order in which Docker Compose prints and hashes them.
    pub fields: &'static [(&'static str, Rule)],
    pub required: &'static [&'static str],
    /// Whether `x-…` keys are allowed.
    pub extensions: bool,
}

/// The schema of a value.
#[derive(Debug)]
pub enum Rule {
    Any,
    Scalar(Types, Constraint),
    List {
        items: &'static Rule,
        unique: bool,
    },
    Map {
        values: &'static Rule,
        names: KeyPattern,
    },
    Object(Object),
    /// One of several alternatives. They have different types, so the value's type selects the rule. Outside a
    /// [`Rule::Typed`], the last one is the long syntax, to which the others are expanded.
    OneOf(&'static [Rule]),
    /// A value that is accepted by a rule, and is then converted as a whole to a shape.
    Typed(Shape, &'static Rule),
}

impl Rule {
    /// Returns the rule that describes the value after its short syntax has been expanded.
    pub fn long_syntax(&self) -> &Self {
        match self {
            Self::OneOf([.., last]) => last.long_syntax(),
            _ => self,
        }
    }
}

pub const fn scalar(types: Types) -> Rule {
    Rule::Scalar(types, Constraint::None)
}

/// Creates the rule for a mapping with fixed, optional keys. `x-…` keys are also allowed.
pub const fn object(fields: &'static [(&'static str, Rule)]) -> Rule {
    Rule::Object(Object { fields, required: &[], extensions: true })
}

pub const fn object_with_required(required: &'static [&'static str], fields: &'static [(&'static str, Rule)]) -> Rule {
    Rule::Object(Object { fields, required, extensions: true })
}

/// Creates the rule for a mapping with fixed keys that allows no `x-…` keys.
pub const fn closed_object(required: &'static [&'static str], fields: &'static [(&'static str, Rule)]) -> Rule {
    Rule::Object(Object { fields, required, extensions: false })
}

pub const fn map(names: KeyPattern, values: &'static Rule) -> Rule {
    Rule::Map { values, names }
}

/// Creates the rule for a string that must be one of `words`.
pub const fn word(words: &'static [&'static str]) -> Rule {
    Rule::Scalar(STR, Constraint::Enum(words))
}

pub const fn list(items: &'static Rule) -> Rule {
    Rule::List { items, unique: false }
}

/// Creates the rule for a list whose items must be unique.
pub const fn set(items: &'static Rule) -> Rule {
    Rule::List { items, unique: true }
}
