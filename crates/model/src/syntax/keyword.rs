//! Values that are written as one word: the variants of enums, and booleans.

/// The error returned for a string that matches no variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {text:?}: expected {expected}")]
pub struct ParseEnumError {
    pub(crate) text: String,
    pub(crate) expected: &'static str,
}

macro_rules! string_enum {
    ($name:ident, $expected:literal, $($variant:ident = $word:literal),+) => {
        impl $name {
            /// Returns the name used in flags and output.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::ParseEnumError;

            fn from_str(text: &str) -> Result<Self, $crate::ParseEnumError> {
                match text {
                    $($word => Ok(Self::$variant),)+
                    _ => Err($crate::ParseEnumError { text: text.chars().take(40).collect(), expected: $expected }),
                }
            }
        }
    };
}

pub(crate) use string_enum;

/// Parses a boolean as Go's `strconv.ParseBool` does.
pub fn parse_go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
