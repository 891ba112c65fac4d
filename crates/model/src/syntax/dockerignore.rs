//! Implements `.dockerignore`, which excludes files from the build context. The rules follow Docker's `patternmatcher`.

use crate::glob;

/// Why a pattern is invalid.
pub type Reason = String;

/// Maximum size of a `.dockerignore` file, in bytes.
pub const SIZE_LIMIT: u64 = 1 << 20;
/// Maximum number of patterns that one pattern may expand to.
const EXPANSION_LIMIT: usize = 64;

/// The rules of a `.dockerignore` file, in order. The last rule that matches a path wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IgnoreRules {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// Whether the rule starts with `!`, which re-includes matching paths.
    negated: bool,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    /// `**`, which matches zero or more directories.
    DoubleStar,
    /// A glob pattern for one path component.
    Name(Vec<u8>),
}

impl IgnoreRules {
    /// Parses the text of a `.dockerignore` file.
    ///
    /// # Errors
    /// Fails on a malformed pattern, and reports its line number.
    pub fn parse(text: &str) -> Result<IgnoreRules, Reason> {
        let mut rules = Vec::new();
        for (index, line) in text.lines().enumerate() {
            if line.starts_with('#') {
                continue;
            }
            let at = |reason: Reason| format!("line {}: {reason}", index + 1);
            rules.extend(Rule::parse(line.trim()).map_err(at)?);
        }
        Ok(IgnoreRules { rules })
    }

    /// Creates rules from `--exclude` patterns. A pattern that starts with `!` re-includes paths.
    ///
    /// # Errors
    /// Fails on a malformed pattern.
    pub fn from_patterns<'a>(patterns: impl IntoIterator<Item = &'a String>) -> Result<IgnoreRules, Reason> {
        let rules: Result<Vec<Vec<Rule>>, Reason> = patterns.into_iter().map(|text| Rule::parse(text)).collect();
        Ok(IgnoreRules { rules: rules?.into_iter().flatten().collect() })
    }

    /// Returns whether there are no rules.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns whether `path` is ignored. The path is relative to the context and has no leading or trailing slash. The
    /// contents of an ignored directory are ignored too, unless a later rule re-includes them.
    pub fn ignores(&self, path: &[u8]) -> bool {
        let names: Vec<&[u8]> = path.split(|&b| b == b'/').filter(|name| !name.is_empty()).collect();
        self.decide(&names)
    }

    fn decide(&self, names: &[&[u8]]) -> bool {
        let mut ignored = false;
        for rule in &self.rules {
            if rule.negated == ignored && (1..=names.len()).any(|depth| rule.matches(&names[..depth])) {
                ignored = !rule.negated;
            }
        }
        ignored
    }

    /// Returns whether the directory `path` is ignored and no rule can re-include anything below it, so that a walk can
    /// skip it.
    pub fn prunes(&self, path: &[u8]) -> bool {
        let names: Vec<&[u8]> = path.split(|&b| b == b'/').filter(|name| !name.is_empty()).collect();
        self.ignores(path) && !self.rules.iter().filter(|rule| rule.negated).any(|rule| rule.may_match_below(&names))
    }
}

impl Rule {
    /// Parses one line into zero or more rules.
    fn parse(line: &str) -> Result<Vec<Rule>, Reason> {
        let (negated, pattern) = match line.strip_prefix('!') {
            Some(rest) => (true, rest.trim()),
            None => (false, line),
        };
        if line.is_empty() {
            return Ok(Vec::new());
        }
        if pattern.is_empty() {
            return Err("illegal exclusion pattern: \"!\"".to_owned());
        }

        let mut names: Vec<&str> = Vec::new();
        for name in pattern.split('/') {
            match name {
                "" | "." => {}
                // The pattern points outside the context.
                ".." if names.is_empty() && !pattern.starts_with('/') => return Ok(Vec::new()),
                ".." => drop(names.pop()),
                name => names.push(name),
            }
        }

        // `.` and `/` refer to the context root, which cannot be ignored.
        if names.is_empty() {
            return Ok(Vec::new());
        }

        expand_double_stars(&names.join("/"))?
            .iter()
            .map(|pattern| Ok(Rule { negated, parts: parts(pattern)? }))
            .collect()
    }

    fn matches(&self, names: &[&[u8]]) -> bool {
        parts_match(&self.parts, names)
    }

    /// Returns whether the rule could match a path below the directory with the components `names`.
    fn may_match_below(&self, names: &[&[u8]]) -> bool {
        let mut parts = self.parts.as_slice();
        for name in names {
            match parts.split_first() {
                Some((Part::DoubleStar, _)) => return true,
                Some((Part::Name(pattern), rest)) if glob::matches(pattern, name).unwrap_or(false) => parts = rest,
                _ => return false,
            }
        }
        !parts.is_empty()
    }
}

fn parts(pattern: &str) -> Result<Vec<Part>, Reason> {
    let mut parts: Vec<Part> = Vec::new();
    for name in pattern.split('/') {
        if name != "**" {
            glob::check(name.as_bytes()).map_err(|error| error.to_string())?;
            parts.push(Part::Name(name.as_bytes().to_vec()));
        } else if parts.last() != Some(&Part::DoubleStar) {
            parts.push(Part::DoubleStar);
        }
    }
    Ok(parts)
}

/// Expands a pattern into equivalent patterns in which `**` is always a whole path component.
///
/// As in Docker, `a**b` matches `ab`, and also `b` at any depth below a directory that matches `a*`. A leading `**b`
/// matches every name that ends with `b`, unless `b` contains wildcards, in which case `b` must match the whole name.
fn expand_double_stars(pattern: &str) -> Result<Vec<String>, Reason> {
    let mut found = vec![String::new()];
    let mut rest = pattern;
    while let Some(at) = find_double_star(rest) {
        let before = &rest[..at];
        let after = &rest[at + 2..];
        found.iter_mut().for_each(|prefix| prefix.push_str(before));
        let begins_name = |prefix: &String| prefix.is_empty() || prefix.ends_with('/');
        if after.is_empty() {
            found.iter_mut().for_each(|prefix| prefix.push_str(if begins_name(prefix) { "**" } else { "*" }));
            return Ok(found);
        }

        let is_first = at == 0 && rest.len() == pattern.len();
        let is_end = is_first && !after.starts_with('/') && !after.contains(['*', '?', '[', ']', '\\']);
        let mut further = Vec::new();
        for prefix in &mut found {
            match begins_name(prefix) {
                true => prefix.push_str(if is_end { "**/*" } else { "**/" }),
                false => further.push(format!("{prefix}*/**/")),
            }
        }

        found.extend(further);
        if found.len() > EXPANSION_LIMIT {
            return Err("the pattern has too many ** inside path components".to_owned());
        }
        rest = after.strip_prefix('/').unwrap_or(after);
    }

    found.iter_mut().for_each(|prefix| prefix.push_str(rest));
    Ok(found)
}

/// Returns the position of the first `**` that is neither escaped nor inside a character class.
fn find_double_star(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = 0;
    let mut in_class = false;
    while at + 1 < bytes.len() {
        match bytes[at] {
            b'\\' => at += 1,
            b'[' => in_class = true,
            b']' => in_class = false,
            b'*' if !in_class && bytes[at + 1] == b'*' => return Some(at),
            _ => {}
        }
        at += 1;
    }
    None
}

fn parts_match(parts: &[Part], names: &[&[u8]]) -> bool {
    // The pattern positions that are reachable after the components matched so far.
    let mut at = vec![false; parts.len() + 1];
    at[0] = true;
    let skip = |at: &mut Vec<bool>| {
        for index in 0..parts.len() {
            // As in Docker, a trailing `**` must match at least one component: `a/**` matches only the contents of `a`.
            if at[index] && parts[index] == Part::DoubleStar && index + 1 < parts.len() {
                at[index + 1] = true;
            }
        }
    };

    skip(&mut at);
    for name in names {
        let mut next = vec![false; parts.len() + 1];
        for index in (0..parts.len()).filter(|index| at[*index]) {
            match &parts[index] {
                Part::DoubleStar => {
                    next[index] = true;
                    next[index + 1] |= index + 1 == parts.len();
                }
                Part::Name(pattern) => next[index + 1] |= glob::matches(pattern, name).unwrap_or(false),
            }
        }

        skip(&mut next);
        at = next;
    }
    at[parts.len()]
}
