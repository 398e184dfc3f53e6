//! Parses the beginning of a `multipart/form-data` body: the fields before the file.
//!
//! <https://www.rfc-editor.org/rfc/rfc7578>

use crate::error::{Code, S3Error};

/// The maximum size of everything before the file.
pub(super) const FIELDS_MAX: usize = 20 << 10;

/// How much of a body to read to find its file: the fields, and the header of the file's part.
pub(super) const PREFIX_LEN: usize = FIELDS_MAX + (4 << 10);

/// A form up to its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParsedForm {
    /// Names in lower case, in the order sent. The values of a repeated field are joined with
    /// commas.
    pub(super) fields: Vec<(String, String)>,
    /// The client's file name, without its directories, if it sends one.
    pub(super) file_name: Option<String>,
    /// Where the file begins in the bytes that were parsed.
    pub(super) file_offset: usize,
}

/// The boundary in the `Content-Type` of a form.
pub(super) fn parse_boundary(content_type: &[u8]) -> Result<Vec<u8>, S3Error> {
    let text = std::str::from_utf8(content_type).unwrap_or_default();
    let (kind, parameters) = text.split_once(';').unwrap_or((text, ""));
    if !kind.trim().eq_ignore_ascii_case("multipart/form-data") {
        let condition = "Bucket POST must be of the enclosure-type multipart/form-data";
        let error = S3Error::new(Code::PreconditionFailed, format!("{condition}."));
        return Err(error.detail("Condition", condition));
    }
    let boundary = find_parameter(parameters, "boundary").filter(|boundary| !boundary.is_empty());
    boundary.map(String::into_bytes).ok_or_else(malformed_form)
}

/// The value of a parameter such as `name="value"`.
fn find_parameter(parameters: &str, wanted: &str) -> Option<String> {
    let mut rest = parameters;
    loop {
        rest = rest.trim_start_matches([';', ' ', '\t']);
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => {
                let end = find_closing_quote(quoted)?;
                (quoted[..end].replace("\\\"", "\""), &quoted[end + 1..])
            }
            None => {
                let end = after.find(';').unwrap_or(after.len());
                (after[..end].trim().to_owned(), &after[end..])
            }
        };
        if name.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        rest = after;
    }
}

/// The position of the closing quote. Only a quote can be escaped: browsers send paths with single
/// backslashes.
fn find_closing_quote(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    (0..bytes.len()).find(|at| bytes[*at] == b'"' && (*at == 0 || bytes[at - 1] != b'\\'))
}

/// Parses the fields. `is_whole` says whether `body` is all of it.
pub(super) fn parse(body: &[u8], boundary: &[u8], is_whole: bool) -> Result<ParsedForm, S3Error> {
    let delimiter = [b"--", boundary].concat();
    let unfinished = || if is_whole { malformed_form() } else { fields_too_long() };
    // The preamble before the first delimiter is ignored.
    let mut at = find_bytes(body, &delimiter, 0).ok_or_else(unfinished)? + delimiter.len();
    let mut fields: Vec<(String, String)> = Vec::new();
    loop {
        if body[at..].starts_with(b"--") {
            return Err(missing_file());
        }
        let line_end = find_bytes(body, b"\r\n", at).ok_or_else(unfinished)?;
        let header_end = find_bytes(body, b"\r\n\r\n", line_end).ok_or_else(unfinished)?;
        let header =
            std::str::from_utf8(&body[line_end..header_end]).map_err(|_| malformed_form())?;
        let begin = header_end + 4;
        let disposition = find_disposition(header).ok_or_else(malformed_form)?;
        let name =
            find_parameter(disposition, "name").ok_or_else(malformed_form)?.to_ascii_lowercase();
        if name == "file" {
            if begin > PREFIX_LEN || at > FIELDS_MAX {
                return Err(fields_too_long());
            }
            let file_name = find_parameter(disposition, "filename")
                .map(|path| path.rsplit(['/', '\\']).next().unwrap_or_default().to_owned());
            return Ok(ParsedForm { fields, file_name, file_offset: begin });
        }
        let end =
            find_bytes(body, &[b"\r\n", &delimiter[..]].concat(), begin).ok_or_else(unfinished)?;
        let value = std::str::from_utf8(&body[begin..end]).map_err(|_| malformed_form())?;
        match fields.iter_mut().find(|(each, _)| *each == name) {
            Some((_, values)) => *values = format!("{values},{value}"),
            None => fields.push((name, value.to_owned())),
        }
        at = end + 2 + delimiter.len();
    }
}

/// The parameters of the field `Content-Disposition` in a part's header.
fn find_disposition(header: &str) -> Option<&str> {
    let mut lines = header.split("\r\n").filter_map(|line| line.split_once(':'));
    let (_, value) =
        lines.find(|(name, _)| name.trim().eq_ignore_ascii_case("content-disposition"))?;
    let (kind, parameters) = value.split_once(';')?;
    kind.trim().eq_ignore_ascii_case("form-data").then_some(parameters)
}

fn find_bytes(bytes: &[u8], wanted: &[u8], from: usize) -> Option<usize> {
    let found = bytes.get(from..)?.windows(wanted.len()).position(|window| window == wanted)?;
    Some(from + found)
}

fn malformed_form() -> S3Error {
    S3Error::new(
        Code::MalformedPOSTRequest,
        "The body of your POST request is not well-formed multipart/form-data.",
    )
}

pub(super) fn fields_too_long() -> S3Error {
    S3Error::new(
        Code::MaxPostPreDataLengthExceededError,
        "Your POST request fields preceding the upload file were too large.",
    )
    .detail("MaxPostPreDataLengthBytes", FIELDS_MAX.to_string())
}

fn missing_file() -> S3Error {
    S3Error::new(
        Code::IncorrectNumberOfFilesInPostRequest,
        "POST requires exactly one file upload per request.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form_body(parts: &[(&str, &str)]) -> String {
        let part = |(disposition, value): &(&str, &str)| {
            format!("--X\r\nContent-Disposition: form-data; {disposition}\r\n\r\n{value}\r\n")
        };
        parts.iter().map(part).collect::<String>() + "--X--\r\n"
    }

    fn parse_parts(parts: &[(&str, &str)]) -> Result<ParsedForm, Code> {
        parse(form_body(parts).as_bytes(), b"X", true).map_err(|error| error.code)
    }

    #[test]
    fn form_fields_are_parsed_up_to_the_file() {
        let parts = [
            ("name=\"Key\"", "a/${filename}"),
            ("name=acl; filename=\"\"", "private"),
            ("name=\"x\"", "1"),
            ("name=\"X\"", "2"),
            ("name=\"file\"; filename=\"C:\\photos\\cat.jpg\"", "bytes"),
            ("name=\"after\"", "ignored"),
        ];
        let form = parse_parts(&parts).expect("a form");
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let expected = [pair("key", "a/${filename}"), pair("acl", "private"), pair("x", "1,2")];
        assert_eq!(form.fields, expected);
        assert_eq!(form.file_name.as_deref(), Some("cat.jpg"));
        assert!(form_body(&parts)[form.file_offset..].starts_with("bytes\r\n--X"));
    }

    #[test]
    fn form_without_file_or_with_oversized_fields_is_refused() {
        assert_eq!(
            parse_parts(&[("name=\"key\"", "k")]),
            Err(Code::IncorrectNumberOfFilesInPostRequest)
        );
        assert_eq!(parse_parts(&[("nome=\"key\"", "k")]), Err(Code::MalformedPOSTRequest));
        let long = "v".repeat(FIELDS_MAX);
        let parts = [("name=\"key\"", &long[..]), ("name=\"file\"", "")];
        assert_eq!(parse_parts(&parts), Err(Code::MaxPostPreDataLengthExceededError));
        let beginning = &form_body(&parts).into_bytes()[..FIELDS_MAX];
        let error = parse(beginning, b"X", false).expect_err("no file yet");
        assert_eq!(error.code, Code::MaxPostPreDataLengthExceededError);
        assert_eq!(parse(b"", b"X", true).expect_err("empty").code, Code::MalformedPOSTRequest);
    }

    #[test]
    fn boundary_is_parsed_from_content_type() {
        for (value, expected) in [
            ("multipart/form-data; boundary=abc", "abc"),
            ("Multipart/Form-Data; charset=utf-8; boundary=\"a b\"", "a b"),
        ] {
            assert_eq!(parse_boundary(value.as_bytes()), Ok(expected.into()));
        }
        for (value, code) in [
            ("multipart/form-data", Code::MalformedPOSTRequest),
            ("multipart/form-data; boundary=", Code::MalformedPOSTRequest),
            ("text/plain; boundary=a", Code::PreconditionFailed),
        ] {
            assert_eq!(parse_boundary(value.as_bytes()).expect_err(value).code, code);
        }
    }
}
