//! Strings of which some parts are known only when the container starts.

use crate::document::escape_braces;

#[derive(Clone, PartialEq, Eq)]
enum Part {
    Literal(String),
    /// Text with Orca's placeholders, such as `{{.Task.IP}}`.
    Template(String),
    /// The name of a variable that `x-orca-expand` inserts.
    Variable(String),
}

/// A value of a variable, or an argument. It has no two adjacent literals.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Text(Vec<Part>);

impl Text {
    pub fn literal(text: impl Into<String>) -> Self {
        Self(vec![Part::Literal(text.into())])
    }

    pub fn template(text: impl Into<String>) -> Self {
        let text = text.into();
        if text.contains("{{") { Self(vec![Part::Template(text)]) } else { Self::literal(text) }
    }

    pub fn variable(name: &str) -> Self {
        Self(vec![Part::Variable(name.to_owned())])
    }

    /// Expands `$(NAME)` and `$$` as Kubernetes does. An unknown reference stays unchanged.
    pub fn expand(mut rest: &str, lookup: impl Fn(&str) -> Option<Self>) -> Self {
        let mut text = Self::default();
        while let Some((before, after)) = rest.split_once('$') {
            text.append(Self::literal(before));
            if let Some((name, after)) = after.strip_prefix('(').and_then(|it| it.split_once(')')) {
                text.append(lookup(name).unwrap_or_else(|| Self::literal(format!("$({name})"))));
                rest = after;
            } else {
                text.append(Self::literal("$"));
                rest = after.strip_prefix('$').unwrap_or(after);
            }
        }

        text.append(Self::literal(rest));
        text
    }

    fn append(&mut self, other: Self) {
        for part in other.0 {
            match (self.0.last_mut(), part) {
                (Some(Part::Literal(last)), Part::Literal(text)) => last.push_str(&text),
                (_, part) => self.0.push(part),
            }
        }
    }

    /// Returns the text, if all of it is known.
    pub fn as_literal(&self) -> Option<&str> {
        if let [Part::Literal(text)] = self.0.as_slice() { Some(text) } else { None }
    }

    /// Returns the variables that must be inserted when the container starts.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| if let Part::Variable(name) = part { Some(name.as_str()) } else { None })
    }

    /// Formats an argument. `is_expanded` says whether the service has `x-orca-expand`.
    pub fn to_argument(&self, is_expanded: bool) -> String {
        self.format(is_expanded, str::to_owned)
    }

    /// Like [`to_argument`](Self::to_argument), for a setting that may contain placeholders.
    pub fn to_template(&self, is_expanded: bool) -> String {
        self.format(is_expanded, escape_braces)
    }

    fn format(&self, is_expanded: bool, escape: fn(&str) -> String) -> String {
        let parts = self.0.iter().map(|part| match part {
            Part::Literal(text) if is_expanded => escape(text).replace('$', "$$"),
            Part::Literal(text) => escape(text),
            Part::Template(text) => text.clone(),
            Part::Variable(name) => format!("$({name})"),
        });
        parts.collect()
    }
}
