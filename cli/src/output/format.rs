//! Implements `--format` for list commands: a table, JSON lines, or a Go template per row.

use std::borrow::{Borrow, Cow};
use std::collections::BTreeMap;

pub use docker_types::convert::human::natural_key;
use serde_json::Value as Json;
use template::{FunctionMode, MissingField, Template, Value};

use super::human;
use super::safe::{SafeText, has_control, is_plain};
use super::table::{Table, align, printable};
use crate::error::{Error, Result};
use crate::opts::ValueError;

/// The output format of a list command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Format {
    /// A table with the default columns.
    #[default]
    Table,
    /// One JSON object per line.
    Json,
    /// A table whose columns are defined by this template.
    Columns(String),
    /// A template that is executed for each row.
    Template(String),
}

/// Parses the value of `--format`. As in Docker, a template is not validated until it is used.
pub fn parse(value: &str) -> Result<Format, ValueError> {
    let value = value.trim_matches(' ');
    match value {
        "" | "table" => Ok(Format::Table),
        "json" => Ok(Format::Json),
        _ => Ok(match value.strip_prefix("table").filter(|rest| rest.starts_with([' ', '{'])) {
            Some(columns) => Format::Columns(unescape(columns.trim_matches(' '))),
            None => Format::Template(unescape(value)),
        }),
    }
}

/// Parses a default list format from Docker's `config.json`.
pub fn from_config(value: Option<String>) -> Result<Format> {
    let value = value.unwrap_or_default();
    parse(&value).map_err(|error| Error::Flag {
        flag: "format in Docker's config.json",
        value,
        reason: error.to_string(),
    })
}

impl Format {
    /// Applies `--quiet`, which replaces the default table with `template`. Any other format takes precedence.
    pub fn with_quiet(&self, quiet: bool, template: &str) -> Self {
        if quiet && *self == Self::Table { Self::Template(template.into()) } else { self.clone() }
    }

    /// Returns whether the format is a template that contains `field`.
    pub fn mentions(&self, field: &str) -> bool {
        matches!(self, Self::Columns(text) | Self::Template(text) if text.contains(field))
    }
}

/// Expands the escapes `\t` and `\n`, which shells pass through literally.
fn unescape(text: &str) -> String {
    text.replace(r"\t", "\t").replace(r"\n", "\n")
}

/// The layout of Docker's table for one object type.
#[derive(Debug, Clone, Copy, Default)]
pub struct Listing<'a> {
    /// The Go type name of a row, used in template errors.
    pub kind: &'static str,
    /// The default columns, as a template.
    pub columns: &'a str,
    /// Pairs of field name and column header.
    pub headers: &'static [(&'static str, &'static str)],
}

impl Listing<'_> {
    /// Prints the rows to standard output.
    pub fn print(&self, format: &Format, rows: &[Value]) -> Result<()> {
        write_safe(&self.render(format, rows)?)
    }

    /// Renders the rows in the given format.
    pub fn render(&self, format: &Format, rows: &[Value]) -> Result<SafeText> {
        let columns = match format {
            Format::Json => return Ok(SafeText::new(&lines(rows.iter().map(|row| row.to_json().to_string())))),
            Format::Template(text) if text == "raw" => {
                return Ok(SafeText::trusted(lines(self.fill(&raw_template(self.kind)?, rows)?)));
            }
            Format::Template(text) => return Ok(SafeText::trusted(lines(self.fill(text, rows)?))),
            Format::Table => self.columns,
            Format::Columns(text) => text,
        };

        let headers =
            self.headers.iter().map(|(field, header)| ((*field).to_owned(), Value::Text((*header).to_owned())));
        let header = Value::header(headers.collect());
        let template = Template::parse(columns).map_err(Error::template)?;
        let header = template
            .execute(&header, MissingField::Field(self.kind), FunctionMode::Headers)
            .map_err(Error::template)?;
        let visible = Vec::from_iter(rows.iter().map(printable_row));
        Ok(SafeText::trusted(align(&lines(std::iter::once(header).chain(self.fill(columns, &visible)?)))))
    }

    fn fill(&self, template: &str, rows: &[impl Borrow<Value>]) -> Result<Vec<String>> {
        let template = Template::parse(template).map_err(Error::template)?;
        rows.iter().map(|row| execute(&template, row.borrow(), MissingField::Field(self.kind))).collect()
    }
}

/// Returns the template of `--format raw`, which prints one `key: value` line per field.
fn raw_template(kind: &str) -> Result<String> {
    let fields: &[(&str, &str)] = match kind {
        "*formatter.ContainerContext" => &[
            ("container_id", "ID"),
            ("image", "Image"),
            ("command", "Command"),
            ("created_at", "CreatedAt"),
            ("state", "State"),
            ("status", "Status"),
            ("names", "Names"),
            ("labels", "Labels"),
            ("ports", "Ports"),
        ],
        "*formatter.imageContext" => &[
            ("repository", "Repository"),
            ("tag", "Tag"),
            ("image_id", "ID"),
            ("created_at", "CreatedAt"),
            ("virtual_size", "Size"),
        ],
        "*formatter.networkContext" => {
            &[("network_id", "ID"), ("name", "Name"), ("driver", "Driver"), ("scope", "Scope")]
        }
        "*formatter.volumeContext" => &[("name", "Name"), ("driver", "Driver")],
        "*formatter.nodeContext" => &[
            ("node_id", "ID"),
            ("hostname", "Hostname"),
            ("status", "Status"),
            ("availability", "Availability"),
            ("manager_status", "ManagerStatus"),
        ],
        "*formatter.serviceContext" => &[
            ("id", "ID"),
            ("name", "Name"),
            ("mode", "Mode"),
            ("replicas", "Replicas"),
            ("image", "Image"),
            ("ports", "Ports"),
        ],
        "*formatter.taskContext" => &[
            ("id", "ID"),
            ("name", "Name"),
            ("image", "Image"),
            ("node", "Node"),
            ("desired_state", "DesiredState"),
            ("current_state", "CurrentState"),
            ("error", "Error"),
            ("ports", "Ports"),
        ],
        "*formatter.diskUsageImagesContext" => &[
            ("type", "Type"),
            ("total", "TotalCount"),
            ("active", "Active"),
            ("size", "Size"),
            ("reclaimable", "Reclaimable"),
        ],
        _ => {
            let reason = "this list has no raw format: use json or a template".into();
            return Err(Error::Flag { flag: "--format", value: "raw".into(), reason });
        }
    };
    Ok(lines(fields.iter().map(|(key, field)| format!("{key}:{{{{pad .{field} 1 0}}}}"))))
}

/// Executes the user's template. Control characters in the template are preserved, and control characters in the data
/// are escaped.
fn execute(template: &Template, data: &Value, missing: MissingField) -> Result<String> {
    let escape = |text: &str| SafeText::new(text).to_string();
    let run = |data: &Value| template.execute(data, missing, FunctionMode::Standard).map_err(Error::template);
    let text = run(data)?;
    if is_plain(&text) {
        return Ok(text);
    }
    // `styled` uses escaped data, so any control character in it comes from the template. If `styled` has none, escape
    // `text` instead: there, functions such as `json` saw the real values.
    let styled = run(&map_text(data, escape))?;
    Ok(if is_plain(&styled) { escape(&text) } else { styled })
}

/// Replaces the control characters in a table row. A row of plain text is borrowed, not copied.
fn printable_row(row: &Value) -> Cow<'_, Value> {
    let is_printable = |(_, value): &(String, Value)| matches!(value, Value::Text(text) if !has_control(text));
    if let Value::Struct(record) = row
        && record.fields.iter().all(is_printable)
        && !record.labels.iter().flat_map(BTreeMap::values).any(|label| has_control(label))
    {
        return Cow::Borrowed(row);
    }
    Cow::Owned(map_text(row, printable))
}

/// Applies `change` to every string in the value.
fn map_text(value: &Value, change: fn(&str) -> String) -> Value {
    match value {
        Value::Text(text) => Value::Text(change(text)),
        Value::Bytes(bytes) => Value::Bytes(change(&String::from_utf8_lossy(bytes)).into_bytes()),
        Value::List(items) => Value::List(items.iter().map(|item| map_text(item, change)).collect()),
        Value::Map(map) => Value::Map(map.iter().map(|(key, value)| (change(key), map_text(value, change))).collect()),
        Value::Struct(record) => {
            let mut record = record.clone();
            for (_, value) in &mut record.fields {
                *value = map_text(value, change);
            }
            for label in record.labels.iter_mut().flat_map(BTreeMap::values_mut) {
                *label = change(label);
            }
            Value::Struct(record)
        }
        other => other.clone(),
    }
}

/// Prints a Compose-style list. If `ids` is given, prints only the IDs. Otherwise prints a table, a single JSON array,
/// or a template per row, depending on `format`. Template tables use the field names as headers.
pub fn print(format: &Format, ids: Option<Vec<String>>, rows: Vec<Json>, table: impl FnOnce() -> Table) -> Result<()> {
    let text = match (ids, format) {
        (Some(ids), _) => lines(ids),
        (None, Format::Table) => table().render(),
        (None, Format::Json) => format!("{}\n", Json::Array(rows)),
        (None, format) => {
            let rows: Vec<Value> = rows.iter().map(Value::from).collect();
            return Listing { kind: "*formatter.SubContext", ..Listing::default() }.print(format, &rows);
        }
    };
    write(&text)
}

/// Prints a JSON value indented by four spaces, as Docker does.
pub fn print_json(value: &(impl serde::Serialize + ?Sized)) -> Result<()> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    serde::Serialize::serialize(value, &mut serializer)
        .map_err(|error| Error::Terminal { action: "print JSON", source: error.into() })?;
    bytes.push(b'\n');
    write(&String::from_utf8_lossy(&bytes))
}

/// Validates an `inspect` template, so that a command can fail before it sends any request.
pub fn validate_template(format: Option<&str>) -> Result<()> {
    Template::parse(format.unwrap_or_default()).map(drop).map_err(Error::inspect_template)
}

/// Prints objects as `inspect` does: as a JSON array, or with a template per object. An invalid template gives the same
/// exit code as in Docker.
pub fn print_inspected(format: Option<&str>, found: &[Json]) -> Result<()> {
    match format.map(|format| format.trim_matches(' ')) {
        None | Some("") => print_json(found),
        Some("json") => {
            let sorted: Json = found.iter().map(|object| Value::from(object).to_json()).collect();
            write(&format!("{sorted}\n"))
        }
        Some(text) => {
            let template = Template::parse(text).map_err(Error::inspect_template)?;
            let fill = |object| execute(&template, &Value::from(object), MissingField::Key);
            let texts = found.iter().map(fill).collect::<Result<Vec<_>>>()?;
            write_safe(&SafeText::trusted(texts.join("\n") + "\n"))
        }
    }
}

/// Prints a single object, such as the version. Uses `format` if given, and otherwise the human-readable text from
/// `default_text`.
pub fn print_one(
    format: Option<&str>,
    kind: &'static str,
    value: &Json,
    default_text: impl FnOnce() -> String,
) -> Result<()> {
    match format.map(|format| format.trim_matches(' ')) {
        None | Some("") => write(&default_text()),
        Some("json") => write(&format!("{}\n", Value::from(value).to_json())),
        Some(text) => {
            let template = Template::parse(text).map_err(Error::inspect_template)?;
            write_safe(&SafeText::trusted(execute(&template, &Value::from(value), MissingField::Field(kind))? + "\n"))
        }
    }
}

/// Writes text to standard output with control characters escaped. A broken pipe (`orca ps | head -1`) is not an error.
pub fn write(text: &str) -> Result<()> {
    write_safe(&SafeText::new(text))
}

/// Writes text that is already escaped, as [`write`] does.
pub fn write_safe(text: &SafeText) -> Result<()> {
    match text.print() {
        Err(source) if source.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Error::Terminal { action: "write to standard output", source })
        }
        _ => Ok(()),
    }
}

fn lines(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().map(|item| item + "\n").collect()
}

/// Formats the names of pruned objects as Docker does. Returns an empty string if there are none.
pub fn deleted(kind: &str, names: &[String]) -> String {
    if names.is_empty() { String::new() } else { format!("Deleted {kind}:\n{}\n\n", names.join("\n")) }
}

/// Prints the last line of a prune command.
pub fn print_reclaimed(bytes: u64) -> Result<()> {
    write(&format!("Total reclaimed space: {}\n", human::total_size(bytes)))
}

/// Formats labels for a table: `KEY=VALUE,…`, sorted by key.
pub fn labels<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let sorted: BTreeMap<&String, &String> = labels.into_iter().collect();
    sorted.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Prints the objects that `find` returns for `names`, and reports each failed lookup on stderr.
pub async fn print_all<F>(format: Option<&str>, names: &[String], mut find: F) -> Result<()>
where
    F: AsyncFnMut(&str) -> Result<Json>,
{
    validate_template(format)?;
    let mut found = Vec::new();
    let mut failures = 0;
    for name in names {
        match find(name).await {
            Ok(object) => found.push(object),
            Err(error) => {
                failures += 1;
                eprintln!("orca: {error}");
            }
        }
    }

    print_inspected(format, &found)?;
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const LISTING: Listing<'_> = Listing {
        kind: "*formatter.ContainerContext",
        columns: "{{.ID}}\t{{.Names}}",
        headers: &[("ID", "CONTAINER ID"), ("Names", "NAMES")],
    };

    fn rows() -> Vec<Value> {
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        vec![Value::row(&json!({ "ID": "abc", "Names": "web\u{1b}", "Labels": "a=1" }), labels)]
    }

    fn render(format: &str) -> String {
        LISTING.render(&parse(format).unwrap(), &rows()).map_or_else(|error| error.to_string(), |text| text.to_string())
    }

    #[test]
    fn renders_tables_json_and_templates() {
        assert_eq!(render("table"), "CONTAINER ID   NAMES\nabc            web?\n");
        assert_eq!(render(r"table {{.Names}}\t{{.ID}}"), "NAMES     CONTAINER ID\nweb?      abc\n");
        assert_eq!(render("table {{.Names | upper}}: {{json .ID}}"), "NAMES: CONTAINER ID\nWEB?: \"abc\"\n");
        assert_eq!(render(r#"table {{.ID}}\t{{.Label "a"}}"#), "CONTAINER ID   A\nabc            1\n");
        assert_eq!(render("json"), "{\"ID\":\"abc\",\"Names\":\"web\\u001b\",\"Labels\":\"a=1\"}\n");
        assert_eq!(render("{{json .}}"), render("json"));
        assert_eq!(render(r#"{{.ID}}\n{{.Label "a"}}"#), "abc\n1\n");

        let volumes = Listing { kind: "*formatter.volumeContext", ..Listing::default() };
        let row = Value::from(&json!({ "Name": "data", "Driver": "local" }));
        assert_eq!(
            volumes.render(&parse("raw").unwrap(), &[row]).unwrap().to_string(),
            "name: data\ndriver: local\n\n"
        );
    }

    #[test]
    fn control_characters_are_escaped_in_data_but_not_templates() {
        let labels = BTreeMap::from([("a".to_owned(), "\x1b[2J\u{9b}".to_owned())]);
        let rows = [Value::row(&json!({ "Names": "web\x1b\u{202e}" }), labels)];
        let render = |format: &str| LISTING.render(&parse(format).unwrap(), &rows).unwrap().to_string();
        assert_eq!(render("{{.Names}}"), "web\\u001b\\u202e\n");
        assert_eq!(render("\x1b[1m{{.Label \"a\"}}"), "\x1b[1m\\u001b[2J\\u009b\n");
        assert_eq!(render(r#"{{printf "\033[1m%s" .Names}}"#), "\x1b[1mweb\\u001b\\u202e\n");
        assert_eq!(render(r#"table {{.Label "a"}}"#), "A\n?[2J?\n");
        assert_eq!(render("{{json .Names}}"), "\"web\\u001b\\u202e\"\n");
    }

    #[test]
    fn config_data_is_decoded_and_escaped() {
        let config = Value::from(&json!({ "Spec": { "Data": "YRs=" } }));
        let render = |text: &str| execute(&Template::parse(text).unwrap(), &config, MissingField::Key).unwrap();
        assert_eq!(render(r#"{{printf "%s" .Spec.Data}}"#), "a\\u001b");
        assert_eq!(render("{{.Spec.Data}} {{json .Spec.Data}}"), r#"[97 27] "YRs=""#);
    }

    #[test]
    fn natural_sort_compares_digits_numerically() {
        let mut names = ["web-10", "web", "web-9", "web-007", "a2b1", "a10", "web_1", "é1"];
        names.sort_by(|a, b| natural_key(a).cmp(&natural_key(b)));
        assert_eq!(names, ["a2b1", "a10", "web", "web-007", "web-9", "web-10", "web_1", "é1"]);
    }

    #[test]
    fn template_errors_match_docker() {
        assert_eq!(
            render("{{.Nope}}"),
            "template parsing error: template: :1:2: executing \"\" at <.Nope>: can't evaluate field Nope in type \
             *formatter.ContainerContext"
        );
        assert_eq!(render("{{.ID"), "template parsing error: template: :1: unclosed action");
    }
}
