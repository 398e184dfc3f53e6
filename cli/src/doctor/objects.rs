//! The basic features of any store: objects with arbitrary keys, and listings.

use super::{
    Probe, ProbeResult,
    report::{Finding, ProbeVerdict},
    session::{RequestError, Session, require_success},
};
use crate::client::{HttpResponse, S3Request, uri_encode};

/// In order of execution.
pub const PROBES: &[Probe] = &[
    ("read-after-write", read_after_write),
    ("read-after-overwrite", read_after_overwrite),
    ("read-after-delete", read_after_delete),
    ("list-after-write", list_after_write),
    ("list-pages", list_pages),
    ("list-delimiter", list_delimiter),
    ("metadata", probe_metadata),
    ("copy", probe_copy),
    ("delete-many", delete_many),
    ("multipart", probe_multipart),
    ("keys-with-empty-segments", keys_with_empty_segments),
    ("keys-with-dots", keys_with_dots),
    ("keys-with-any-character", keys_with_any_character),
];

/// The body of an object; `None` if it does not exist.
fn get_object(session: &mut Session, key: &str) -> Result<Option<Vec<u8>>, RequestError> {
    let response = session.send(S3Request::object("GET", key))?;
    if response.status == 404 { Ok(None) } else { Ok(Some(require_success(response)?.body)) }
}

/// A page of a listing.
fn list_page(session: &mut Session, query: &str) -> Result<HttpResponse, RequestError> {
    session.require(S3Request::bucket("GET").query(format!("list-type=2&{query}")))
}

fn parse_keys(page: &HttpResponse) -> Result<Vec<String>, RequestError> {
    let text = page.text();
    let keys = text.split("<Key>").skip(1).filter_map(|rest| rest.split("</Key>").next());
    keys.map(decode_text).collect()
}

/// The keys on the first page of a listing.
fn list_keys(session: &mut Session, prefix: &str) -> Result<Vec<String>, RequestError> {
    parse_keys(&list_page(session, &format!("prefix={}", uri_encode(prefix, false)))?)
}

fn decode_text(text: &str) -> Result<String, RequestError> {
    let decoded = quick_xml::escape::unescape(text);
    Ok(decoded.map_err(|error| format!("the listing is not valid XML: {error}"))?.into_owned())
}

fn read_after_write(session: &mut Session) -> ProbeResult {
    for number in 0..10 {
        let body = format!("body {number}").repeat(number * 500 + 1);
        let key = session.create_object(&format!("write-{number}"), body.as_bytes())?;
        if get_object(session, &key)?.as_deref() != Some(body.as_bytes()) {
            return Ok(Finding::wrong(format!("object {number} differs from the uploaded one")));
        }
    }
    Ok(Finding::honoured("10 of 10"))
}

fn read_after_overwrite(session: &mut Session) -> ProbeResult {
    for number in 0..10 {
        let body = format!("version {number}");
        let key = session.create_object("overwritten", body.as_bytes())?;
        if get_object(session, &key)?.as_deref() != Some(body.as_bytes()) {
            return Ok(Finding::wrong(format!("a read after write {number} returns other data")));
        }
    }
    Ok(Finding::honoured("10 of 10"))
}

fn read_after_delete(session: &mut Session) -> ProbeResult {
    let key = session.create_object("deleted", b"soon gone")?;
    session.require(S3Request::object("DELETE", &key))?;
    Ok(match get_object(session, &key)? {
        None => Finding::honoured("404 after DELETE"),
        Some(_) => Finding::wrong("still readable after DELETE"),
    })
}

fn list_after_write(session: &mut Session) -> ProbeResult {
    let series = session.register_key("listed/");
    let mut stored = Vec::new();
    for number in 0..10 {
        stored.push(session.create_object(&format!("listed/{number}"), b"x")?);
        let listed = list_keys(session, &series)?;
        if listed != stored {
            return Ok(Finding::wrong(format!(
                "{} PUTs, but {} keys listed",
                stored.len(),
                listed.len()
            )));
        }
    }
    session.require(S3Request::object("DELETE", &stored.remove(0)))?;
    if list_keys(session, &series)? != stored {
        return Ok(Finding::wrong("a deleted object is still listed"));
    }
    Ok(Finding::honoured("after each of 10 PUTs and a DELETE"))
}

fn list_pages(session: &mut Session) -> ProbeResult {
    let series = session.register_key("page/");
    let mut stored = Vec::new();
    for number in 0..7 {
        stored.push(session.create_object(&format!("page/{number}"), b"x")?);
    }
    let mut found = Vec::new();
    let mut token = None::<String>;
    for _ in 0..10 {
        let mut query = format!("max-keys=3&prefix={}", uri_encode(&series, false));
        if let Some(token) = &token {
            query += &format!("&continuation-token={}", uri_encode(token, false));
        }
        let response = list_page(session, &query)?;
        let page = parse_keys(&response)?;
        if page.len() > 3 {
            return Ok(Finding::ignored(format!("{} keys for max-keys=3", page.len())));
        }
        found.extend(page);
        token =
            response.element("NextContinuationToken").as_deref().map(decode_text).transpose()?;
        if token.is_none() {
            break;
        }
    }
    Ok(if found == stored {
        Finding::honoured("7 keys in pages of 3")
    } else {
        Finding::wrong(format!("{} of 7 keys on the pages", found.len()))
    })
}

fn list_delimiter(session: &mut Session) -> ProbeResult {
    let series = session.register_key("tree/");
    for name in ["tree/a", "tree/b/c", "tree/b/d"] {
        session.create_object(name, b"x")?;
    }
    let query = format!("delimiter=%2F&prefix={}", uri_encode(&series, false));
    let text = list_page(session, &query)?.text();
    let keys = text.matches("<Key>").count();
    let prefixes = text.matches("<CommonPrefixes>").count();
    Ok(match (keys, prefixes) {
        (1, 1) => Finding::honoured("one key, one common prefix"),
        (3, 0) => Finding::ignored("the delimiter is ignored"),
        _ => Finding::wrong(format!("{keys} keys and {prefixes} common prefixes, not one of each")),
    })
}

fn probe_metadata(session: &mut Session) -> ProbeResult {
    let key = session.register_key("metadata");
    let sent = [
        ("content-type", "text/x-doctor"),
        ("cache-control", "max-age=7"),
        ("content-disposition", "attachment"),
        ("content-language", "de"),
        ("x-amz-meta-who", "the doctor"),
    ];
    session.require(S3Request::put(&key, b"x").headers(sent))?;
    let head = session.require(S3Request::object("HEAD", &key))?;
    let lost = sent.iter().filter(|(name, value)| head.header(name) != Some(value));
    let lost: Vec<&str> = lost.map(|(name, _)| *name).collect();
    Ok(if lost.is_empty() {
        Finding::honoured("headers and x-amz-meta-* are returned")
    } else {
        Finding::ignored(format!("not returned: {}", lost.join(", ")))
    })
}

fn probe_copy(session: &mut Session) -> ProbeResult {
    let to = session.register_key("copy-to");
    let from = session.create_object("copy-from", b"copied")?;
    let source = format!("/{}/{}", session.bucket.name, uri_encode(&from, true));
    let request = S3Request::object("PUT", &to).header("x-amz-copy-source", source);
    session.require(request)?;
    Ok(match get_object(session, &to)?.as_deref() {
        Some(b"copied") => Finding::honoured("identical copy"),
        Some(b"") => Finding::ignored("an empty object was made instead of a copy"),
        Some(_) | None => Finding::wrong("the copy differs"),
    })
}

fn delete_many(session: &mut Session) -> ProbeResult {
    let keys = [session.create_object("many-1", b"x")?, session.create_object("many-2", b"x")?];
    let objects: String =
        keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    let body =
        format!("<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{objects}</Delete>");
    session.require(S3Request::bucket("POST").query("delete=").body_with_md5(body.as_bytes()))?;
    for key in &keys {
        if get_object(session, key)?.is_some() {
            return Ok(Finding::ignored("the objects still exist"));
        }
    }
    Ok(Finding::honoured("both are deleted"))
}

fn probe_multipart(session: &mut Session) -> ProbeResult {
    let key = session.register_key("multipart");
    let begun = session.require(S3Request::object("POST", &key).query("uploads="))?;
    let Some(upload) = begun.element("UploadId") else {
        return Ok(Finding::wrong("missing upload ID"));
    };
    let parts = [vec![b'a'; 5 << 20], b"the end".to_vec()];
    let mut list = String::new();
    for (number, part) in (1..).zip(&parts) {
        let query = format!("partNumber={number}&uploadId={}", uri_encode(&upload, false));
        let response = session.require(S3Request::put(&key, part).query(query))?;
        let tag = response.header("etag").unwrap_or_default();
        list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
    }
    let complete = |session: &mut Session, list: &str| {
        let body = format!(
            "<CompleteMultipartUpload \
             xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{list}</CompleteMultipartUpload>"
        );
        let query = format!("uploadId={}", uri_encode(&upload, false));
        session.send(S3Request::object("POST", &key).query(query).body(body.as_bytes()))
    };
    let missing =
        format!("{list}<Part><PartNumber>3</PartNumber><ETag>\"{:032}\"</ETag></Part>", 0);
    let refused = complete(session, &missing)?;
    // S3 may answer 200 before the result is known, and report a failure in the body.
    if refused.is_success() && refused.element("Error").is_none() {
        return Ok(Finding::wrong("completed with a missing part"));
    }
    require_success(complete(session, &list)?)?;
    Ok(if get_object(session, &key)? == Some(parts.concat()) {
        Finding::honoured("two parts are combined; a missing part is refused")
    } else {
        Finding::wrong("the object differs from its parts")
    })
}

/// Puts each key with its own body, and checks that all of them exist separately.
fn probe_distinct_keys(session: &mut Session, names: &[&str]) -> ProbeResult {
    let mut stored = Vec::new();
    let mut refused = Vec::new();
    for name in names {
        let key = session.register_key(name);
        let response = session.send(S3Request::put(&key, key.as_bytes()))?;
        if response.is_success() {
            stored.push(key);
        } else {
            refused.push(format!("{name:?}: {}", response.summary()));
        }
    }
    for key in &stored {
        match get_object(session, key)? {
            Some(body) if body == key.as_bytes() => {}
            Some(_) => return Ok(Finding::wrong(format!("{key:?} is confused with another key"))),
            None => return Ok(Finding::wrong(format!("{key:?} is missing after PUT"))),
        }
        if !list_keys(session, key)?.contains(key) {
            return Ok(Finding::wrong(format!("{key:?} is listed under another name")));
        }
    }
    Ok(if refused.is_empty() {
        Finding::honoured(format!("{} keys", stored.len()))
    } else {
        Finding { verdict: ProbeVerdict::Refused, detail: refused.join(", ") }
    })
}

fn keys_with_empty_segments(session: &mut Session) -> ProbeResult {
    probe_distinct_keys(session, &["seg/a/b", "seg/a//b", "seg//a/b", "seg/a/b/", "/seg/a/b"])
}

fn keys_with_dots(session: &mut Session) -> ProbeResult {
    probe_distinct_keys(session, &["dot/y", "dot/../y", "../y", "dot/./y", "dot/.", "dot/.."])
}

fn keys_with_any_character(session: &mut Session) -> ProbeResult {
    probe_distinct_keys(
        session,
        &["a b", "a+b", "a%20b", "a&b<c>\"d'", "é", "日本", "a?b#c", "a\\b", "~*'()!"],
    )
}
