//! Query string parsing. Names can contain arbitrary bytes, so values are decoded to bytes instead
//! of text.

use percent_encoding::percent_decode_str;

/// The fields of a query string. Each field appears at most once.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct QueryFields(Vec<(String, Vec<u8>)>);

/// The reason that a query string is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadField {
    #[error("unknown field '{name}'; the valid fields are: {known}")]
    Unknown { name: String, known: String },
    #[error("the field '{0}' appears more than once")]
    Twice(String),
    #[error("the field '{0}' {1}")]
    Value(&'static str, &'static str),
}

impl QueryFields {
    /// Parses a query string that may contain only the fields in `known`.
    pub(super) fn parse(query: Option<&str>, known: &[&str]) -> Result<Self, BadField> {
        let mut fields: Vec<(String, Vec<u8>)> = Vec::new();
        for field in query.unwrap_or_default().split('&') {
            if field.is_empty() {
                continue;
            }
            let (name, value) = field.split_once('=').unwrap_or((field, ""));
            let name = percent_decode_str(name).decode_utf8_lossy().into_owned();
            if !known.contains(&&*name) {
                let known = match known {
                    [] => "none".into(),
                    known => known.join(", "),
                };
                return Err(BadField::Unknown { name, known });
            }
            if fields.iter().any(|(other, _)| *other == name) {
                return Err(BadField::Twice(name));
            }
            fields.push((name, percent_decode_str(value).collect()));
        }
        Ok(Self(fields))
    }

    /// Returns the value of a field, or an empty slice if the field is absent.
    pub(super) fn bytes(&self, name: &str) -> &[u8] {
        let found = self.0.iter().find(|(field, _)| field == name);
        found.map_or(&[], |(_, value)| value)
    }

    /// Parses a numeric field. Returns `None` if the field is absent or empty.
    pub(super) fn number(&self, name: &'static str) -> Result<Option<u32>, BadField> {
        let value = self.bytes(name);
        if value.is_empty() {
            return Ok(None);
        }
        let number = String::from_utf8_lossy(value).parse().ok();
        let wrong = BadField::Value(name, "is not a number, or is too large");
        number.map(Some).ok_or(wrong)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 2] = ["name", "type"];

    #[test]
    fn names_can_contain_any_bytes() {
        let fields = QueryFields::parse(Some("type=1&name=a%ff%00%2B+b"), &KNOWN).unwrap();
        assert_eq!(fields.bytes("name"), b"a\xff\0++b");
        assert_eq!(fields.number("type"), Ok(Some(1)));
        let none = QueryFields::parse(None, &KNOWN).unwrap();
        assert_eq!(none.bytes("name"), b"");
        assert_eq!(none.number("type"), Ok(None));
    }

    #[test]
    fn invalid_fields_are_rejected_instead_of_ignored() {
        let parse = |query| QueryFields::parse(Some(query), &KNOWN);
        assert!(matches!(parse("nmae=x"), Err(BadField::Unknown { .. })));
        assert_eq!(parse("name=x&name=y"), Err(BadField::Twice("name".into())));
        let many = parse("type=4294967296").unwrap();
        assert!(many.number("type").is_err());
        assert!(parse("type=%ff").unwrap().number("type").is_err());
    }
}
