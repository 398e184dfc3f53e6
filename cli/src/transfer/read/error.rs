//! Why one version was not copied. The kind of error decides whether the copy is tried again.

use std::{fmt, io};

use crate::{client::HttpResponse, transfer::model::version::VersionInfo};

#[derive(Debug)]
pub enum CopyError {
    /// Another attempt may succeed, as after a broken connection.
    Transient(String),
    /// The version at the source has changed since it was inspected. Its key is then listed again.
    SourceChanged,
    /// A client has written the key in the cluster since the comparison. That write stays.
    TargetChanged,
    /// Another attempt would fail in the same way.
    Permanent(String),
    /// The file with the content is damaged or unreadable.
    BadFile(String),
}

impl fmt::Display for CopyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Transient(reason) | Self::Permanent(reason) | Self::BadFile(reason) => reason,
            Self::SourceChanged => "it changes during each copy",
            Self::TargetChanged => "written in the cluster meanwhile, not replaced",
        })
    }
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> Self {
        Self::Transient(error.to_string())
    }
}

/// The S3 client reports a request that has got no answer as a text. Such a request may be
/// repeated.
impl From<String> for CopyError {
    fn from(reason: String) -> Self {
        Self::Transient(reason)
    }
}

impl CopyError {
    /// The error for a refused request. `what` says what has failed, such as "cannot store it".
    pub fn from_response(what: &str, response: &HttpResponse) -> Self {
        let reason = format!("{what}: {}", response.error_text());
        if response.is_transient() { Self::Transient(reason) } else { Self::Permanent(reason) }
    }

    /// The error for a content that does not match its ETag. In a backup, that means a damaged
    /// file.
    pub fn etag_mismatch(version: &VersionInfo) -> Self {
        if version.is_from_backup() {
            return Self::damaged_backup();
        }
        let reason = "its content does not match its ETag. If the ETags of this store are no MD5 \
             sums, add --ignore-etags";
        Self::Permanent(reason.to_owned())
    }

    pub fn damaged_backup() -> Self {
        Self::BadFile("its file in the backup is damaged. See `mews backup verify`".to_owned())
    }
}
