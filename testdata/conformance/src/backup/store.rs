//! Fills and compares stores through the S3 API alone.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::domain::digest;
use percent_encoding::percent_decode_str;

use super::Site;
use crate::{
    daemon::Daemon,
    signed::{BucketAccess, DEFAULT_ACCESS},
    wire::{RawConnection, Response},
};

const SETTINGS: [&str; 10] = [
    "versioning",
    "object-lock",
    "cors",
    "lifecycle",
    "tagging",
    "encryption",
    "ownershipControls",
    "policy",
    "publicAccessBlock",
    "website",
];

/// Header fields that differ between requests, or between a version and its copy.
const VOLATILE_HEADERS: [&str; 6] = [
    "date",
    "last-modified",
    "x-amz-expiration",
    "x-amz-id-2",
    "x-amz-request-id",
    "x-amz-version-id",
];

#[derive(Clone, Copy)]
pub struct Bucket<'a> {
    pub daemon: &'a Daemon,
    pub name: &'a str,
}

/// The key and the ID of a version, and whether it is a delete marker.
pub type ListedVersion = (String, String, bool);

/// The text of each element with this name.
pub fn find_elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let start = format!("<{name}>");
    let end = format!("</{name}>");
    document.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect()
}

fn to_text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

impl Bucket<'_> {
    pub fn send(
        &self,
        method: &str,
        (key, query): (&str, &str),
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let mut signed: Vec<_> =
            headers.iter().copied().filter(|it| it.0.starts_with("x-")).collect();
        signed.sort_unstable();
        let access = BucketAccess { bucket: self.name, ..DEFAULT_ACCESS };
        let target = access.presign(self.daemon, method, &format!("{key}?{query}"), &signed);
        let host = self.daemon.s3();
        let len = body.len();
        let sum = STANDARD.encode(digest::md5(body));
        let mut head =
            format!("{method} {target} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {len}\r\n");
        head.extend((len > 0).then(|| format!("content-md5: {sum}\r\n")));
        head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        let mut connection = RawConnection::connect(host);
        connection.send(&[head.as_bytes(), b"\r\n", body].concat());
        connection.response(false, Duration::from_mins(1)).expect("a response")
    }

    pub fn send_ok(
        &self,
        method: &str,
        target: (&str, &str),
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> String {
        let response = self.send(method, target, headers, body);
        assert!(
            response.status < 300,
            "{method} {}/{target:?} {headers:?}: {}",
            self.name,
            to_text(&response)
        );
        to_text(&response)
    }

    pub fn put(&self, key: &str, content: &[u8]) {
        self.send_ok("PUT", (key, ""), &[], content);
    }

    /// The content, or else the status.
    pub fn get(&self, key: &str) -> String {
        let response = self.send("GET", (key, ""), &[], b"");
        if response.status == 200 { to_text(&response) } else { response.status.to_string() }
    }

    pub fn configure(&self, setting: &str, document: &str) {
        self.send_ok("PUT", ("", &format!("{setting}=")), &[], document.as_bytes());
    }

    pub fn set_versioning(&self, status: &str) {
        self.configure(
            "versioning",
            &format!(
                "<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
            ),
        );
    }

    pub fn enable_object_lock(&self) {
        self.set_versioning("Enabled");
        self.configure(
            "object-lock",
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></\
             ObjectLockConfiguration>",
        );
    }

    /// The parts may be small, and their numbers have gaps.
    pub fn upload_parts(&self, key: &str, headers: &[(&str, &str)], parts: &[Vec<u8>]) {
        let created = self.send_ok("POST", (key, "uploads="), headers, b"");
        let upload = format!("uploadId={}", find_elements(&created, "UploadId")[0]);
        let mut list = String::new();
        for (number, part) in (1..).step_by(2).zip(parts) {
            self.send_ok("PUT", (key, &format!("partNumber={number}&{upload}")), &[], part);
            let etag = hex::encode(digest::md5(part));
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        self.send_ok("POST", (key, &upload), &[("x-mews-import", "test")], list.as_bytes());
    }

    pub fn list_versions(&self) -> Vec<ListedVersion> {
        let page = self.send_ok("GET", ("", "encoding-type=url&versions="), &[], b"");
        assert_eq!(find_elements(&page, "IsTruncated"), ["false"]);
        let page = page
            .replace("<DeleteMarker>", "<Version>marker")
            .replace("</DeleteMarker>", "</Version>");
        let parse = |element: &str| {
            let key = find_elements(element, "Key")[0].replace('+', " ");
            let key = percent_decode_str(&key).decode_utf8().expect("UTF-8").into_owned();
            (key, find_elements(element, "VersionId")[0].to_owned(), element.starts_with("marker"))
        };
        find_elements(&page, "Version").into_iter().map(parse).collect()
    }

    fn describe_version(&self, (key, id, is_marker): &ListedVersion) -> String {
        if *is_marker {
            return format!("{key:?}: delete marker");
        }
        let query = format!("versionId={id}");
        let mut object =
            self.send("GET", (key, &query), &[("x-amz-checksum-mode", "ENABLED")], b"");
        assert!(object.status == 200 && object.complete, "{key:?}: {}", object.status);
        // A legal hold that has ended is none.
        object
            .headers
            .retain(|(name, value)| !VOLATILE_HEADERS.contains(&&**name) && value != "OFF");
        object.headers.sort();
        let read =
            |attribute| self.send_ok("GET", (key, &format!("{attribute}=&{query}")), &[], b"");
        let tags = read("tagging");
        let acl = read("acl");
        let sum = digest::sha256_hex(&object.body);
        format!(
            "{key:?}: {sum} {:?} {:?} {:?}",
            object.headers,
            find_elements(&tags, "Tag"),
            find_elements(&acl, "URI")
        )
    }
}

/// A line for each setting and each version of these buckets.
pub fn dump_store(site: &Site, buckets: &[&str]) -> Vec<String> {
    let mut lines = Vec::new();
    for bucket in buckets.iter().map(|name| site.bucket(name)) {
        let info = site.json(&["bucket", "info", bucket.name]);
        lines.extend(
            ["globalAliases", "quotas", "publicRead"]
                .map(|field| format!("{field}: {}", info[field])),
        );
        for setting in SETTINGS {
            let response = bucket.send("GET", ("", &format!("{setting}=")), &[], b"");
            lines.extend((response.status != 404).then(|| to_text(&response)));
        }
        let acl = bucket.send_ok("GET", ("", "acl="), &[], b"");
        lines.push(format!("acl: {:?}", find_elements(&acl, "URI")));
        lines.extend(bucket.list_versions().iter().map(|version| bucket.describe_version(version)));
    }
    lines
}
