//! Rules that many keys share.

use super::rule::Rule::{OneOf, Typed};
use super::rule::{BOOL, INT, KeyPattern, NULL, NUM, Rule, STR, list, map, object, object_with_required, scalar, set};
use super::shape::Shape;

// What a file may contain.
pub const STRING: Rule = scalar(STR);
pub const BOOLEAN: Rule = scalar(BOOL);
pub const BOOLEAN_OR_STRING: Rule = scalar(BOOL.or(STR));
pub const INTEGER_OR_STRING: Rule = scalar(INT.or(STR));
pub const NUMBER_OR_STRING: Rule = scalar(NUM.or(STR));
pub const STRING_OR_LIST: Rule = OneOf(&[STRING, list(&STRING)]);
pub const STRING_OR_SET: Rule = OneOf(&[STRING, set(&STRING)]);
pub const LIST_OR_DICT: Rule = OneOf(&[map(KeyPattern::Any, &scalar(STR.or(NUM).or(BOOL).or(NULL))), set(&STRING)]);

// The same, with the shape that it is converted to.
pub const TEXT: Rule = Typed(Shape::Text, &STRING);
pub const TEXT_LIST: Rule = Typed(Shape::TextList, &list(&STRING));
pub const TEXT_SET: Rule = Typed(Shape::TextList, &set(&STRING));
pub const TEXT_OR_SET: Rule = Typed(Shape::TextList, &STRING_OR_SET);
pub const FLAG: Rule = Typed(Shape::Flag, &BOOLEAN_OR_STRING);
pub const OPTIONAL_FLAG: Rule = Typed(Shape::OptionalFlag, &BOOLEAN_OR_STRING);
pub const OPT_OUT: Rule = Typed(Shape::OptOut, &BOOLEAN_OR_STRING);
pub const INTEGER: Rule = Typed(Shape::Integer, &INTEGER_OR_STRING);
pub const OPTIONAL_INTEGER: Rule = Typed(Shape::OptionalInteger, &INTEGER_OR_STRING);
/// An integer that may be written with a fraction, which is dropped.
pub const TRUNCATED: Rule = Typed(Shape::Integer, &NUMBER_OR_STRING);
pub const CPUS: Rule = Typed(Shape::Cpus, &NUMBER_OR_STRING);
pub const BYTES: Rule = Typed(Shape::Bytes, &NUMBER_OR_STRING);
pub const WHOLE_BYTES: Rule = Typed(Shape::Bytes, &INTEGER_OR_STRING);
pub const DURATION: Rule = Typed(Shape::Duration, &STRING);
pub const OPTIONAL_DURATION: Rule = Typed(Shape::OptionalDuration, &STRING);
pub const LABELS: Rule = Typed(Shape::Labels, &LIST_OR_DICT);
pub const ENVIRONMENT: Rule = Typed(Shape::Environment, &LIST_OR_DICT);
pub const DRIVER_OPTIONS: Rule = Typed(Shape::Labels, &map(KeyPattern::Any, &NUMBER_OR_STRING));
pub const COMMAND: Rule = Typed(Shape::Command, &OneOf(&[scalar(NULL.or(STR)), list(&STRING)]));
pub const EXTRA_HOSTS: Rule = Typed(Shape::Hosts, &OneOf(&[map(KeyPattern::Any, &STRING_OR_LIST), set(&STRING)]));

pub const ULIMITS: Rule = map(KeyPattern::Ulimit, &Typed(Shape::Ulimit, &ULIMIT));

const ULIMIT: Rule = OneOf(&[
    INTEGER_OR_STRING,
    object_with_required(&["soft", "hard"], &[("soft", INTEGER_OR_STRING), ("hard", INTEGER_OR_STRING)]),
]);

pub const FILE_MOUNTS: Rule = list(&OneOf(&[
    STRING,
    object(&[
        ("source", TEXT),
        ("target", TEXT),
        ("uid", TEXT),
        ("gid", TEXT),
        ("mode", Typed(Shape::Mode, &NUMBER_OR_STRING)),
    ]),
]));
