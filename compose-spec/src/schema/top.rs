//! Schema for the top level, networks, volumes, secrets and configs.

use super::rule::Rule::{OneOf, Typed};
use super::rule::*;
use super::service::SERVICE;
use super::shape::Shape;
use super::values::*;

/// The schema of a whole file.
pub static PROJECT: Rule = object(&[
    // The first two keys are removed before the model is converted.
    ("version", STRING),
    ("include", list(&INCLUDE)),
    ("name", TEXT),
    ("services", map(KeyPattern::Resource, &SERVICE)),
    ("networks", map(KeyPattern::ResourceOrAny, &NETWORK)),
    ("volumes", map(KeyPattern::Resource, &VOLUME)),
    ("secrets", map(KeyPattern::Resource, &SECRET)),
    ("configs", map(KeyPattern::Resource, &CONFIG)),
    ("models", map(KeyPattern::ResourceOrAny, &MODEL)),
]);

const INCLUDE: Rule = OneOf(&[
    STRING,
    closed_object(&[], &[("path", STRING_OR_SET), ("env_file", STRING_OR_SET), ("project_directory", STRING)]),
]);

const MODEL: Rule = object_with_required(
    &["model"],
    &[
        ("name", TEXT),
        ("model", TEXT),
        ("context_size", Typed(Shape::Integer, &scalar(INT))),
        ("runtime_flags", TEXT_LIST),
    ],
);

const EXTERNAL: Rule = Typed(Shape::Flag, &OneOf(&[BOOLEAN_OR_STRING, object(&[("name", STRING)])]));

const TEXT_MAP: Rule = Typed(Shape::Labels, &map(KeyPattern::Any, &STRING));

const POOL: Rule = object(&[("subnet", TEXT), ("gateway", TEXT), ("ip_range", TEXT), ("aux_addresses", TEXT_MAP)]);

const NETWORK: Rule = OneOf(&[
    scalar(NULL),
    object(&[
        ("name", TEXT),
        ("driver", TEXT),
        ("driver_opts", DRIVER_OPTIONS),
        ("ipam", object(&[("driver", TEXT), ("config", list(&POOL)), ("options", TEXT_MAP)])),
        ("external", EXTERNAL),
        ("internal", FLAG),
        ("attachable", FLAG),
        ("labels", LABELS),
        ("enable_ipv4", OPTIONAL_FLAG),
        ("enable_ipv6", OPTIONAL_FLAG),
    ]),
]);

const VOLUME: Rule = OneOf(&[
    scalar(NULL),
    object(&[
        ("name", TEXT),
        ("driver", TEXT),
        ("driver_opts", DRIVER_OPTIONS),
        ("external", EXTERNAL),
        ("labels", LABELS),
    ]),
]);

const SECRET: Rule = object(&[
    ("name", TEXT),
    ("file", TEXT),
    ("environment", TEXT),
    ("external", EXTERNAL),
    ("labels", LABELS),
    ("driver", TEXT),
    ("driver_opts", DRIVER_OPTIONS),
    ("template_driver", TEXT),
]);

const CONFIG: Rule = object(&[
    ("name", TEXT),
    ("file", TEXT),
    ("environment", TEXT),
    ("content", TEXT),
    ("external", EXTERNAL),
    ("labels", LABELS),
    ("template_driver", TEXT),
]);
