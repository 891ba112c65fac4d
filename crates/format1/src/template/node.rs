//! The syntax tree of a template. Nodes are displayed as in Go's error messages.

use std::fmt;

use super::quote::quote;
use super::value::Value;

/// A node of the syntax tree.
#[derive(Clone)]
pub enum Node {
    /// Literal text.
    Text(String),
    /// Prints the value of a pipeline, unless the pipeline declares or assigns a variable.
    Action(Pipeline),
    /// `{{if}}`, with an optional `{{else}}`.
    If(Branch),
    /// `{{with}}`: like `if`, but sets dot to the value.
    With(Branch),
    /// `{{range}}`: executes its body for each element.
    Range(Branch),
    /// `{{template}}`: executes another template.
    Template {
        /// Byte offset in the template.
        at: usize,
        /// Name of the called template.
        name: String,
        /// The value of dot in the called template.
        pipe: Option<Pipeline>,
    },
    /// Exits the innermost `range`.
    Break,
    /// Skips to the next iteration of the innermost `range`.
    Continue,
}

/// The pipeline and bodies of an `if`, `with` or `range`.
#[derive(Clone)]
pub struct Branch {
    /// The condition, or the value to iterate over.
    pub pipe: Pipeline,
    /// Executed if the value is true, or once for each element.
    pub list: Vec<Node>,
    /// The `else` body.
    pub else_list: Vec<Node>,
}

/// A pipeline, such as `$x := a | b`.
#[derive(Clone)]
pub struct Pipeline {
    /// Byte offset in the template.
    pub at: usize,
    /// Length in the template, in bytes.
    pub len: usize,
    /// Names of the declared or assigned variables, including the `$`.
    pub variables: Vec<String>,
    /// Whether the variables are assigned (`=`) rather than declared (`:=`).
    pub assigns: bool,
    /// Each command receives the result of the previous one as its last argument.
    pub commands: Vec<Command>,
}

/// One command of a pipeline, such as `printf "%d" .Size`. Has at least one operand.
#[derive(Clone)]
pub struct Command {
    /// Byte offset in the template.
    pub at: usize,
    /// A function and its arguments, or a single value.
    pub args: Vec<Operand>,
}

/// An operand of a command.
#[derive(Clone)]
pub struct Operand {
    /// Byte offset in the template.
    pub at: usize,
    pub kind: OperandKind,
}

#[derive(Clone)]
pub enum OperandKind {
    /// `.`
    Dot,
    /// `nil`
    Nil,
    /// A constant and its source text.
    Constant(Value, String),
    /// `.A.B`
    Field(Vec<String>),
    /// `$x.A`: the variable name, followed by field names.
    Variable(Vec<String>),
    /// A function name.
    Function(String),
    /// `(pipeline).A`
    Chain(Box<Operand>, Vec<String>),
    /// `(pipeline)`
    Pipe(Box<Pipeline>),
}

impl fmt::Display for Operand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            OperandKind::Dot => f.write_str("."),
            OperandKind::Nil => f.write_str("nil"),
            OperandKind::Constant(_, text) => f.write_str(text),
            OperandKind::Field(names) => names.iter().try_for_each(|name| write!(f, ".{name}")),
            OperandKind::Variable(names) => f.write_str(&names.join(".")),
            OperandKind::Function(name) => f.write_str(name),
            OperandKind::Chain(operand, names) => {
                match operand.kind {
                    OperandKind::Pipe(_) => write!(f, "({operand})")?,
                    _ => write!(f, "{operand}")?,
                }
                names.iter().try_for_each(|name| write!(f, ".{name}"))
            }
            OperandKind::Pipe(pipe) => write!(f, "{pipe}"),
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, arg) in self.args.iter().enumerate() {
            let blank = if index == 0 { "" } else { " " };
            match arg.kind {
                OperandKind::Pipe(_) => write!(f, "{blank}({arg})")?,
                _ => write!(f, "{blank}{arg}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Pipeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            write!(f, "{} {} ", self.variables.join(", "), if self.assigns { "=" } else { ":=" })?;
        }
        let commands: Vec<String> = self.commands.iter().map(ToString::to_string).collect();
        f.write_str(&commands.join(" | "))
    }
}

impl Node {
    /// Formats a `{{template}}` call for error messages.
    pub fn format_call(name: &str, pipe: Option<&Pipeline>) -> String {
        let pipe = pipe.map(|pipe| format!(" {pipe}")).unwrap_or_default();
        format!("{{{{template {}{pipe}}}}}", quote(name))
    }
}
