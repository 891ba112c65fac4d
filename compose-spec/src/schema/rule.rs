//! Types and constructors for writing the schema.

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
    /// One of several alternatives. They have different types, so the value's type selects the rule.
    OneOf(&'static [Rule]),
    /// A reference to a rule that is defined separately.
    Ref(&'static Rule),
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

pub const fn list(items: &'static Rule) -> Rule {
    Rule::List { items, unique: false }
}

/// Creates the rule for a list whose items must be unique.
pub const fn set(items: &'static Rule) -> Rule {
    Rule::List { items, unique: true }
}

pub static STRING: Rule = scalar(STR);
pub static STRINGS: Rule = list(&STRING);
pub static STRING_SET: Rule = set(&STRING);
pub static STRING_OR_LIST: Rule = Rule::OneOf(&[scalar(STR), set(&STRING)]);
pub static FLAG: Rule = scalar(BOOL.or(STR));
pub static INTEGER: Rule = scalar(INT.or(STR));
pub static NUMBER: Rule = scalar(NUM.or(STR));
pub static LIST_OR_DICT: Rule = Rule::OneOf(&[Rule::Map { values: &SCALAR, names: KeyPattern::Any }, set(&STRING)]);
static SCALAR: Rule = scalar(STR.or(NUM).or(BOOL).or(NULL));
pub static OPTIONS: Rule = Rule::Map { values: &NUMBER, names: KeyPattern::Any };
pub static COMMAND: Rule = Rule::OneOf(&[scalar(NULL.or(STR)), list(&STRING)]);
pub static EXTRA_HOSTS: Rule =
    Rule::OneOf(&[Rule::Map { values: &HOST_ADDRESSES, names: KeyPattern::Any }, set(&STRING)]);
static HOST_ADDRESSES: Rule = Rule::OneOf(&[scalar(STR), list(&STRING)]);
pub static ULIMITS: Rule = Rule::Map { values: &ULIMIT, names: KeyPattern::Ulimit };
static ULIMIT: Rule = Rule::OneOf(&[
    scalar(INT.or(STR)),
    object_with_required(&["soft", "hard"], &[("hard", scalar(INT.or(STR))), ("soft", scalar(INT.or(STR)))]),
]);
pub static FILE_MOUNTS: Rule = list(&FILE_MOUNT);
static FILE_MOUNT: Rule = Rule::OneOf(&[
    scalar(STR),
    object(&[
        ("source", scalar(STR)),
        ("target", scalar(STR)),
        ("uid", scalar(STR)),
        ("gid", scalar(STR)),
        ("mode", scalar(NUM.or(STR))),
    ]),
]);
