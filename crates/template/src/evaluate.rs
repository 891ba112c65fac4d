//! Executes a parsed template.

use std::collections::BTreeMap;

use super::budget::Budget;
use super::functions::{self, FunctionMode, Parameter};
use super::lexer::line;
use super::node::{Branch, Command, Node, Operand, OperandKind, Pipeline};
use super::quote::quote;
use super::value::{NilKind, StructValue, Value};
use super::{BYTES_PER_STEP, DEPTH_MAX, Error, SOURCE_BYTES_PER_STEP, VALUES_MAX};

/// The style of error reported for a missing struct field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingField {
    /// Like `docker inspect`: `map has no entry for key "X"`.
    Key,
    /// Like Docker's list commands: `can't evaluate field X in type *formatter.ContainerContext`.
    Field(&'static str),
}

/// Executes the top-level template, which has the empty name.
pub fn execute<'a>(
    text: &'a str,
    blocks: &'a BTreeMap<String, Vec<Node>>,
    data: &Value,
    missing: MissingField,
    functions: FunctionMode<'a>,
    budget: &'a mut Budget,
) -> Result<String, Error> {
    // Parsing the text and building the data are part of the cost.
    budget.steps += text.len() / SOURCE_BYTES_PER_STEP;
    budget.copied_bytes += data.size();

    let mut evaluator = Evaluator {
        text,
        blocks,
        missing,
        functions,
        name: "",
        variables: Vec::new(),
        out: String::new(),
        depth: 0,
        budget,
    };

    evaluator.variables.push(("$".into(), data.clone()));
    evaluator.list(blocks.get("").map_or(&[][..], Vec::as_slice), data)?;
    evaluator.check_limits(0)?;
    Ok(evaluator.out)
}

/// The control flow after executing a list of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

struct Evaluator<'a> {
    text: &'a str,
    blocks: &'a BTreeMap<String, Vec<Node>>,
    missing: MissingField,
    functions: FunctionMode<'a>,
    /// Name of the template being executed.
    name: &'a str,
    variables: Vec<(String, Value)>,
    out: String,
    /// Nesting depth of node lists, including those of called templates.
    depth: usize,
    budget: &'a mut Budget,
}

impl<'a> Evaluator<'a> {
    fn error<T>(&self, at: usize, what: &str, reason: &str) -> Result<T, Error> {
        let before = self.text.get(..at).unwrap_or(self.text);
        let column = at - before.rfind('\n').map_or(0, |newline| newline + 1);
        let name = quote(self.name);
        Err(Error(format!(":{}:{column}: executing {name} at <{what}>: {reason}", line(self.text, at))))
    }

    /// Fails if the budget is exceeded, or if `bytes` exceeds the limit for values.
    fn check_limits(&self, bytes: usize) -> Result<(), Error> {
        if self.budget.is_exceeded() || bytes > VALUES_MAX {
            return Err(Error(format!("{}: exceeded maximum work", quote(self.name))));
        }
        Ok(())
    }

    /// Counts `value` towards the copy limit, and returns it.
    fn count_copy(&mut self, value: Value) -> Result<Value, Error> {
        self.budget.copied_bytes += value.size();
        self.check_limits(0).map(|()| value)
    }

    fn write(&mut self, text: &str) -> Result<(), Error> {
        self.budget.output_bytes += text.len();
        self.check_limits(0)?;
        self.out.push_str(text);
        Ok(())
    }

    fn list(&mut self, nodes: &'a [Node], dot: &Value) -> Result<Flow, Error> {
        self.depth += 1;
        let flow = self.nodes(nodes, dot);
        self.depth -= 1;
        flow
    }

    fn nodes(&mut self, nodes: &'a [Node], dot: &Value) -> Result<Flow, Error> {
        for node in nodes {
            let flow = self.node(node, dot)?;
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn node(&mut self, node: &'a Node, dot: &Value) -> Result<Flow, Error> {
        self.budget.steps += 1;
        self.check_limits(0)?;
        match node {
            Node::Text(text) => self.write(text)?,
            Node::Action(pipe) => {
                let value = self.pipe(pipe, dot)?;
                if pipe.variables.is_empty() {
                    self.write(&value.print())?;
                }
            }
            Node::If(branch) => return self.branch(branch, dot, false),
            Node::With(branch) => return self.branch(branch, dot, true),
            Node::Range(branch) => return self.range(branch, dot),
            Node::Template { at, name, pipe } => self.template(*at, name, pipe.as_ref(), dot)?,
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    fn branch(&mut self, branch: &'a Branch, dot: &Value, sets_dot: bool) -> Result<Flow, Error> {
        let scope = self.variables.len();
        let value = self.pipe(&branch.pipe, dot)?;
        let flow = match value.is_true() {
            true => self.list(&branch.list, if sets_dot { &value } else { dot }),
            false => self.list(&branch.else_list, dot),
        };
        self.variables.truncate(scope);
        flow
    }

    fn range(&mut self, branch: &'a Branch, dot: &Value) -> Result<Flow, Error> {
        let scope = self.variables.len();
        let value = self.pipe(&branch.pipe, dot)?;
        let items: Vec<(Value, Value)> = match value {
            Value::List(items) => (0..).map(Value::Integer).zip(items).collect(),
            Value::Map(map) => map.into_iter().map(|(key, value)| (Value::Text(key), value)).collect(),
            Value::Integer(count) => return self.range_over_int(branch, count, dot, scope),
            Value::None | Value::Null(_) => Vec::new(),
            other => {
                let reason = format!("range can't iterate over {}", other.print());
                return self.error(branch.pipe.at, &branch.pipe.to_string(), &reason);
            }
        };

        if items.is_empty() {
            let flow = self.list(&branch.else_list, dot);
            self.variables.truncate(scope);
            return flow;
        }

        for (key, item) in items {
            if self.iteration(branch, scope, key, item)? == Flow::Break {
                break;
            }
        }

        self.variables.truncate(scope);
        Ok(Flow::Next)
    }

    /// Executes `range` over the integers from 0 up to, but not including, `count`.
    fn range_over_int(&mut self, branch: &'a Branch, count: i64, dot: &Value, scope: usize) -> Result<Flow, Error> {
        if count <= 0 {
            let flow = self.list(&branch.else_list, dot);
            self.variables.truncate(scope);
            return flow;
        }

        for number in (0..count).map(Value::Integer) {
            if self.iteration(branch, scope, number.clone(), number)? == Flow::Break {
                break;
            }
        }

        self.variables.truncate(scope);
        Ok(Flow::Next)
    }

    /// Executes one iteration of a `range`.
    fn iteration(&mut self, branch: &'a Branch, scope: usize, key: Value, item: Value) -> Result<Flow, Error> {
        self.budget.steps += 1 + branch.pipe.len / SOURCE_BYTES_PER_STEP;
        self.check_limits(0)?;
        let pipe = &branch.pipe;
        let values = match pipe.variables.len() {
            0 | 1 => vec![item.clone()],
            _ => vec![key, item.clone()],
        };
        if !pipe.assigns {
            self.variables.truncate(scope);
        }

        for (name, value) in pipe.variables.iter().zip(values) {
            self.bind(name, value, pipe.assigns);
        }

        let inner = self.variables.len();
        let flow = self.list(&branch.list, &item)?;
        self.variables.truncate(inner);
        Ok(flow)
    }

    fn template(&mut self, at: usize, name: &'a str, pipe: Option<&'a Pipeline>, dot: &Value) -> Result<(), Error> {
        self.budget.steps += name.len() / SOURCE_BYTES_PER_STEP;
        let call = || Node::format_call(name, pipe);
        let Some(nodes) = self.blocks.get(name) else {
            return self.error(at, &call(), &format!("template {} not defined", quote(name)));
        };
        if self.depth >= DEPTH_MAX {
            return self.error(at, &call(), &format!("exceeded maximum template depth ({DEPTH_MAX})"));
        }

        let dot = pipe.map_or(Ok(Value::None), |pipe| self.pipe(pipe, dot))?;
        let outer = std::mem::replace(&mut self.variables, vec![("$".into(), dot.clone())]);
        let before = std::mem::replace(&mut self.name, name);
        self.list(nodes, &dot)?;
        self.name = before;
        self.variables = outer;
        Ok(())
    }

    fn bind(&mut self, name: &str, value: Value, assigns: bool) {
        match self.variables.iter_mut().rev().find(|(candidate, _)| assigns && candidate == name) {
            Some((_, old)) => *old = value,
            None => self.variables.push((name.to_owned(), value)),
        }
    }

    fn pipe(&mut self, pipe: &Pipeline, dot: &Value) -> Result<Value, Error> {
        self.budget.steps += pipe.len / SOURCE_BYTES_PER_STEP;
        let mut value = None;
        for command in &pipe.commands {
            let result = self.command(command, dot, value)?;
            value = Some(self.count_copy(result)?);
        }

        let value = value.unwrap_or(Value::None);
        // A `range` binds its variables separately in each iteration.
        if let [name] = pipe.variables.as_slice() {
            self.bind(name, value.clone(), pipe.assigns);
        }
        Ok(value)
    }

    /// Evaluates one command of a pipeline. `last` is the result of the previous command.
    fn command(&mut self, command: &Command, dot: &Value, last: Option<Value>) -> Result<Value, Error> {
        let Some((first, args)) = command.args.split_first() else { return Ok(Value::None) };
        match &first.kind {
            OperandKind::Field(names) => self.fields(first, dot, names, args, last, dot),
            OperandKind::Variable(names) => {
                let value = self.variable(&names[0]);
                if names.len() == 1 {
                    self.not_a_function(first, args, last.as_ref())?;
                }
                self.fields(first, &value, &names[1..], args, last, dot)
            }
            OperandKind::Chain(operand, names) => {
                let value = self.operand(operand, dot)?;
                self.fields(first, &value, names, args, last, dot)
            }
            OperandKind::Function(name) => self.function(command, first, name, args, dot, last),
            OperandKind::Nil => self.error(first.at, &command.to_string(), "nil is not a command"),
            OperandKind::Dot | OperandKind::Constant(..) | OperandKind::Pipe(_) => {
                self.not_a_function(first, args, last.as_ref())?;
                self.operand(first, dot)
            }
        }
    }

    fn not_a_function(&self, first: &Operand, args: &[Operand], last: Option<&Value>) -> Result<(), Error> {
        match args.is_empty() && last.is_none() {
            true => Ok(()),
            false => self.error(first.at, &first.to_string(), &format!("can't give argument to non-function {first}")),
        }
    }

    fn variable(&self, name: &str) -> Value {
        let found = self.variables.iter().rev().find(|(candidate, _)| candidate == name);
        found.map_or(Value::None, |(_, value)| value.clone())
    }

    /// Evaluates an argument, or the only operand of a command.
    fn operand(&mut self, operand: &Operand, dot: &Value) -> Result<Value, Error> {
        match &operand.kind {
            OperandKind::Dot => Ok(dot.clone()),
            OperandKind::Nil => Ok(Value::None),
            OperandKind::Constant(value, _) => Ok(value.clone()),
            OperandKind::Pipe(pipe) => self.pipe(pipe, dot),
            OperandKind::Field(names) => self.fields(operand, dot, names, &[], None, dot),
            OperandKind::Variable(names) => {
                self.fields(operand, &self.variable(&names[0]), &names[1..], &[], None, dot)
            }
            OperandKind::Chain(inner, names) => {
                let value = self.operand(inner, dot)?;
                self.fields(operand, &value, names, &[], None, dot)
            }
            OperandKind::Function(name) => {
                let command = Command { at: operand.at, args: vec![operand.clone()] };
                self.function(&command, operand, name, &[], dot, None)
            }
        }
    }

    fn function(
        &mut self,
        command: &Command,
        word: &Operand,
        name: &str,
        args: &[Operand],
        dot: &Value,
        last: Option<Value>,
    ) -> Result<Value, Error> {
        let name = self.functions.resolve(name);
        let count = args.len() + usize::from(last.is_some());
        if let Err(reason) = functions::check_arg_count(name, count) {
            return self.error(word.at, &word.to_string(), &reason.to_string());
        }
        if name == "and" || name == "or" {
            return self.and_or(name == "or", args, dot, last);
        }

        let mut values = Vec::new();
        let mut arg_bytes = 0;
        for (index, arg) in args.iter().enumerate() {
            let value = self.operand(arg, dot).and_then(|value| self.count_copy(value))?;
            let constant = match &arg.kind {
                OperandKind::Constant(_, text) => Some(text.as_str()),
                OperandKind::Nil => Some("nil"),
                _ => None,
            };
            self.check_argument(name, index, &value, constant, arg)?;
            arg_bytes += value.size();
            self.check_limits(arg_bytes)?;
            values.push(value);
        }

        if let Some(value) = last {
            self.check_argument(name, args.len(), &value, None, word)?;
            values.push(value);
        }

        let value = functions::call(name, &values, self.functions).or_else(|reason| {
            self.error(command.at, &command.to_string(), &format!("error calling {name}: {reason}"))
        })?;
        self.budget.result_bytes += value.size();
        self.check_limits(0)?;
        Ok(value)
    }

    /// Checks the type of a function argument. Most checks are skipped with [`FunctionMode::Headers`], in which the
    /// functions return their first argument unchanged.
    fn check_argument(
        &self,
        name: &str,
        index: usize,
        value: &Value,
        constant: Option<&str>,
        at: &Operand,
    ) -> Result<(), Error> {
        if matches!(self.functions, FunctionMode::Headers) && *value != Value::None && name != "printf" {
            return Ok(());
        }
        Parameter::for_argument(name, index)
            .check(value, constant)
            .or_else(|reason| self.error(at.at, &at.to_string(), &reason.to_string()))
    }

    /// Evaluates `and` or `or` with short-circuiting: returns the first argument whose truth value equals `stop_on`, or
    /// else the last argument.
    fn and_or(&mut self, stop_on: bool, args: &[Operand], dot: &Value, last: Option<Value>) -> Result<Value, Error> {
        let mut value = Value::None;
        for arg in args {
            value = self.operand(arg, dot).and_then(|value| self.count_copy(value))?;
            if value.is_true() == stop_on {
                return Ok(value);
            }
        }
        Ok(last.unwrap_or(value))
    }

    fn fields(
        &mut self,
        operand: &Operand,
        receiver: &Value,
        names: &[String],
        args: &[Operand],
        last: Option<Value>,
        dot: &Value,
    ) -> Result<Value, Error> {
        let Some((final_name, before)) = names.split_last() else { return Ok(receiver.clone()) };
        self.budget.steps += receiver.size() / BYTES_PER_STEP;
        let mut inner = None;
        for name in before {
            inner = Some(self.field(operand, inner.as_ref().unwrap_or(receiver), name, false)?);
        }

        let value = inner.as_ref().unwrap_or(receiver);
        if let Value::Struct(record) = value
            && (record.labels.is_some() || record.is_header)
            && final_name == "Label"
        {
            let values = args.iter().map(|arg| self.operand(arg, dot).and_then(|value| self.count_copy(value)));
            let mut values = values.collect::<Result<Vec<_>, _>>()?;
            values.extend(last);
            return match values.as_slice() {
                [Value::Text(key)] => Ok(Value::Text(match &record.labels {
                    Some(labels) => labels.get(key).cloned().unwrap_or_default(),
                    None => label_header(key),
                })),
                [other] => {
                    let reason = format!("expected string; found {}", other.print());
                    self.error(operand.at, &operand.to_string(), &reason)
                }
                other => {
                    let reason = format!("wrong number of args for Label: want 1 got {}", other.len());
                    self.error(operand.at, &operand.to_string(), &reason)
                }
            };
        }
        self.field(operand, value, final_name, !args.is_empty() || last.is_some())
    }

    fn field(&self, operand: &Operand, value: &Value, name: &str, has_args: bool) -> Result<Value, Error> {
        let header = matches!(value, Value::Struct(record) if record.is_header);
        let reason = match value {
            Value::None => return Ok(Value::None),
            Value::Struct(record) => match struct_field(record, name) {
                Some(_) if has_args => format!("{name} has arguments but cannot be invoked as function"),
                Some(value) => return Ok(value),
                None if header => return Ok(Value::Text(field_header(name))),
                None => match self.missing {
                    MissingField::Key => format!("map has no entry for key {}", quote(name)),
                    MissingField::Field(kind) => format!("can't evaluate field {name} in type {kind}"),
                },
            },
            Value::Map(_) if has_args => format!("{name} is not a method but has arguments"),
            Value::Map(map) => return Ok(map.get(name).cloned().unwrap_or(Value::None)),
            Value::Null(NilKind::Map) => return Ok(Value::None),
            Value::Null(_) if self.missing == MissingField::Key => {
                format!("nil data; no entry for key {}", quote(name))
            }
            Value::Null(_) => format!("nil pointer evaluating .{name}"),
            _ if self.missing == MissingField::Key => format!("can't evaluate field {name} in type interface {{}}"),
            other => format!("can't evaluate field {name} in type {}", other.type_name()),
        };
        self.error(operand.at, &operand.to_string(), &reason)
    }
}

/// Returns the struct field `name`. Falls back to a case-insensitive match, because Docker's templates accept both Go
/// field names (`.ID`) and JSON names (`Id`).
fn struct_field(record: &StructValue, name: &str) -> Option<Value> {
    let fields = &record.fields;
    let exact = fields.iter().position(|(candidate, _)| candidate == name);
    let at = exact.or_else(|| fields.iter().position(|(candidate, _)| candidate.eq_ignore_ascii_case(name)));
    at.map(|at| fields[at].1.clone()).or_else(|| record.omitted_field(name))
}

/// Derives the default column header for a field: `CreatedAt` becomes `CREATED AT`.
fn field_header(field: &str) -> String {
    let mut header = String::new();
    let mut before = ' ';
    for c in field.chars() {
        if c.is_uppercase() && before.is_lowercase() {
            header.push(' ');
        }
        header.extend(c.to_uppercase());
        before = c;
    }
    header
}

/// Derives the column header for a label: `com.example.my-team` becomes `MY TEAM`.
fn label_header(key: &str) -> String {
    let last = key.rsplit('.').next().unwrap_or(key);
    last.replace(['-', '_'], " ").to_uppercase()
}
