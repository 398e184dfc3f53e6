//! Forms and their policies. The file is the bytes before the next delimiter, however the body is
//! split.
//!
//! The first line is the content type. The rest is taken both as a body and as a policy.

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::{
    s3::{post::fuzz, request},
    view::Config,
};

use crate::{aws_chunked::decode_body, routing::read_head};

pub fn check_input(input: &[u8]) {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else { return };
    let content_type = &input[..end];
    let body = &input[end + 1..];
    let key = ("key".to_owned(), String::from_utf8_lossy(content_type).into_owned());
    fuzz::is_allowed(&STANDARD.encode(body), &[key, ("bucket".to_owned(), "b".to_owned())]);

    let read_file = |piece| {
        let head = read_head(&[b"POST /b\nhost h\ncontent-type ", content_type].concat());
        let (decoder, file_at) =
            fuzz::open_form(request::parse(head, &Config::default()).ok()?, body).ok()?;
        let file = decode_body(decoder, &body[file_at..], piece)?;
        assert!(body[file_at..].starts_with(&[&file[..], b"\r\n--"].concat()));
        Some(file)
    };
    assert_eq!(read_file(1 + input.len() % 7), read_file(usize::MAX));
}

pub fn list_samples() -> Vec<Vec<u8>> {
    let form = "multipart/form-data; boundary=\"X\"\n\
                --X\r\nContent-Disposition: form-data; name=\"key\"\r\n\
                \r\na/${filename}\r\n--X\r\nContent-Disposition: form-data; name=file; \
                filename=\"C:\\\\a\\\"b\"\r\nContent-Type: text/plain\r\n\
                \r\nsome\r\n--bytes\r\n--X--\r\n";
    let policy = r#"a/k
        {"expiration": "2030-01-01T00:00:00.000Z", "conditions": [{"bucket": "b"}, ["starts-with", "$key", "a/"], ["eq", "$acl", ""], ["content-length-range", 1, "10"]]}"#;
    vec![form.into(), policy.into()]
}
