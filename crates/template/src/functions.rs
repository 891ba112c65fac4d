//! The built-in template functions of Go and Docker.

use super::value::{NilKind, Value};
use super::{CallError, Lookup, VALUES_MAX, compare, escape, printf};

/// Selects how Docker's template functions behave.
#[derive(Clone, Copy)]
pub enum FunctionMode<'a> {
    /// The functions behave normally.
    Standard,
    /// As in the spec of a Swarm task, there are only Go's functions and Swarm's `join`.
    Swarm,
    /// As in a templated secret, `join` is Swarm's, and custom functions are passed to this callback.
    Lookup(Lookup<'a>),
    /// The functions return their first argument unchanged, so that the row template of a table can also render its
    /// header.
    Headers,
}

impl FunctionMode<'_> {
    /// Returns the function that `name` means in this mode.
    pub(crate) fn resolve(self, name: &str) -> &str {
        if name == "join" && matches!(self, Self::Swarm | Self::Lookup(_)) { SWARM_JOIN } else { name }
    }
}

/// Swarm's `join SEPARATOR TEXT...`. Docker's CLI has `join LIST SEPARATOR`.
const SWARM_JOIN: &str = "Swarm's join";

/// Each built-in function with its minimum and maximum number of arguments.
const BUILTINS: &[(&str, usize, usize)] = &[
    ("and", 1, VARIADIC),
    ("or", 1, VARIADIC),
    ("not", 1, 1),
    ("call", 1, VARIADIC),
    ("eq", 1, VARIADIC),
    ("ne", 2, 2),
    ("lt", 2, 2),
    ("le", 2, 2),
    ("gt", 2, 2),
    ("ge", 2, 2),
    ("html", 0, VARIADIC),
    ("js", 0, VARIADIC),
    ("urlquery", 0, VARIADIC),
    ("index", 1, VARIADIC),
    ("slice", 1, VARIADIC),
    ("len", 1, 1),
    ("print", 0, VARIADIC),
    ("printf", 1, VARIADIC),
    ("println", 0, VARIADIC),
    ("json", 1, 1),
    ("split", 2, 2),
    ("join", 2, 2),
    (SWARM_JOIN, 1, VARIADIC),
    ("title", 1, 1),
    ("lower", 1, 1),
    ("upper", 1, 1),
    ("pad", 3, 3),
    ("truncate", 2, 2),
];

const VARIADIC: usize = usize::MAX;

/// Maximum number of substrings that `split` may return.
const SPLIT_PARTS_MAX: usize = 100_000;

/// Maximum number of spaces that `pad` adds on each side.
const PAD_MAX: i64 = 10_000;

/// Returns whether `name` is a built-in function.
pub fn exists(name: &str) -> bool {
    BUILTINS.iter().any(|(builtin, ..)| *builtin == name)
}

/// Checks the number of arguments passed to the function `name`.
pub fn check_arg_count(name: &str, count: usize) -> Result<(), CallError> {
    // Custom functions are not in the table and take one string.
    let known = BUILTINS.iter().find(|(builtin, ..)| *builtin == name);
    let (_, min, max) = known.unwrap_or(&("", 1, 1));
    let wanted = if *max == VARIADIC { format!("at least {min}") } else { min.to_string() };
    if count < *min || count > *max {
        return Err(format!("wrong number of args for {name}: want {wanted} got {count}").into());
    }
    Ok(())
}

/// Calls a function. The evaluator handles `and` and `or`, because they short-circuit.
pub fn call(name: &str, args: &[Value], functions: FunctionMode<'_>) -> Result<Value, CallError> {
    match name {
        "eq" | "ne" | "lt" | "le" | "gt" | "ge" => compare::call(name, args),
        "not" => Ok(Value::Bool(!args.first().is_some_and(Value::is_true))),
        "len" => length(&args[0]),
        "index" => args[1..].iter().try_fold(args[0].clone(), |value, key| index(&value, key)),
        "slice" => slice(&args[0], &args[1..]),
        "print" => Ok(Value::Text(printf::print(args))),
        "println" => Ok(Value::Text(printf::println(args))),
        "printf" => Ok(Value::Text(printf::printf(&args[0].print(), &args[1..]))),
        "html" => Ok(Value::Text(escape::html(&stringify_args(args)))),
        "js" => Ok(Value::Text(escape::js(&stringify_args(args)))),
        "urlquery" => Ok(Value::Text(escape::urlquery(&stringify_args(args)))),
        "call" => Err(format!("non-function {} of type {}", args[0].print(), args[0].type_name()).into()),
        SWARM_JOIN => call_docker("join", &[Value::List(args[1..].to_vec()), args[0].clone()]),
        _ => match (functions, args) {
            (FunctionMode::Swarm, _) => Err(format!("function {name:?} not defined").into()),
            (FunctionMode::Headers, _) => Ok(args[0].clone()),
            (FunctionMode::Lookup(find), [Value::Text(text)]) if !exists(name) => Ok(Value::Text(find(name, text)?)),
            _ => call_docker(name, args),
        },
    }
}

/// The type that a function requires for an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameter {
    Any,
    Text,
    Integer,
    /// A list of strings.
    TextList,
}

impl Parameter {
    /// Returns the required type of argument `index` of the function `name`.
    pub fn for_argument(name: &str, index: usize) -> Self {
        match (name, index) {
            ("join", 0) => Self::TextList,
            ("truncate", 1) | ("pad", 1 | 2) => Self::Integer,
            (SWARM_JOIN | "split" | "join" | "title" | "lower" | "upper" | "pad" | "truncate", _) | ("printf", 0) => {
                Self::Text
            }
            _ if !exists(name) => Self::Text,
            _ => Self::Any,
        }
    }

    /// Checks that `value` has this type. Go uses different error messages for constants, so `constant` is the source
    /// text if the argument is one.
    pub fn check(self, value: &Value, constant: Option<&str>) -> Result<(), CallError> {
        let fits = match self {
            Self::Any => true,
            Self::Text => matches!(value, Value::Text(_)),
            Self::Integer => matches!(value, Value::Integer(_)),
            Self::TextList => value.type_name() == "[]string",
        };

        let (short, long) = match self {
            Self::Any | Self::Text => ("string", "string"),
            Self::Integer => ("int", "integer"),
            Self::TextList => ("[]string", "[]string"),
        };

        match (fits, value, constant) {
            (true, ..) => Ok(()),
            (false, _, Some("nil")) => Err(format!("cannot assign nil to {short}").into()),
            (false, _, Some(constant)) => Err(format!("expected {long}; found {constant}").into()),
            (false, Value::None, None) => Err(format!("invalid value; expected {short}").into()),
            (false, value, None) => {
                Err(format!("wrong type for value; expected {short}; got {}", value.type_name()).into())
            }
        }
    }
}

/// Calls one of Docker's functions. The arguments have already been checked.
fn call_docker(name: &str, args: &[Value]) -> Result<Value, CallError> {
    Ok(match (name, args) {
        ("json", [value]) => Value::Text(value.to_json().to_string()),
        ("split", [Value::Text(whole), Value::Text(separator)]) => {
            let parts: Vec<&str> = match separator.as_str() {
                "" => whole.split("").filter(|part| !part.is_empty()).take(SPLIT_PARTS_MAX + 1).collect(),
                separator => whole.split(separator).take(SPLIT_PARTS_MAX + 1).collect(),
            };
            if parts.len() > SPLIT_PARTS_MAX {
                return Err(format!("the result has more than {SPLIT_PARTS_MAX} substrings").into());
            }
            Value::List(parts.into_iter().map(|part| Value::Text(part.to_owned())).collect())
        }
        ("join", [list, Value::Text(separator)]) => {
            let items: Vec<String> =
                if let Value::List(items) = list { items.iter().map(Value::print).collect() } else { Vec::new() };
            if separator.len().saturating_mul(items.len()) > VALUES_MAX {
                return Err("the result is too long".into());
            }
            Value::Text(items.join(separator))
        }
        ("title", [Value::Text(text)]) => Value::Text(title(text)),
        ("lower", [Value::Text(text)]) => Value::Text(text.to_lowercase()),
        ("upper", [Value::Text(text)]) => Value::Text(text.to_uppercase()),
        ("pad", [Value::Text(inner), Value::Integer(before), Value::Integer(after)]) => {
            let blanks = |count: i64| " ".repeat(usize::try_from(count.clamp(0, PAD_MAX)).unwrap_or(0));
            Value::Text(match inner.is_empty() {
                true => String::new(),
                false => format!("{}{inner}{}", blanks(*before), blanks(*after)),
            })
        }
        ("truncate", [Value::Text(whole), Value::Integer(max)]) => {
            let Ok(count) = usize::try_from(*max) else {
                return Err(format!("runtime error: slice bounds out of range [:{max}]").into());
            };
            Value::Text(String::from_utf8_lossy(&whole.as_bytes()[..count.min(whole.len())]).into_owned())
        }
        _ => return Err("wrong argument types".into()),
    })
}

/// Converts the arguments of an escaping function to one string. A single string is used unchanged, and anything else
/// is formatted like `print`.
fn stringify_args(args: &[Value]) -> String {
    match args {
        [Value::Text(text)] => text.clone(),
        args => printf::print(args),
    }
}

/// Capitalizes the first letter of each word, like Go's `strings.Title`.
fn title(text: &str) -> String {
    let mut out = String::new();
    let mut inside = false;
    for c in text.chars() {
        if inside {
            out.push(c)
        } else {
            out.extend(c.to_uppercase())
        }
        inside = c.is_alphanumeric() || c == '_';
    }
    out
}

fn length(value: &Value) -> Result<Value, CallError> {
    let length = match value {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::List(items) => items.len(),
        Value::Map(map) => map.len(),
        Value::Null(NilKind::List | NilKind::Map) => 0,
        Value::None | Value::Null(_) => return Err("len of nil pointer".into()),
        other => return Err(format!("len of type {}", other.type_name()).into()),
    };
    Ok(Value::Integer(i64::try_from(length).unwrap_or(i64::MAX)))
}

fn index(value: &Value, key: &Value) -> Result<Value, CallError> {
    match value {
        Value::List(items) => {
            let at = position(key, items.len())?;
            items.get(at).cloned().ok_or_else(|| "reflect: slice index out of range".into())
        }
        Value::Text(text) => {
            let at = position(key, text.len())?;
            let byte = text.as_bytes().get(at).ok_or("reflect: string index out of range")?;
            Ok(Value::Integer(i64::from(*byte)))
        }
        Value::Null(NilKind::List) => {
            position(key, 0)?;
            Err("reflect: slice index out of range".into())
        }
        Value::Map(map) => match key {
            // A missing key yields Go's zero value: an empty string if the map's values are strings (the usual case),
            // and no value otherwise.
            Value::Text(key) => {
                let texts = map.values().all(|value| matches!(value, Value::Text(_)));
                let zero = if texts { Value::Text(String::new()) } else { Value::None };
                Ok(map.get(key).cloned().unwrap_or(zero))
            }
            Value::None | Value::Null(_) => Err("value is nil; should be of type string".into()),
            other => Err(format!("value has type {}; should be string", other.type_name()).into()),
        },
        Value::Null(NilKind::Map) => Ok(Value::Text(String::new())),
        Value::None | Value::Null(NilKind::Pointer) => Err("index of untyped nil".into()),
        other => Err(format!("can't index item of type {}", other.type_name()).into()),
    }
}

/// Converts `key` to an index from 0 to `length`, inclusive.
fn position(key: &Value, length: usize) -> Result<usize, CallError> {
    let Value::Integer(n) = key else {
        return Err(match key {
            Value::None | Value::Null(_) => "cannot index slice/array with nil".into(),
            other => format!("cannot index slice/array with type {}", other.type_name()).into(),
        });
    };
    let fits = usize::try_from(*n).ok().filter(|n| *n <= length);
    fits.ok_or_else(|| format!("index out of range: {n}").into())
}

fn slice(value: &Value, bounds: &[Value]) -> Result<Value, CallError> {
    let length = match value {
        Value::Text(text) => text.len(),
        Value::List(items) => items.len(),
        Value::None | Value::Null(_) => return Err("slice of untyped nil".into()),
        other => return Err(format!("can't slice item of type {}", other.type_name()).into()),
    };

    let max = if matches!(value, Value::Text(_)) { 2 } else { 3 };
    if bounds.len() > max {
        return Err(match max {
            2 => "cannot 3-index slice a string".into(),
            _ => format!("too many slice indexes: {}", bounds.len()).into(),
        });
    }

    let start = bounds.first().map_or(Ok(0), |bound| position(bound, length))?;
    let end = bounds.get(1).map_or(Ok(length), |bound| position(bound, length))?;
    if start > end {
        return Err(format!("invalid slice index: {start} > {end}").into());
    }

    Ok(match value {
        Value::Text(text) => Value::Text(String::from_utf8_lossy(&text.as_bytes()[start..end]).into_owned()),
        Value::List(items) => Value::List(items[start..end].to_vec()),
        _ => Value::None,
    })
}
