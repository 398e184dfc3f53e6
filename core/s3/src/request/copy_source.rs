//! Parses the source of a copy: `x-amz-copy-source` and `x-amz-copy-source-range`.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPartCopy.html>

use std::ops::Range;

use mews_cluster::view::Config;
use mews_domain::{data::Version, site::bucket_of_host};
use percent_encoding::percent_decode;

use crate::{
    error::{Code, S3Error},
    request::KEY_MAX,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopySource {
    pub bucket: String,
    /// Decoded.
    pub key: Vec<u8>,
    pub version: Option<Version>,
}

/// Parses `[/]bucket/key[?versionId=ID]` with the percent-encoding of forms. Like on AWS, `+` is a
/// space. Clients rely on that: some write `+` for a space, others always escape `+`. A `?` without
/// `versionId` belongs to the key. The source may also be a whole URL.
pub fn parse(header: &[u8], config: &Config) -> Result<CopySource, S3Error> {
    let malformed = || {
        S3Error::invalid_argument(
            "x-amz-copy-source",
            String::from_utf8_lossy(header),
            "Copy Source must mention the source bucket and key: sourcebucket/sourcekey",
        )
    };
    if header.starts_with(b"arn:") {
        return Err(S3Error::not_implemented("An access point as x-amz-copy-source"));
    }
    let (path, version) = split_version(header)?;
    let path: Vec<u8> = path.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    let path: Vec<u8> = percent_decode(&path).collect();
    let path = strip_origin(&path, config).unwrap_or(path);
    let path = path.trim_prefix(b"/");
    let slash = path.iter().position(|byte| *byte == b'/').ok_or_else(malformed)?;
    let bucket = &path[..slash];
    let key = &path[slash + 1..];
    if bucket.is_empty() || key.is_empty() || std::str::from_utf8(key).is_err() {
        return Err(malformed());
    }
    if key.len() > KEY_MAX {
        return Err(S3Error::new(Code::KeyTooLongError, "Your key is too long"));
    }
    let bucket = String::from_utf8(bucket.to_vec()).map_err(|_| malformed())?;
    Ok(CopySource { bucket, key: key.to_vec(), version })
}

/// The bucket and the key in a URL; `None` for other texts. The host counts only if it names a
/// bucket.
fn strip_origin(url: &[u8], config: &Config) -> Option<Vec<u8>> {
    let rest = url.strip_prefix(b"https://").or_else(|| url.strip_prefix(b"http://"))?;
    let (host, path) =
        rest.split_at(rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len()));
    let bucket = bucket_of_host(&String::from_utf8_lossy(host), config);
    Some([bucket.unwrap_or_default().as_bytes(), path].concat())
}

fn split_version(header: &[u8]) -> Result<(&[u8], Option<Version>), S3Error> {
    const MARK: &[u8] = b"?versionId=";
    let Some(at) = header.windows(MARK.len()).rposition(|window| window == MARK) else {
        return Ok((header, None));
    };
    let text = String::from_utf8_lossy(&header[at + MARK.len()..]);
    let version = Version::parse(&text).ok_or_else(|| {
        S3Error::invalid_argument("x-amz-copy-source", &*text, "Invalid version id specified")
    })?;
    Ok((&header[..at], Some(version)))
}

/// Parses `bytes=first-last` for a source of `size` bytes. Both ends are required and must be
/// within the source.
pub fn parse_range(header: &[u8], size: u64) -> Result<Range<u64>, S3Error> {
    let text = String::from_utf8_lossy(header);
    let number = |digits: &str| {
        digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse::<u64>().ok())?
    };
    let ends = text.strip_prefix("bytes=").and_then(|ends| ends.split_once('-'));
    let ends = ends.and_then(|(first, last)| Some((number(first)?, number(last)?)));
    let Some((first, last)) = ends.filter(|(first, last)| first <= last) else {
        return Err(S3Error::invalid_argument(
            "x-amz-copy-source-range",
            text,
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first \
             and last are the zero-based offsets of the first and last bytes to copy",
        ));
    };
    if first >= size {
        return Err(S3Error::invalid_request(format!(
            "The specified copy range is invalid for the source object size: {size}"
        )));
    }
    if last >= size {
        let message = format!("Range specified is not valid for source object of size: {size}");
        return Err(S3Error::invalid_argument("x-amz-copy-source-range", text, message));
    }
    Ok(first..last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(header: &[u8]) -> Result<CopySource, S3Error> {
        super::parse(header, &Config { root_domain: Some("s3.test".into()), ..Config::default() })
    }

    fn copy_source(bucket: &str, key: &str) -> CopySource {
        CopySource { bucket: bucket.to_owned(), key: key.as_bytes().to_vec(), version: None }
    }

    #[test]
    fn copy_source_header_is_url_decoded() {
        for (header, key) in [
            ("bucket/key", "key"),
            ("/bucket/key", "key"),
            ("%2Fbucket%2Fkey", "key"),
            ("bucket//key", "/key"),
            ("bucket/a//b/", "a//b/"),
            ("bucket/../y", "../y"),
            ("bucket/a%20b+c", "a b c"),
            ("bucket/a+b%2Bc", "a b+c"),
            ("bucket/%C3%A9", "é"),
            ("bucket/é", "é"),
            ("bucket/100%", "100%"),
            ("bucket/a?b", "a?b"),
            ("https://s3.test/bucket/a/b", "a/b"),
            ("http%3A//s3.test%3A3900/bucket/key", "key"),
            ("https://bucket.s3.test:3900/a/b", "a/b"),
            ("bucket/https://s3.test/a", "https://s3.test/a"),
            ("bucket/a%3FversionId=x", "a?versionId=x"),
        ] {
            assert_eq!(parse(header.as_bytes()), Ok(copy_source("bucket", key)), "{header}");
        }
    }

    #[test]
    fn copy_source_needs_valid_bucket_key_and_version() {
        for header in [
            "",
            "/",
            "bucket",
            "/bucket",
            "bucket/",
            "//key",
            "b/%ff",
            "https://s3.test",
            "http://b.s3.test/",
        ] {
            let error = parse(header.as_bytes()).expect_err(header);
            assert_eq!(error.code, Code::InvalidArgument, "{header}");
        }
        let long = format!("bucket/{}", "k".repeat(1025));
        assert_eq!(parse(long.as_bytes()).expect_err("too long").code, Code::KeyTooLongError);
        let version = parse(b"bucket/key?versionId=3HL4kqtJvjVBH40Nrjfkd").expect_err("no id");
        assert_eq!(version.code, Code::InvalidArgument);
        let null = CopySource { version: Some(Version::Null), ..copy_source("bucket", "key") };
        assert_eq!(parse(b"bucket/key?versionId=null"), Ok(null));
    }

    #[test]
    fn copy_range_needs_both_ends_within_the_source() {
        assert_eq!(parse_range(b"bytes=0-0", 1), Ok(0..1));
        assert_eq!(parse_range(b"bytes=5-9", 10), Ok(5..10));
        for header in [
            "",
            "bytes",
            "bytes=",
            "bytes=5-",
            "bytes=-5",
            "0-4",
            "bytes=4-0",
            "bytes=0-4,6-7",
            "bytes=+0-4",
            "bytes=0-99999999999999999999",
        ] {
            let error = parse_range(header.as_bytes(), 10).expect_err(header);
            assert_eq!(error.code, Code::InvalidArgument, "{header}");
        }
        assert_eq!(parse_range(b"bytes=5-10", 10).expect_err("beyond").code, Code::InvalidArgument);
        assert_eq!(parse_range(b"bytes=0-0", 0).expect_err("empty").code, Code::InvalidRequest);
    }
}
