//! Parsing of comma-separated option values, as used in Docker flags and Dockerfiles.

/// A quoting error in a line of comma-separated values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CsvError {
    #[error("a quote is only allowed at the start of a field")]
    MisplacedQuote,
    #[error("unterminated quote")]
    UnterminatedQuote,
}

/// Splits one line of comma-separated values (RFC 4180). A quoted field may contain commas and doubled quotes.
///
/// # Errors
/// Returns an error if a quote is misplaced or unterminated.
pub fn fields(line: &str) -> Result<Vec<String>, CsvError> {
    let mut fields = vec![String::new()];
    let mut quoted = false;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        let Some(field) = fields.last_mut() else { continue };
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                field.push('"');
            }
            '"' if quoted => quoted = false,
            '"' if field.is_empty() => quoted = true,
            '"' => return Err(CsvError::MisplacedQuote),
            ',' if !quoted => fields.push(String::new()),
            other => field.push(other),
        }
    }
    if quoted { Err(CsvError::UnterminatedQuote) } else { Ok(fields) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_fields_may_contain_commas() {
        assert_eq!(fields("a=1,,b").unwrap(), ["a=1", "", "b"]);
        assert_eq!(fields("\"a=1,2\",\"say \"\"b\"\"\"").unwrap(), ["a=1,2", "say \"b\""]);
        assert!(fields("a\"b").is_err());
        assert!(fields("\"open").is_err());
    }
}
