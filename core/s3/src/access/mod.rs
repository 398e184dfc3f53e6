//! Access control: the permission that each operation needs, and AccessDenied for requests without
//! it.

pub(crate) mod context;
mod denial;
#[cfg(feature = "fuzz")]
pub mod fuzz;
pub(crate) mod grant;
pub(crate) mod many;
mod others;
#[cfg(test)]
mod readers_tests;
#[cfg(test)]
mod tests;
mod website;

use mews_base::{date, time::Timestamp};
use mews_cluster::{task::Cx, view::View};
use mews_domain::{
    bucket::{
        find::{ResolvedBucket, RowSource, decode_live_key},
        public::is_restricted,
    },
    data::Version,
    object::row::StoredObject,
    policy::{self, BucketPolicy, Budget, Decision, action},
};
use mews_store::table::object::ObjectRow;
use mews_store::{
    Table,
    table::{
        access::{AccessKeyRow, Permissions},
        object::{MutableAttrs, Tags},
        public::Acl,
    },
};

use crate::{
    access::context::{KnownTags, PolicyContext},
    auth::unsigned_error,
    cors,
    error::{Code, S3Error, access_denied, no_such_bucket},
    refusal::Refusal,
    request::{Operation, Request, Requirement},
};

/// What a request may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessGrant {
    /// The request is not authorised yet.
    Nothing,
    Everything,
    /// Depends on the ACL of the object, or on a policy condition about its tags or the request's
    /// document.
    ByObject,
    /// A visitor's read of a website, which the policy may limit or deny.
    Website,
}

/// A request's access to a bucket, or to an object in it. The order of decisions: a denial by the
/// bucket's policy, the permission of the access key, what the policy allows, then ACLs and the
/// public prefixes of the bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct AccessCheck<'a> {
    pub(super) view: &'a View,
    pub(super) now: Timestamp,
    pub(super) request: &'a Request,
    /// The ID of the access key; `None` for unsigned requests.
    pub(super) sender: Option<&'a str>,
    pub(super) bucket: &'a ResolvedBucket,
    /// The key of the object, if any. For a listing, it replaces the request's prefix.
    pub(super) key: Option<&'a [u8]>,
    /// The operation. For the source of a copy, it is not that of the request.
    pub(super) op: Operation,
    /// The version ID in the request.
    pub(super) version: Option<Version>,
    /// The steps that each decision of the policy may take.
    pub(super) max_steps: usize,
}

impl AccessCheck<'_> {
    /// Decides before anything is read. Fails with AccessDenied.
    pub(super) fn authorize(&self) -> Result<AccessGrant, S3Error> {
        self.authorize_with(KnownTags::Unread)
    }

    /// Decides again, once the values of the request's document are among its headers.
    pub(super) fn authorize_document(&self) -> Result<AccessGrant, S3Error> {
        self.authorize_with(KnownTags::Read(None))
    }

    fn authorize_with(&self, document: KnownTags<'_>) -> Result<AccessGrant, S3Error> {
        self.decide_access(document)
            .map_err(|decision| self.denied_error(decision, KnownTags::Unread, document))
    }

    /// Fails with the policy's decision. Allowed requests ask too, and must not pay for an
    /// explanation.
    fn decide_access(&self, document: KnownTags<'_>) -> Result<AccessGrant, Decision> {
        let is_per_key = self.bucket.row.policy.value.is_some() || !self.bucket.prefixes.is_empty();
        if is_per_key && self.op == Operation::DeleteObjects {
            // Each key is decided on its own.
            return Ok(AccessGrant::ByObject);
        }
        match self.evaluate_policy(KnownTags::Unread, document) {
            refusal @ (Decision::Deny | Decision::OverBudget) => Err(refusal),
            Decision::NeedsTags => Ok(AccessGrant::ByObject),
            Decision::Allow | Decision::NoMatch if self.has_permission() => {
                Ok(AccessGrant::Everything)
            }
            // Without permission to list, the sender must not learn whether an object exists.
            Decision::Allow if others::is_object_read(self.op) && !self.may_list() => {
                Ok(AccessGrant::ByObject)
            }
            Decision::Allow => Ok(AccessGrant::Everything),
            Decision::NoMatch => others::find_public_grant(self).ok_or(Decision::NoMatch),
        }
    }

    /// Decides once the object was found or not, unless this is decided already. `document` has the
    /// tags in the body of the request.
    pub(super) fn check_object(
        &self,
        found: Result<StoredObject, S3Error>,
        document: Option<&Tags>,
        allowed: AccessGrant,
    ) -> Result<StoredObject, S3Error> {
        if allowed == AccessGrant::Everything {
            return found;
        }
        if allowed == AccessGrant::Website {
            return self.check_page(found);
        }
        let stored = match found {
            Ok(stored) => stored,
            Err(error)
                if others::is_not_found(error.code)
                    && !self.may_list()
                    && !self.has_permission() =>
            {
                return Err(self.absent_object_error());
            }
            Err(error) => return Err(error),
        };
        let tags = KnownTags::Read(Some(&stored.row.attrs.tags.value));
        let document = KnownTags::Read(document);
        let decision = self.evaluate_policy(tags, document);
        match decision {
            Decision::Allow => Ok(stored),
            Decision::NoMatch | Decision::NeedsTags
                if self.is_granted()
                    || others::object_acl_allows(self, stored.row.attrs.acl.value) =>
            {
                Ok(stored)
            }
            Decision::Deny | Decision::OverBudget | Decision::NoMatch | Decision::NeedsTags => {
                Err(self.denied_error(decision, tags, document))
            }
        }
    }

    /// Authorizes one key of DeleteObjects. A condition in its entry reveals more than the object's
    /// existence.
    pub(super) fn check_deletion(
        &self,
        key: &str,
        version: Option<Version>,
        has_condition: bool,
    ) -> Result<(), S3Error> {
        let deletion = AccessCheck {
            op: Operation::DeleteObject,
            key: Some(key.as_bytes()),
            version,
            ..*self
        };
        deletion.authorize()?;
        if has_condition && !deletion.may_read(None) && !deletion.may_list() {
            return Err(deletion.unreadable_error(
                None,
                "a condition reveals the object, so it needs permission to read.",
            ));
        }
        Ok(())
    }

    /// Fails if a change of the ACL or the tags of an object may let others read it, and the sender
    /// may not read it itself. A policy can allow the change by its own action, and an owner could
    /// set such a policy.
    pub(super) fn check_may_share(
        &self,
        before: &MutableAttrs,
        after: &MutableAttrs,
    ) -> Result<(), S3Error> {
        let acl = after.acl.value;
        let tags = &before.tags.value;
        let tags_decide =
            || policy::has_property(&self.bucket.row, BucketPolicy::depends_on_object_tags);
        let may_share = (self.op == Operation::PutObjectAcl && acl != Acl::Private)
            || (self.op != Operation::PutObjectAcl && tags_decide());
        let new_tags = KnownTags::Read(Some(&after.tags.value));
        if !may_share
            || self.bucket.permissions.owner
            || self.may_read(Some(tags))
            || self.evaluate_policy(KnownTags::Read(Some(tags)), new_tags) == Decision::Allow
        {
            return Ok(());
        }
        Err(self.unreadable_error(
            Some(tags),
            "this change can make the object readable, so it needs permission to read it. A key \
             that only writes can set ACL and tags with its upload.",
        ))
    }

    /// Whether the sender may read the object with these tags, whatever its ACL is.
    fn may_read(&self, tags: Option<&Tags>) -> bool {
        let read = AccessCheck { op: Operation::GetObject, ..*self };
        match read.evaluate_policy(KnownTags::Read(tags), KnownTags::Read(None)) {
            Decision::Allow => true,
            Decision::Deny | Decision::OverBudget => false,
            Decision::NoMatch | Decision::NeedsTags => read.is_granted(),
        }
    }

    /// Whether the sender of a listing may do `op` on a listed object. Fails if the policy takes
    /// too many steps, because the object would otherwise seem to lack its tags or metadata.
    pub(super) fn may_read_listed(
        &self,
        op: Operation,
        (key, version): (&[u8], Option<Version>),
        row: &ObjectRow,
    ) -> Result<bool, S3Error> {
        let read = AccessCheck { op, key: Some(key), version, ..*self };
        let existing = KnownTags::Read(Some(&row.attrs.tags.value));
        let document = KnownTags::Read(None);
        match read.evaluate_policy(existing, document) {
            Decision::Allow => Ok(true),
            Decision::Deny => Ok(false),
            Decision::NoMatch | Decision::NeedsTags => {
                Ok(read.is_granted() || others::object_acl_allows(&read, row.attrs.acl.value))
            }
            Decision::OverBudget => {
                Err(read.denied_error(Decision::OverBudget, existing, document))
            }
        }
    }

    /// Decides whether a copy may have these tags of its source.
    pub(super) fn check_copied_tags(&self, tags: &Tags) -> Result<(), S3Error> {
        let tagging = AccessCheck { op: Operation::PutObjectTagging, ..*self };
        let existing = KnownTags::Read(None);
        let copied = KnownTags::Read(Some(tags));
        let decision = tagging.evaluate_policy(existing, copied);
        match decision {
            Decision::Allow => Ok(()),
            Decision::NoMatch | Decision::NeedsTags if self.is_granted() => Ok(()),
            Decision::Deny | Decision::OverBudget | Decision::NoMatch | Decision::NeedsTags => {
                Err(tagging.denied_error(decision, existing, copied))
            }
        }
    }

    /// Whether the request names a version that may be noncurrent. Without versioning, the null
    /// version is current.
    fn names_version(&self) -> bool {
        self.version.is_some_and(|version| {
            version != Version::Null || self.bucket.row.new_version_slot().is_some()
        })
    }

    /// Whether the key's permissions or the bucket's public settings allow the operation.
    fn is_granted(&self) -> bool {
        self.has_permission() || others::find_public_grant(self) == Some(AccessGrant::Everything)
    }

    fn has_permission(&self) -> bool {
        let needs = self.op.needs();
        let permissions = self.collect_permissions();
        let has_any_prefix = matches!(needs, Requirement::Any | Requirement::CreateBucket)
            && !self.bucket.prefixes.is_empty();
        self.sender.is_some()
            && (needs.is_met_by(permissions) || has_any_prefix)
            && (permissions.read || !self.has_revealing_condition())
    }

    /// The permissions for the bucket, and those for each prefix that covers the object or the
    /// listing.
    fn collect_permissions(&self) -> Permissions {
        let covering = self.list_covering_prefixes();
        covering.fold(self.bucket.permissions, |all, (_, more)| all.union(*more))
    }

    fn list_covering_prefixes(&self) -> impl Iterator<Item = (&String, &Permissions)> {
        let is_listing = self.op.is_listing() && self.op == self.request.op;
        let listed = is_listing.then(|| self.request.query.get("prefix").unwrap_or_default());
        let text = self.key.or(listed.map(str::as_bytes)).unwrap_or_default();
        self.bucket.prefixes.iter().filter(move |(prefix, _)| text.starts_with(prefix.as_bytes()))
    }

    /// Whether the response to a write or a deletion reveals the entity tag, size or date of the
    /// object. Then it needs read permission, too.
    fn has_revealing_condition(&self) -> bool {
        let head = &self.request.head;
        let names_etag = |name| head.get_all(name).any(|value| value != b"*");
        if self.op != self.request.op {
            false
        } else if self.op == Operation::DeleteObject {
            names_etag("if-match")
                || head.get("x-amz-if-match-size").is_some()
                || head.get("x-amz-if-match-last-modified-time").is_some()
        } else {
            (self.op.creates_object() || self.op == Operation::CompleteMultipartUpload)
                && (head.get("if-match").is_some() || names_etag("if-none-match"))
        }
    }

    /// Whether the sender may list with the object's key as the prefix, and so learn whether it
    /// exists.
    pub(super) fn may_list(&self) -> bool {
        let listing = AccessCheck { op: Operation::ListObjects, version: None, ..*self };
        listing.decide_access(KnownTags::Unread) == Ok(AccessGrant::Everything)
    }

    /// Whether the policy of the bucket allows this action, which has no operation of its own, to
    /// the sender.
    pub(super) fn policy_grants(&self, action: &'static str) -> bool {
        let tags = KnownTags::Read(None);
        self.sender.is_some() && self.evaluate_actions(&[action], tags, tags) == Decision::Allow
    }

    /// Whether a reader of an object may also read the property of this action, such as its tags.
    pub(super) fn may_read_property(&self, action: &'static str) -> bool {
        self.has_permission() || self.policy_grants(action)
    }

    /// The combined decision for all actions of the request.
    fn evaluate_policy(&self, existing: KnownTags<'_>, document: KnownTags<'_>) -> Decision {
        let decision = self.evaluate_actions(&self.list_actions(), existing, document);
        // Without versioning, the null version is the object itself. So a denial for objects
        // counts, too.
        if self.version.is_some() && !self.names_version() {
            let object = AccessCheck { version: None, ..*self };
            let object_decision =
                object.evaluate_actions(&object.list_actions(), existing, document);
            if matches!(object_decision, Decision::Deny | Decision::OverBudget) {
                return object_decision;
            }
        }
        decision
    }

    /// The combined decision of the bucket policy for these actions.
    fn evaluate_actions(
        &self,
        actions: &[&'static str],
        existing_tags: KnownTags<'_>,
        body_tags: KnownTags<'_>,
    ) -> Decision {
        let Some(text) = &self.bucket.row.policy.value else { return Decision::NoMatch };
        let is_owner = self.sender.is_some() && self.bucket.permissions.owner;
        if self.bucket.ignores_policy || (is_owner && is_policy_operation(self.op)) {
            return Decision::NoMatch;
        }
        let parsed = policy::parse_cached(text);
        let policy = match &*parsed {
            Ok(policy) => policy,
            Err(error) => {
                // Written by a later release. Its owner can still replace it.
                log::warn!("the policy of bucket {} cannot be read: {error}", self.bucket.id);
                return Decision::Deny;
            }
        };
        let decision = self.with_policy_context(existing_tags, body_tags, |key, context| {
            let decisions = actions.iter().map(|action| policy.evaluate(action, key, context));
            decisions.reduce(Decision::and).unwrap_or(Decision::NoMatch)
        });
        let lacks_permissions =
            self.sender.is_none() || self.bucket.permissions == Permissions::default();
        if decision == Decision::Allow
            && lacks_permissions
            && is_restricted(&self.bucket.row)
            && policy.is_public()
        {
            return Decision::NoMatch;
        }
        decision
    }

    /// Calls `evaluate` with the object's key and the request's values, as a policy sees them.
    fn with_policy_context<T>(
        &self,
        existing_tags: KnownTags<'_>,
        body_tags: KnownTags<'_>,
        evaluate: impl FnOnce(Option<&str>, &PolicyContext<'_>) -> T,
    ) -> T {
        let existing_tags =
            if others::reads_object_row(self.op) { existing_tags } else { KnownTags::Read(None) };
        let key = self.key.map(String::from_utf8_lossy);
        let (key, key_as_prefix) =
            if self.op.is_listing() { (None, key.as_deref()) } else { (key.as_deref(), None) };
        let context = PolicyContext {
            request: self.request,
            key_as_prefix,
            op: self.op,
            version: self.version,
            config: &self.view.config,
            now: self.now,
            sender: self.sender,
            existing_tags,
            body_tags,
            budget: &Budget::new(self.max_steps),
        };
        evaluate(key, &context)
    }

    /// The actions of the request, without `s3:`.
    fn list_actions(&self) -> Vec<&'static str> {
        let names_version = self.version.is_some();
        let mut actions = vec![action::for_operation(self.op.name(), names_version)];
        if self.op == Operation::GetObjectAttributes || self.has_revealing_condition() {
            actions.push(action::for_operation(Operation::GetObject.name(), names_version));
        }
        let has = |name: &str| self.request.header(name).is_some_and(|value| !value.is_empty());
        if self.op.creates_object() && self.op == self.request.op {
            let header_actions = [
                ("x-amz-acl", "PutObjectAcl"),
                ("x-amz-tagging", "PutObjectTagging"),
                ("x-amz-object-lock-mode", "PutObjectRetention"),
                ("x-amz-object-lock-legal-hold", "PutObjectLegalHold"),
            ];
            let requested = header_actions.into_iter().filter(|(name, _)| has(name));
            actions.extend(requested.map(|(_, action)| action));
        }
        let bypass = self.request.header("x-amz-bypass-governance-retention");
        if bypass.is_some_and(|value| value.eq_ignore_ascii_case(b"true")) {
            actions.push("BypassGovernanceRetention");
        }
        actions
    }
}

/// Whether the owner of the bucket may run this operation whatever the policy says.
fn is_policy_operation(op: Operation) -> bool {
    matches!(
        op,
        Operation::GetBucketPolicy | Operation::PutBucketPolicy | Operation::DeleteBucketPolicy
    )
}

pub fn may_be_anonymous(op: Operation) -> bool {
    let needs_key = matches!(
        op,
        Operation::ListBuckets
            | Operation::CreateBucket
            | Operation::CopyObject
            | Operation::UploadPartCopy
    );
    // A public policy must not let anonymous clients take over the bucket.
    !needs_key && !is_policy_operation(op)
}

/// Checks whether a request may run its operation on the bucket. `key` is that of its signature, if
/// any.
pub(super) fn authorize_request(
    view: &View,
    now: Timestamp,
    request: &Request,
    key: Option<(&str, &AccessKeyRow)>,
    bucket: Option<&ResolvedBucket>,
) -> Result<AccessGrant, S3Error> {
    match (request.op.needs(), key) {
        (_, None) => check_unsigned(view, request, bucket)?,
        (Requirement::Signature, _) => return Ok(AccessGrant::Everything),
        (Requirement::CreateBucket, Some((_, key))) if key.create_bucket.value => {
            return Ok(AccessGrant::Everything);
        }
        (Requirement::CreateBucket, Some((id, _))) if bucket.is_none() => {
            let refusal = Refusal::MayNotCreateBuckets { key_id: id.to_owned() };
            return Err(access_denied("This access key may not create buckets.").because(refusal));
        }
        (_, Some(_)) => {}
    }
    if request.op == Operation::Options {
        return Ok(AccessGrant::Everything);
    }
    let missing = || no_such_bucket(request.bucket.as_deref().unwrap_or_default());
    let access = AccessCheck {
        view,
        now,
        request,
        sender: key.map(|(id, _)| id),
        bucket: bucket.ok_or_else(missing)?,
        key: request.key.as_deref(),
        op: request.op,
        version: request.version(),
        max_steps: policy::STEPS_MAX,
    };
    let allowed = access.authorize()?;
    if key.is_none() {
        check_response_overrides(request)?;
    }
    Ok(allowed)
}

/// The checks of an unsigned request that do not depend on the bucket's settings.
fn check_unsigned(
    view: &View,
    request: &Request,
    bucket: Option<&ResolvedBucket>,
) -> Result<(), S3Error> {
    if request.op == Operation::Options {
        return cors::request::check_preflight(request, bucket);
    }
    if let (None, Some(name)) = (bucket, &request.bucket)
        && request.op != Operation::CreateBucket
    {
        return Err(no_such_bucket(name));
    }
    if !may_be_anonymous(request.op) {
        return Err(unsigned_error());
    }
    if !view.config.allow_public_access {
        return Err(access_denied(
            "the request has no signature, and this store does not allow public access.",
        )
        .because(Refusal::Unsigned));
    }
    Ok(())
}

/// Refuses `response-*` parameters in an unsigned request. Otherwise, the author of a link could
/// choose the response headers of a store that others trust.
fn check_response_overrides(request: &Request) -> Result<(), S3Error> {
    match request.query.iter().find(|(name, _)| name.starts_with("response-")) {
        Some((name, _)) => Err(S3Error::invalid_request(format!(
            "Request specific response headers cannot be used for anonymous GET requests: sign the \
             request, or leave out {name}."
        ))),
        None => Ok(()),
    }
}

pub(super) fn check_expiration(key: &AccessKeyRow, now: Timestamp) -> Result<(), S3Error> {
    match key.expiration.value {
        Some(at) if key.is_expired(now) => Err(access_denied(&format!(
            "this access key expired on {}. Ask the operator to extend it or to create a new one.",
            date::to_iso8601(at)
        ))
        .because(Refusal::KeyExpired { at })),
        Some(_) | None => Ok(()),
    }
}

pub(crate) const OWNER_HEADER: &str = "x-amz-expected-bucket-owner";

/// No access key has a longer ID.
pub(crate) const KEY_ID_MAX: usize = 128;

/// Fails if this header of the request expects another owner of the bucket. An owner is an access
/// key, or for unsigned requests the bucket itself. Responses show both.
pub(crate) async fn check_owner(
    cx: &Cx,
    (request, header): (&Request, &str),
    bucket: Option<&ResolvedBucket>,
    source: RowSource,
) -> Result<(), S3Error> {
    let (Some(expected), Some(bucket)) = (request.header(header), bucket) else { return Ok(()) };
    if expected == bucket.id.to_string().as_bytes() {
        return Ok(());
    }
    let row = match expected.len() {
        1..=KEY_ID_MAX => source.get(cx, Table::AccessKey, expected.to_vec()).await?,
        _ => None,
    };
    match decode_live_key(row.as_ref())? {
        Some(key) if key.permissions(bucket.id).owner => Ok(()),
        None if !looks_like_owner_id(expected) => Err(S3Error::new(
            Code::InvalidBucketOwnerAWSAccountID,
            format!("The value of {header} must be the ID of an access key."),
        )),
        Some(_) | None => {
            Err(access_denied(&format!("the bucket has another owner than {header} says."))
                .because(Refusal::WrongOwner))
        }
    }
}

/// Whether a text has the form of an AWS account number, or of a generated ID.
fn looks_like_owner_id(text: &[u8]) -> bool {
    (text.len() == 12 && text.iter().all(u8::is_ascii_digit))
        || (text.len() >= 16 && text.iter().all(u8::is_ascii_alphanumeric))
}
