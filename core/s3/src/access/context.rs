//! The values of condition keys for a request.

use mews_base::{date, time::Timestamp};
use mews_cluster::view::Config;
use mews_domain::{
    client::resolve_client,
    data::Version,
    policy::{
        Budget,
        key::{ConditionKey, KeyValues, LockProperty, RequestValues, TLS_VERSION_MIN},
    },
};
use mews_store::table::object::Tags;

use crate::request::{
    Operation, Request,
    acl::sets_acl,
    copy_source::{self, CopySource},
    lock::{HOLD_HEADER, MODE_HEADER, UNTIL_HEADER},
    sse, tagging,
};

/// Tags that a policy may refer to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KnownTags<'a> {
    /// The object or the body is not read yet.
    Unread,
    /// `None`: the key is never available for this operation.
    Read(Option<&'a Tags>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PolicyContext<'a> {
    pub(crate) request: &'a Request,
    /// The prefix of a listing that would show the request's object.
    pub(crate) key_as_prefix: Option<&'a str>,
    /// The operation to authorize. For the source of a copy, it is not that of the request.
    pub(crate) op: Operation,
    /// The version ID in the request.
    pub(crate) version: Option<Version>,
    pub(crate) config: &'a Config,
    pub(crate) now: Timestamp,
    /// The ID of the access key; `None` for unsigned requests.
    pub(crate) sender: Option<&'a str>,
    /// The tags of the object before the request.
    pub(crate) existing_tags: KnownTags<'a>,
    /// The tags in the document of PutObjectTagging, or those that a copy takes over. `Unread` as
    /// long as any document is.
    pub(crate) body_tags: KnownTags<'a>,
    pub(crate) budget: &'a Budget,
}

/// The cost of finding and copying a short value, in bytes of a [`Budget`].
const LOOKUP_BYTES: usize = 64;

const DAY_MILLIS: u64 = 86_400_000;

impl RequestValues for PolicyContext<'_> {
    fn sender(&self) -> Option<&str> {
        self.sender
    }

    fn budget(&self) -> &Budget {
        self.budget
    }

    fn knows_source_ip(&self) -> bool {
        // Without `trusted_proxies`, the address counts as unknown. The peer may be a proxy, whose
        // private address would make every client look like a local one.
        self.config.trusted_proxies.is_some()
            && self.budget.spend(self.source_len(&ConditionKey::SourceIp)).is_some()
            && resolve_client(&self.request.head, self.config).0.is_some()
    }

    fn values(&self, key: &ConditionKey) -> KeyValues {
        if self.budget.spend(LOOKUP_BYTES + self.source_len(key)).is_none() {
            return KeyValues::Known(Vec::new());
        }
        let one = |value: Option<String>| KeyValues::Known(value.into_iter().collect());
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        match key {
            ConditionKey::SourceIp => one(resolve_client(&self.request.head, self.config)
                .0
                .map(|address| address.to_string())),
            ConditionKey::SecureTransport => {
                one(Some(resolve_client(&self.request.head, self.config).1.to_string()))
            }
            ConditionKey::CurrentTime => one(Some(date::to_iso8601(self.now))),
            ConditionKey::EpochTime => one(Some((self.now.0 / 1000).to_string())),
            ConditionKey::Username
            | ConditionKey::PrincipalArn
            | ConditionKey::PrincipalType
            | ConditionKey::PrincipalAccount
            | ConditionKey::PrincipalIsService
            | ConditionKey::ViaService
            | ConditionKey::ForeignSender
            | ConditionKey::AwsOnly
            | ConditionKey::Absent => key.read_from_sender(self.sender),
            ConditionKey::SignatureVersion => {
                one(self.sender.map(|_| self.signature_version().to_owned()))
            }
            ConditionKey::AuthType => one(self.sender.map(|_| self.auth_type().to_owned())),
            ConditionKey::ObjectCreation => one(Some(self.creates_object().to_string())),
            ConditionKey::VersionId => one(self.version.map(|version| version.to_string())),
            ConditionKey::Region => one(Some(self.config.region.clone())),
            ConditionKey::SignatureAge => {
                one(self.find_signing_time().map(|at| self.now.0.saturating_sub(at.0).to_string()))
            }
            ConditionKey::TlsVersion => {
                let (_, is_secure) = resolve_client(&self.request.head, self.config);
                one(is_secure.then(|| TLS_VERSION_MIN.to_string()))
            }
            ConditionKey::Lock(property) => self.find_lock_value(*property),
            ConditionKey::ListParameter("prefix") if self.key_as_prefix.is_some() => {
                one(self.key_as_prefix.map(str::to_owned))
            }
            // Parameters and fields without a meaning for the operation could be made up to fulfil
            // a condition.
            ConditionKey::ListParameter(name)
                if self.op.is_listing() && self.op == self.request.op =>
            {
                let value = self.request.query.get(name);
                match *name {
                    "max-keys" if self.op == Operation::ListMultipartUploads => one(None),
                    "max-keys" => {
                        one(value.and_then(|text| Some(text.parse::<i32>().ok()?.to_string())))
                    }
                    _ => one(value.map(str::to_owned)),
                }
            }
            // The header may be encoded in several ways.
            ConditionKey::WriteHeader("x-amz-copy-source") if self.op.is_copy() => {
                let source = self.request.header("x-amz-copy-source");
                let source = source.map(|header| copy_source::parse(header, self.config));
                let path = |source: CopySource| format!("{}/{}", source.bucket, text(&source.key));
                one(source.and_then(Result::ok).map(path))
            }
            ConditionKey::WriteHeader("x-amz-server-side-encryption")
                if self.request.is_upload_encrypted && self.op == self.request.op =>
            {
                one(Some("AES256".to_owned()))
            }
            ConditionKey::WriteHeader(name) if self.uses_header(name) => {
                let lines: Vec<_> = self.request.head.get_all(name).map(text).collect();
                let value = Some(lines.join(",")).filter(|value| !value.is_empty());
                // A condition on an entity tag does not keep an object from being overwritten.
                one(value.filter(|value| *name != "if-none-match" || value == "*"))
            }
            ConditionKey::ListParameter(_) | ConditionKey::WriteHeader(_) => one(None),
            ConditionKey::Header("x-amz-content-sha256") => one(self.find_payload_hash()),
            ConditionKey::Header(name) if name.starts_with(sse::CUSTOMER_PREFIX) => {
                one(self.find_customer_algorithm())
            }
            ConditionKey::Header(name) => one(self.request.header(name).map(text)),
            ConditionKey::ExistingTag(tag) => match self.existing_tags {
                KnownTags::Unread => KeyValues::Unread,
                KnownTags::Read(tags) => one(tags.and_then(|tags| tags.get(tag)).cloned()),
            },
            ConditionKey::RequestTag(tag) => match self.request_tags() {
                Some(tags) => one(tags.get(tag).cloned()),
                None => KeyValues::Unread,
            },
            ConditionKey::RequestTagKeys => match self.request_tags() {
                Some(tags) => KeyValues::Known(tags.into_keys().collect()),
                None => KeyValues::Unread,
            },
        }
    }
}

impl PolicyContext<'_> {
    /// The bytes of the request from which the values of a key are made.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the others have short values")]
    fn source_len(&self, key: &ConditionKey) -> usize {
        let measure = |name: &str| self.request.head.get_all(name).map(<[u8]>::len).sum();
        match key {
            ConditionKey::Header(name) | ConditionKey::WriteHeader(name) => measure(name),
            ConditionKey::ListParameter(name) => {
                self.key_as_prefix.or_else(|| self.request.query.get(name)).map_or(0, str::len)
            }
            ConditionKey::SourceIp | ConditionKey::SecureTransport | ConditionKey::TlsVersion => {
                measure("x-forwarded-for")
            }
            ConditionKey::Lock(_) => {
                [MODE_HEADER, UNTIL_HEADER, HOLD_HEADER].map(measure).iter().sum()
            }
            ConditionKey::RequestTag(_) | ConditionKey::RequestTagKeys => measure("x-amz-tagging"),
            _ => 0,
        }
    }

    /// A presigned URL does not sign the body by default. With Signature V4, its parameter has
    /// precedence.
    fn find_payload_hash(&self) -> Option<String> {
        const NAME: &str = "x-amz-content-sha256";
        let query = &self.request.query;
        let header = self.request.header(NAME).map(String::from_utf8_lossy);
        if self.request.form.is_some() {
            // Nothing compares the file with such a field.
            return None;
        }
        if !query.is_presigned() && !query.is_sigv2() {
            return header.map(String::from);
        }
        let value = query.get_any_case(NAME).filter(|_| !query.is_sigv2()).or(header.as_deref());
        Some(value.unwrap_or("UNSIGNED-PAYLOAD").to_owned())
    }

    /// `None` also for a URL or a form of Signature V2, which has no such time.
    fn find_signing_time(&self) -> Option<Timestamp> {
        let request = self.request;
        let text = match &request.form {
            _ if self.sender.is_none() || request.query.is_sigv2() => None,
            Some(form) => {
                form.field("x-amz-algorithm").and(form.field("x-amz-date")).map(str::as_bytes)
            }
            None if request.query.is_presigned() => {
                request.query.get_any_case("x-amz-date").map(str::as_bytes)
            }
            None => request.header("x-amz-date").or_else(|| request.header("date")),
        }?;
        date::parse_amz(text).or_else(|| date::parse_mail(text))
    }

    /// An operation with a document puts its values among the headers, and asks again.
    fn find_lock_value(&self, property: LockProperty) -> KeyValues {
        let has_document =
            matches!(self.op, Operation::PutObjectRetention | Operation::PutObjectLegalHold);
        if has_document && matches!(self.body_tags, KnownTags::Unread) {
            return KeyValues::Unread;
        }
        let sets_lock = self.op == self.request.op && (has_document || self.op.creates_object());
        let header =
            |name| self.request.header(name).filter(|value| sets_lock && !value.is_empty());
        let text = |name| header(name).map(|value| String::from_utf8_lossy(value).into_owned());
        let until = || header(UNTIL_HEADER).and_then(date::parse_iso8601);
        let value = match property {
            LockProperty::Mode => text(MODE_HEADER),
            LockProperty::LegalHold => text(HOLD_HEADER),
            LockProperty::RetainUntil => until().map(date::to_iso8601),
            LockProperty::RemainingDays => until()
                .map(|until| until.0.saturating_sub(self.now.0).div_ceil(DAY_MILLIS).to_string()),
        };
        KeyValues::Known(value.into_iter().collect())
    }

    /// Whether the operation obeys this header of a write.
    fn uses_header(&self, name: &str) -> bool {
        let op = self.op;
        let completes = op == Operation::CompleteMultipartUpload;
        let is_conditional =
            completes || matches!(op, Operation::PutObject | Operation::CopyObject);
        op == self.request.op
            && match name {
                "if-match" => is_conditional || op == Operation::DeleteObject,
                "if-none-match" => is_conditional,
                "x-amz-copy-source" => op.is_copy(),
                "x-amz-metadata-directive" => op == Operation::CopyObject,
                sse::SSE_HEADER => op.creates_object() || completes,
                _ if name == "x-amz-acl" || name.starts_with("x-amz-grant-") => sets_acl(op),
                _ => op.creates_object(),
            }
    }

    /// The source of a copy has its own headers for SSE-C.
    fn find_customer_algorithm(&self) -> Option<String> {
        let is_source = self.request.op.is_copy()
            && matches!(self.op, Operation::GetObject | Operation::GetObjectTagging);
        let prefix = if is_source { sse::COPY_SOURCE_PREFIX } else { sse::CUSTOMER_PREFIX };
        let name = format!("{prefix}algorithm");
        // Any other value is empty, or refused.
        let is_set = self.request.header(&name) == Some(sse::AES256.as_bytes());
        (is_set && sse::accepts_header(self.request.op, &name)).then(|| sse::AES256.to_owned())
    }

    fn signature_version(&self) -> &'static str {
        let is_version_2 = match &self.request.form {
            Some(form) => form.field("x-amz-algorithm").is_none(),
            None => self.request.query.is_sigv2() || self.request.has_sigv2_header(),
        };
        if is_version_2 { "AWS" } else { "AWS4-HMAC-SHA256" }
    }

    fn auth_type(&self) -> &'static str {
        if self.request.form.is_some() {
            "POST"
        } else if self.request.query.is_presigned() || self.request.query.is_sigv2() {
            "REST-QUERY-STRING"
        } else {
            "REST-HEADER"
        }
    }

    fn creates_object(&self) -> bool {
        !matches!(
            self.request.op,
            Operation::CreateMultipartUpload | Operation::UploadPart | Operation::UploadPartCopy
        )
    }

    /// The tags in the request; `None` if they are not read yet.
    fn request_tags(&self) -> Option<Tags> {
        if self.request.op == Operation::PutObjectTagging {
            return match self.body_tags {
                KnownTags::Unread => None,
                KnownTags::Read(tags) => Some(tags.cloned().unwrap_or_default()),
            };
        }
        if !self.request.op.creates_object() {
            return Some(Tags::new());
        }
        // A copy has the tags of its source, unless it replaces them.
        let replaces = self.request.header("x-amz-tagging-directive") == Some(b"REPLACE");
        if self.request.op == Operation::CopyObject && !replaces {
            return Some(match self.body_tags {
                KnownTags::Read(Some(tags)) => tags.clone(),
                KnownTags::Read(None) | KnownTags::Unread => Tags::new(),
            });
        }
        // Tags that cannot be parsed are refused before anything is stored.
        Some(tagging::parse_header(self.request).unwrap_or_default())
    }
}
