//! Schema for the top level, networks, volumes, secrets and configs.

use super::rule::*;
use super::service::SERVICE;

pub static ROOT: Rule = object(&[
    ("version", scalar(STR)),
    ("name", scalar(STR)),
    ("include", list(&INCLUDE)),
    ("services", Rule::Map { values: &SERVICE, names: KeyPattern::Resource }),
    ("models", Rule::Map { values: &MODEL, names: KeyPattern::ResourceOrAny }),
    ("networks", Rule::Map { values: &NETWORK, names: KeyPattern::ResourceOrAny }),
    ("volumes", Rule::Map { values: &VOLUME, names: KeyPattern::Resource }),
    ("secrets", Rule::Map { values: &SECRET, names: KeyPattern::Resource }),
    ("configs", Rule::Map { values: &CONFIG, names: KeyPattern::Resource }),
]);

static INCLUDE: Rule = Rule::OneOf(&[
    scalar(STR),
    Rule::Object(Object {
        fields: &[
            ("path", Rule::Ref(&STRING_OR_LIST)),
            ("env_file", Rule::Ref(&STRING_OR_LIST)),
            ("project_directory", scalar(STR)),
        ],
        required: &[],
        extensions: false,
    }),
]);

static MODEL: Rule = object_with_required(
    &["model"],
    &[
        ("name", scalar(STR)),
        ("model", scalar(STR)),
        ("context_size", scalar(INT)),
        ("runtime_flags", Rule::Ref(&STRINGS)),
    ],
);

static EXTERNAL: Rule = Rule::OneOf(&[scalar(BOOL.or(STR)), object(&[("name", scalar(STR))])]);

static STRING_MAP: Rule = Rule::Map { values: &STRING, names: KeyPattern::Any };

static POOL: Rule = object(&[
    ("subnet", scalar(STR)),
    ("ip_range", scalar(STR)),
    ("gateway", scalar(STR)),
    ("aux_addresses", Rule::Ref(&STRING_MAP)),
]);

static NETWORK: Rule = Rule::OneOf(&[
    scalar(NULL),
    object(&[
        ("name", scalar(STR)),
        ("driver", scalar(STR)),
        ("driver_opts", Rule::Ref(&OPTIONS)),
        ("ipam", object(&[("driver", scalar(STR)), ("config", list(&POOL)), ("options", Rule::Ref(&STRING_MAP))])),
        ("external", Rule::Ref(&EXTERNAL)),
        ("internal", scalar(BOOL.or(STR))),
        ("enable_ipv4", scalar(BOOL.or(STR))),
        ("enable_ipv6", scalar(BOOL.or(STR))),
        ("attachable", scalar(BOOL.or(STR))),
        ("labels", Rule::Ref(&LIST_OR_DICT)),
    ]),
]);

static VOLUME: Rule = Rule::OneOf(&[
    scalar(NULL),
    object(&[
        ("name", scalar(STR)),
        ("driver", scalar(STR)),
        ("driver_opts", Rule::Ref(&OPTIONS)),
        ("external", Rule::Ref(&EXTERNAL)),
        ("labels", Rule::Ref(&LIST_OR_DICT)),
    ]),
]);

static SECRET: Rule = object(&[
    ("name", scalar(STR)),
    ("environment", scalar(STR)),
    ("file", scalar(STR)),
    ("external", Rule::Ref(&EXTERNAL)),
    ("labels", Rule::Ref(&LIST_OR_DICT)),
    ("driver", scalar(STR)),
    ("driver_opts", Rule::Ref(&OPTIONS)),
    ("template_driver", scalar(STR)),
]);

static CONFIG: Rule = object(&[
    ("name", scalar(STR)),
    ("content", scalar(STR)),
    ("environment", scalar(STR)),
    ("file", scalar(STR)),
    ("external", Rule::Ref(&EXTERNAL)),
    ("labels", Rule::Ref(&LIST_OR_DICT)),
    ("template_driver", scalar(STR)),
]);
