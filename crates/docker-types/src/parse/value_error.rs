//! The error type of the value parsers.

/// The reason why the value of a flag or field is invalid. The caller adds the name of the flag or field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(String);

impl From<String> for ValueError {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

impl From<&str> for ValueError {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

impl From<model::port::ParseError> for ValueError {
    fn from(error: model::port::ParseError) -> Self {
        Self(error.to_string())
    }
}

impl From<model::setting_label::LabelError> for ValueError {
    fn from(error: model::setting_label::LabelError) -> Self {
        Self(error.to_string())
    }
}

/// Returns a closure for `map_err` that prefixes a reason with the name of the request's field.
pub(crate) fn invalid<E: std::fmt::Display>(field: &str) -> impl Fn(E) -> ValueError {
    move |reason| ValueError(format!("invalid {field}: {reason}"))
}
