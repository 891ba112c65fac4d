//! Splits a template into tokens.

use super::{Error, TOKENS_MAX};

/// The kind of a token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    /// Literal text outside actions.
    Text,
    /// `{{`
    Open,
    /// `}}`
    Close,
    /// `.Name`
    Field,
    /// `.`
    Dot,
    /// `$name`
    Variable,
    /// A function name, a keyword, `true`, `false` or `nil`.
    Identifier,
    /// A double-quoted string, including the quotes.
    Quoted,
    /// A raw string, including the backquotes.
    Raw,
    /// `'a'`
    Character,
    /// A number as written in the source.
    Number,
    /// Whitespace inside an action, which distinguishes `a .b` from `a.b`.
    Space,
    /// `|`
    Pipe,
    /// `(`
    LeftParen,
    /// `)`
    RightParen,
    /// `,`
    Comma,
    /// `=`
    Assign,
    /// `:=`
    Declare,
    /// Any other printable character. It is never valid in an action.
    Other,
}

/// A token and its position in the template.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub kind: TokenKind,
    /// Byte offset from the start of the template.
    pub at: usize,
    /// The source text, without the whitespace that trim markers remove.
    pub text: String,
}

const OPEN: &str = "{{";
const CLOSE: &str = "}}";
const WHITESPACE: &[char] = &[' ', '\t', '\r', '\n'];

/// Returns the line number of the byte offset `at`, starting at 1.
pub fn line(text: &str, at: usize) -> usize {
    1 + text.as_bytes().iter().take(at).filter(|byte| **byte == b'\n').count()
}

/// Creates a syntax error at the byte offset `at`.
pub fn error_at(text: &str, at: usize, reason: &str) -> Error {
    Error(format!(":{}: {reason}", line(text, at)))
}

/// Splits a template into tokens.
pub fn tokenize(text: &str) -> Result<Vec<Token>, Error> {
    let mut lexer = Lexer { text, at: 0, tokens: Vec::new(), parentheses: 0 };
    lexer.run()?;
    Ok(lexer.tokens)
}

struct Lexer<'a> {
    text: &'a str,
    at: usize,
    tokens: Vec<Token>,
    parentheses: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn error<T>(&self, reason: &str) -> Result<T, Error> {
        Err(error_at(self.text, self.at, reason))
    }

    fn push(&mut self, kind: TokenKind, length: usize) {
        let text = self.rest()[..length].to_owned();
        self.tokens.push(Token { kind, at: self.at, text });
        self.at += length;
    }

    fn run(&mut self) -> Result<(), Error> {
        let mut trim = false;
        while !self.rest().is_empty() {
            let length = self.rest().find(OPEN).unwrap_or(self.rest().len());
            let after = &self.rest()[length..];
            let trims_left = has_left_trim(after);
            let mut text = &self.rest()[..length];
            if trim {
                text = text.trim_start_matches(WHITESPACE);
            }
            if trims_left {
                text = text.trim_end_matches(WHITESPACE);
            }
            if !text.is_empty() {
                self.tokens.push(Token { kind: TokenKind::Text, at: self.at, text: text.to_owned() });
            }

            self.at += length;
            if after.is_empty() {
                return Ok(());
            }
            trim = self.action(if trims_left { "{{-".len() } else { OPEN.len() })?;
        }
        Ok(())
    }

    /// Lexes one action. Returns whether it ends with a trim marker, which trims the text after it.
    fn action(&mut self, open: usize) -> Result<bool, Error> {
        let inside = &self.rest()[open..];
        let comment = inside.trim_start_matches(WHITESPACE);
        let skipped = inside.len() - comment.len();
        if comment.starts_with("/*") && (skipped == 0 || open > OPEN.len()) {
            return self.comment(open + skipped);
        }

        self.push(TokenKind::Open, open);
        loop {
            if self.tokens.len() > TOKENS_MAX {
                return self.error(&format!("more than {TOKENS_MAX} tokens"));
            }

            let rest = self.rest();
            if let Some(blanks) = closing_trim(rest) {
                self.at += blanks;
                return self.close(true);
            }
            if rest.starts_with(CLOSE) {
                return self.close(false);
            }
            self.next_token()?;
        }
    }

    fn close(&mut self, trim: bool) -> Result<bool, Error> {
        if self.parentheses > 0 {
            return self.error("unclosed left paren");
        }
        self.push(TokenKind::Close, CLOSE.len());
        Ok(trim)
    }

    fn comment(&mut self, skipped: usize) -> Result<bool, Error> {
        let body = &self.rest()[skipped..];
        let Some(end) = body.find("*/") else { return self.error("unclosed comment") };
        let after = &body[end + 2..];
        let (trim, length) = match closing_trim(after) {
            Some(blanks) => (true, blanks + CLOSE.len()),
            None if after.starts_with(CLOSE) => (false, CLOSE.len()),
            None => return self.error("comment ends before closing delimiter"),
        };
        self.at += skipped + end + 2 + length;
        Ok(trim)
    }

    fn next_token(&mut self) -> Result<(), Error> {
        let rest = self.rest();
        let Some(first) = rest.chars().next() else { return self.error("unclosed action") };
        match first {
            ' ' | '\t' | '\r' | '\n' => {
                let length = rest.len() - rest.trim_start_matches(WHITESPACE).len();
                // The last whitespace character before `-}}` is part of the trim marker.
                let length = if closing_trim(&rest[length - 1..]).is_some() { length - 1 } else { length };
                self.push(TokenKind::Space, length);
            }
            '=' => self.push(TokenKind::Assign, 1),
            ':' if rest.starts_with(":=") => self.push(TokenKind::Declare, 2),
            ':' => return self.error("expected :="),
            '|' => self.push(TokenKind::Pipe, 1),
            ',' => self.push(TokenKind::Comma, 1),
            '(' => {
                self.parentheses += 1;
                self.push(TokenKind::LeftParen, 1);
            }
            ')' => {
                self.parentheses = self.parentheses.saturating_sub(1);
                self.push(TokenKind::RightParen, 1);
            }
            '"' => self.quoted('"', TokenKind::Quoted, "unterminated quoted string")?,
            '\'' => self.quoted('\'', TokenKind::Character, "unterminated character constant")?,
            '`' => match rest[1..].find('`') {
                Some(end) => self.push(TokenKind::Raw, end + 2),
                None => return self.error("unterminated raw quoted string"),
            },
            '$' => self.name(TokenKind::Variable)?,
            '.' if rest[1..].starts_with(|c: char| c.is_ascii_digit()) => self.number(),
            '.' if rest[1..].starts_with(is_name) => self.name(TokenKind::Field)?,
            '.' => self.push(TokenKind::Dot, 1),
            '+' | '-' | '0'..='9' => self.number(),
            c if is_name(c) => self.name(TokenKind::Identifier)?,
            c if c.is_ascii_graphic() => self.push(TokenKind::Other, 1),
            c => return self.error(&format!("unrecognized character in action: {}", unicode(c))),
        }
        Ok(())
    }

    fn quoted(&mut self, quote: char, kind: TokenKind, unterminated: &str) -> Result<(), Error> {
        let mut escaped = false;
        for (index, c) in self.rest().char_indices().skip(1) {
            match c {
                '\n' => break,
                _ if escaped => escaped = false,
                '\\' => escaped = true,
                c if c == quote => {
                    self.push(kind, index + 1);
                    return Ok(());
                }
                _ => {}
            }
        }
        self.error(unterminated)
    }

    fn name(&mut self, kind: TokenKind) -> Result<(), Error> {
        let rest = self.rest();
        let mark = usize::from(kind != TokenKind::Identifier);
        let length = mark + rest[mark..].find(|c: char| !is_name(c)).unwrap_or(rest.len() - mark);
        if let Some(c) = rest[length..].chars().next()
            && !ends_name(c)
            && !rest[length..].starts_with(CLOSE)
        {
            return self.error(&format!("bad character {}", unicode(c)));
        }
        self.push(kind, length);
        Ok(())
    }

    fn number(&mut self) {
        let rest = self.rest();
        let mut before = ' ';
        let mut points = 0;
        let end = rest.char_indices().find(|(index, c)| {
            let sign = matches!(c, '+' | '-') && (*index == 0 || matches!(before, 'e' | 'E' | 'p' | 'P'));
            points += usize::from(*c == '.');
            before = *c;
            !(c.is_alphanumeric() || *c == '_' || (*c == '.' && points == 1) || sign)
        });
        self.push(TokenKind::Number, end.map_or(rest.len(), |(index, _)| index).max(1));
    }
}

/// Returns whether the text starts with the trim marker `{{- `, which removes the whitespace before the action.
fn has_left_trim(after: &str) -> bool {
    after.strip_prefix("{{-").is_some_and(|rest| rest.starts_with(WHITESPACE))
}

/// If `rest` starts with the trim marker ` -}}`, returns the number of bytes before the `}}`.
fn closing_trim(rest: &str) -> Option<usize> {
    let first = rest.chars().next().filter(|c| WHITESPACE.contains(c))?;
    rest[first.len_utf8()..].starts_with("-}}").then_some(first.len_utf8() + 1)
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn ends_name(c: char) -> bool {
    WHITESPACE.contains(&c) || matches!(c, '.' | ',' | '|' | ':' | ')' | '(' | '=')
}

/// Formats a character like Go's `%#U`: `U+0025 '%'`.
fn unicode(c: char) -> String {
    format!("U+{:04X} '{c}'", c as u32)
}
