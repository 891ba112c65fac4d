//! The canonical representations of attribute values.

/// The canonical representation of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Text,
    Flag,
    /// A boolean that is printed even if it is `false`.
    OptionalFlag,
    /// A boolean that defaults to `true` and is printed only if it is `false`.
    OptOut,
    Integer,
    /// An integer that is printed even if it is 0.
    OptionalInteger,
    Float,
    /// A number of CPUs.
    Cpus,
    Bytes,
    Duration,
    /// A duration that is printed even if it is 0.
    OptionalDuration,
    /// Permission bits, as an octal string.
    Mode,
    /// A list of strings. A single string becomes a one-item list.
    TextList,
    /// A mapping of strings that preserves null values.
    Environment,
    /// A mapping of strings in which null becomes the empty string.
    Labels,
    MultiOptions,
    Command,
    HealthTest,
    Hosts,
    Ssh,
    Ulimit,
    DeviceCount,
}
