//! The fields that add headers to the requests of an HTTP origin. No error repeats a header's value.

use super::fields::{Fields, Parsed};
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use larder_base::secret;

/// The most headers in each table.
const HEADERS_MAX: usize = 100;
/// Headers that would change the framing of a request, or what its response means. So would those that begin with `if-`.
const RESERVED: [&str; 10] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "range",
    "te",
    "traceparent",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// What the entries of a table are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HeaderSource {
    Value,
    Variable,
    File,
}

const TABLES: [(&str, HeaderSource); 3] =
    [("headers", HeaderSource::Value), ("header-env", HeaderSource::Variable), ("header-file", HeaderSource::File)];

/// The headers of `headers`, `header-env` and `header-file`, and the content of `authorization-env` or `-file`.
pub(super) fn read(fields: &mut Fields<'_>, authorization: Option<&str>) -> Parsed<HeaderMap> {
    let mut headers = HeaderMap::new();
    if let Some(text) = authorization {
        let value =
            header_value(text).ok_or_else(|| fields.invalid("", "the authorization must be one line of text"))?;
        headers.insert(AUTHORIZATION, value);
    }
    for (field, source) in TABLES {
        let advice = "expected a table of up to 100 headers, such as { \"X-Api-Key\" = \"...\" }";
        let Some(mut table) = fields.table(field, advice)? else { continue };
        let names = table.names();
        if names.len() > HEADERS_MAX {
            return Err(fields.invalid(field, advice));
        }
        for name in names {
            // An invalid name is not repeated, as it may include the value by mistake.
            let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| {
                fields.invalid(field, "a header's name is not valid; use letters, digits and -, without a colon")
            })?;
            if RESERVED.contains(&header.as_str()) || header.as_str().starts_with("if-") {
                return Err(table.invalid(&name, "the node decides whether to send this header; remove it"));
            }
            if source == HeaderSource::Value && header.as_str().ends_with("authorization") {
                return Err(
                    table.invalid(&name, "credentials do not belong in this file; use header-env or header-file")
                );
            }
            let value = header_value(&text_of(&mut table, &name, source)?);
            let value = value.ok_or_else(|| table.invalid(&name, "a header's value must be one line of text"))?;
            if headers.insert(header, value).is_some() {
                return Err(table.invalid(&name, "this header is already set; keep only one of its values"));
            }
        }
    }
    Ok(headers)
}

/// The value of a header, from wherever its entry points.
fn text_of(table: &mut Fields<'_>, name: &str, source: HeaderSource) -> Parsed<String> {
    let entry = table.required(name)?;
    let text = match source {
        HeaderSource::Value => return Ok(entry),
        // The entry is not repeated, as it may be the secret by mistake.
        HeaderSource::Variable => {
            std::env::var(entry).map_err(|_| table.invalid(name, "this environment variable is not set"))?
        }
        HeaderSource::File => super::read_secret(&table.path(name)?.unwrap_or_default()).map_err(|_| {
            table.invalid(name, "cannot read this file; it must exist, be readable, and have at most 1 MB of text")
        })?,
    };
    let advice = "it is empty, or has only white space; put the secret into it, or remove this header";
    Ok(secret::from_text(&text).ok_or_else(|| table.invalid(name, advice))?.to_owned())
}

/// A value that `Debug` does not show.
fn header_value(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn errors_name_their_line_but_no_value() {
        for (text, expected) in [
            ("headers = 'sesame'", "o.toml:1: headers: expected a table"),
            ("\nheaders = { 'X-Key: sesame' = '' }", "o.toml:2: headers: a header's name is not valid"),
            ("[headers]\nA = 'a'\nB = \"sesame\\r\\nC: c\"", "o.toml:3: B: a header's value must be one line"),
            ("headers = { A = ['sesame'] }", "A: expected a string"),
            ("headers = { Content-Length = 5 }", "Content-Length: the node decides"),
            ("headers = { If-None-Match = '*' }", "If-None-Match: the node decides"),
            ("headers = { Proxy-Authorization = 'sesame' }", "use header-env or header-file"),
            ("headers = { a = 'sesame', A = 'sesame' }", "already set"),
            ("header-env = { Authorization = 'PATH' }", "Authorization: this header is already set"),
            ("header-env = { A = 'sesame' }", "A: this environment variable is not set"),
            ("header-file = { A = 'sesame' }", "A: cannot read this file"),
        ] {
            let files = crate::config::FileLog::default();
            let mut fields = Fields::parse(Path::new("o.toml"), text, &files).unwrap();
            let error = read(&mut fields, Some("Bearer sesame")).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
        }
    }
}
