//! The condition keys of policies.
//!
//! <https://docs.aws.amazon.com/service-authorization/latest/reference/list_amazons3.html>

use super::Budget;

/// A fact about a request that a policy can refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConditionKey {
    SourceIp,
    SecureTransport,
    CurrentTime,
    EpochTime,
    /// The ID of the access key.
    Username,
    PrincipalArn,
    SignatureVersion,
    AuthType,
    /// Whether the request creates an object, and not only a part of an upload.
    ObjectCreation,
    VersionId,
    /// A query parameter of a listing.
    ListParameter(&'static str),
    /// A header field of a write, or the field of a form.
    WriteHeader(&'static str),
    /// A header field of any request.
    Header(&'static str),
    /// The value of this tag of the object.
    ExistingTag(String),
    /// The value of this tag in the request.
    RequestTag(String),
    /// The keys of all tags in the request.
    RequestTagKeys,
    /// The organisation or service of the sender. There are none here, so it is always absent.
    ForeignSender,
    /// A fact that is always absent here, such as multi-factor authentication.
    Absent,
    /// `User`, or `Anonymous`.
    PrincipalType,
    /// `anonymous` for unsigned requests. Access keys have no account.
    PrincipalAccount,
    /// False for signed requests.
    PrincipalIsService,
    /// Always false.
    ViaService,
    Region,
    /// Milliseconds since the request was signed.
    SignatureAge,
    /// [`TLS_VERSION_MIN`] for requests with TLS.
    TlsVersion,
    /// A property of the object lock that the request sets.
    Lock(LockProperty),
    /// A fact about accounts, services or access points of AWS. No request has it.
    AwsOnly,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockProperty {
    Mode,
    RetainUntil,
    RemainingDays,
    LegalHold,
}

/// The oldest version that the daemon accepts. A request does not tell which one it has used.
pub const TLS_VERSION_MIN: f64 = 1.2;

pub(super) const TLS_VERSION_MAX: f64 = 1.3;

/// The keys without a variable part, in lower case.
const KEYS: &[(&str, ConditionKey)] = &[
    ("aws:sourceip", ConditionKey::SourceIp),
    ("aws:securetransport", ConditionKey::SecureTransport),
    ("aws:currenttime", ConditionKey::CurrentTime),
    ("aws:epochtime", ConditionKey::EpochTime),
    ("aws:username", ConditionKey::Username),
    ("aws:userid", ConditionKey::Username),
    ("aws:principalarn", ConditionKey::PrincipalArn),
    ("aws:principalorgid", ConditionKey::ForeignSender),
    ("aws:sourceaccount", ConditionKey::ForeignSender),
    ("aws:sourcearn", ConditionKey::ForeignSender),
    ("aws:sourceorgid", ConditionKey::ForeignSender),
    ("aws:sourcevpc", ConditionKey::ForeignSender),
    ("aws:sourcevpce", ConditionKey::ForeignSender),
    ("aws:multifactorauthage", ConditionKey::Absent),
    ("aws:multifactorauthpresent", ConditionKey::Absent),
    ("aws:referer", ConditionKey::Header("referer")),
    ("aws:useragent", ConditionKey::Header("user-agent")),
    ("s3:signatureversion", ConditionKey::SignatureVersion),
    ("s3:authtype", ConditionKey::AuthType),
    ("s3:objectcreationoperation", ConditionKey::ObjectCreation),
    ("s3:prefix", ConditionKey::ListParameter("prefix")),
    ("s3:delimiter", ConditionKey::ListParameter("delimiter")),
    ("s3:max-keys", ConditionKey::ListParameter("max-keys")),
    ("s3:versionid", ConditionKey::VersionId),
    ("s3:if-match", ConditionKey::WriteHeader("if-match")),
    ("s3:if-none-match", ConditionKey::WriteHeader("if-none-match")),
    ("s3:x-amz-acl", ConditionKey::WriteHeader("x-amz-acl")),
    ("s3:x-amz-content-sha256", ConditionKey::Header("x-amz-content-sha256")),
    ("s3:x-amz-copy-source", ConditionKey::WriteHeader("x-amz-copy-source")),
    ("s3:x-amz-metadata-directive", ConditionKey::WriteHeader("x-amz-metadata-directive")),
    ("s3:x-amz-server-side-encryption", ConditionKey::WriteHeader("x-amz-server-side-encryption")),
    (
        "s3:x-amz-server-side-encryption-customer-algorithm",
        ConditionKey::Header("x-amz-server-side-encryption-customer-algorithm"),
    ),
    ("s3:x-amz-storage-class", ConditionKey::WriteHeader("x-amz-storage-class")),
    ("s3:requestobjecttagkeys", ConditionKey::RequestTagKeys),
];

/// Like [`KEYS`], for those that cannot be variables.
const CONDITION_ONLY_KEYS: &[(&str, ConditionKey)] = &[
    ("aws:principalaccount", ConditionKey::PrincipalAccount),
    ("aws:principalisawsservice", ConditionKey::PrincipalIsService),
    ("aws:principaltype", ConditionKey::PrincipalType),
    ("aws:requestedregion", ConditionKey::Region),
    ("aws:viaawsservice", ConditionKey::ViaService),
    ("s3:signatureage", ConditionKey::SignatureAge),
    ("s3:tlsversion", ConditionKey::TlsVersion),
    ("s3:object-lock-legal-hold", ConditionKey::Lock(LockProperty::LegalHold)),
    ("s3:object-lock-mode", ConditionKey::Lock(LockProperty::Mode)),
    ("s3:object-lock-remaining-retention-days", ConditionKey::Lock(LockProperty::RemainingDays)),
    ("s3:object-lock-retain-until-date", ConditionKey::Lock(LockProperty::RetainUntil)),
    ("s3:x-amz-grant-full-control", ConditionKey::WriteHeader("x-amz-grant-full-control")),
    ("s3:x-amz-grant-read", ConditionKey::WriteHeader("x-amz-grant-read")),
    ("s3:x-amz-grant-read-acp", ConditionKey::WriteHeader("x-amz-grant-read-acp")),
    ("s3:x-amz-grant-write", ConditionKey::WriteHeader("x-amz-grant-write")),
    ("s3:x-amz-grant-write-acp", ConditionKey::WriteHeader("x-amz-grant-write-acp")),
    (
        "s3:x-amz-server-side-encryption-aws-kms-key-id",
        ConditionKey::WriteHeader("x-amz-server-side-encryption-aws-kms-key-id"),
    ),
    (
        "s3:x-amz-website-redirect-location",
        ConditionKey::WriteHeader("x-amz-website-redirect-location"),
    ),
    ("aws:calledvia", ConditionKey::AwsOnly),
    ("aws:principalorgpaths", ConditionKey::AwsOnly),
    ("aws:principalservicename", ConditionKey::AwsOnly),
    ("aws:resourceaccount", ConditionKey::AwsOnly),
    ("aws:sourceorgpaths", ConditionKey::AwsOnly),
    ("aws:sourceowner", ConditionKey::AwsOnly),
    ("aws:tokenissuetime", ConditionKey::AwsOnly),
    ("s3:accesspointnetworkorigin", ConditionKey::AwsOnly),
    ("s3:dataaccesspointaccount", ConditionKey::AwsOnly),
    ("s3:dataaccesspointarn", ConditionKey::AwsOnly),
    ("s3:resourceaccount", ConditionKey::AwsOnly),
];

impl ConditionKey {
    /// Parses a name, whose case does not matter, except in the key of a tag.
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        let (family, tag) = name.split_once('/').unwrap_or((name, ""));
        match family.to_ascii_lowercase().as_str() {
            "s3:existingobjecttag" if !tag.is_empty() => Ok(Self::ExistingTag(tag.to_owned())),
            "s3:requestobjecttag" if !tag.is_empty() => Ok(Self::RequestTag(tag.to_owned())),
            "aws:principaltag" if !tag.is_empty() => Ok(Self::AwsOnly),
            family => {
                let mut known = KEYS.iter().chain(CONDITION_ONLY_KEYS);
                let found = known.find(|(each, _)| tag.is_empty() && *each == family);
                found.map(|(_, key)| key.clone()).ok_or_else(|| {
                    format!("the condition key {name} is unknown, or not supported by this store")
                })
            }
        }
    }

    /// Whether a policy may test it, but not use it as a variable.
    pub(super) fn is_condition_only(&self) -> bool {
        CONDITION_ONLY_KEYS.iter().any(|(_, key)| key == self)
    }

    pub(super) fn is_source_ip(&self) -> bool {
        *self == Self::SourceIp
    }

    /// Whether only a proxy in front of the store may know the value.
    pub(super) fn is_connection_key(&self) -> bool {
        matches!(self, Self::SourceIp | Self::SecureTransport | Self::TlsVersion)
    }

    /// Whether the value may be unknown until the object or the body is read.
    pub(super) fn is_tag_key(&self) -> bool {
        matches!(self, Self::ExistingTag(_) | Self::RequestTag(_) | Self::RequestTagKeys)
    }

    /// The key of the object's tag whose value this is.
    pub(super) fn existing_tag(&self) -> Option<&str> {
        if let Self::ExistingTag(tag) = self { Some(tag) } else { None }
    }

    /// Whether the value contains the ID of the sender's access key.
    pub(super) fn has_key_id(&self) -> bool {
        matches!(self, Self::Username | Self::PrincipalArn)
    }

    /// The values of a key that depends on nothing but the sender. `sender` is the ID of an access
    /// key, or `None` for an unsigned request. Any other key is unread.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the others depend on the request")]
    pub fn read_from_sender(&self, sender: Option<&str>) -> KeyValues {
        let value = match self {
            Self::Username => sender.map(str::to_owned),
            Self::PrincipalArn => sender.map(access_key_arn),
            Self::PrincipalType => Some(sender.map_or("Anonymous", |_| "User").to_owned()),
            Self::PrincipalAccount => sender.is_none().then(|| "anonymous".to_owned()),
            Self::PrincipalIsService => sender.map(|_| false.to_string()),
            Self::ViaService => Some(false.to_string()),
            Self::ForeignSender | Self::AwsOnly | Self::Absent => None,
            _ => return KeyValues::Unread,
        };
        KeyValues::Known(value.into_iter().collect())
    }

    /// The name of a key that can be a variable.
    pub(super) fn variable_name(&self) -> &'static str {
        KEYS.iter().find(|(_, key)| key == self).map_or_default(|(name, _)| *name)
    }

    pub(super) fn has_many_values(&self) -> bool {
        *self == Self::RequestTagKeys
    }

    /// Whether a fixed value names the senders of a request.
    pub(super) fn is_sender_key(&self) -> bool {
        matches!(
            self,
            Self::SourceIp
                | Self::Username
                | Self::PrincipalArn
                | Self::ForeignSender
                | Self::AwsOnly
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyValues {
    Unread,
    /// Empty if the request has none.
    Known(Vec<String>),
}

impl KeyValues {
    pub(super) fn into_known(self) -> Option<Vec<String>> {
        match self {
            Self::Unread => None,
            Self::Known(values) => Some(values),
        }
    }
}

pub fn access_key_arn(key: &str) -> String {
    format!("arn:aws:iam:::user/{key}")
}

/// A request, as a policy sees it.
pub trait RequestValues {
    /// The ID of the access key; `None` for unsigned requests.
    fn sender(&self) -> Option<&str>;
    fn budget(&self) -> &Budget;
    /// Whether the value of `aws:SourceIp` is the client's address. An unknown address differs from
    /// an absent key, for which a negated condition holds.
    fn knows_source_ip(&self) -> bool;
    /// The values of a key, as the operation uses them. None once the budget is exceeded.
    fn values(&self, key: &ConditionKey) -> KeyValues;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compatibility_page_lists_every_condition_key() {
        let page = include_str!("../../../docs/compatibility.md").to_ascii_lowercase();
        for (name, _) in KEYS.iter().chain(CONDITION_ONLY_KEYS) {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
