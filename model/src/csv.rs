//! Parsing of comma-separated option values, as used in Docker flags and Dockerfiles.

/// Splits one line of comma-separated values (RFC 4180). A quoted field may contain commas and doubled quotes.
///
/// # Errors
/// Returns an error if a quote is misplaced or unterminated.
pub fn fields(line: &str) -> Result<Vec<String>, String> {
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
            '"' => return Err("a quote is only allowed at the start of a field".into()),
            ',' if !quoted => fields.push(String::new()),
            other => field.push(other),
        }
    }
    if quoted { Err("unterminated quote".into()) } else { Ok(fields) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_fields_may_contain_commas() {
        assert_eq!(fields("a=1,,b").unwrap(), ["a=1", "", "b"]);
        assert_eq!(fields("\"a=1,2\",\"say \"\"b\"\"\"").unwrap(), ["a=1,2", "say \"b\""]);
        assert!(fields("a\"b").is_err() && fields("\"open").is_err());
    }
}
