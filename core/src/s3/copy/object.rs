//! CopyObject: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>
//!
//! The copy keeps the source's entity tag, because its bytes are the same and are not read. It also keeps the checksum. In
//! place of a composite one, it has one of the whole object, because the copy has no parts. This follows from those of
//! the parts if they are CRCs. Otherwise, and for a checksum requested by algorithm, the whole source is read.

use bytes::Bytes;
use serde_bytes::ByteBuf;

use super::{
    blocks::{self, DigestHashers, DigestOptions, DigestValues, Reencryption},
    conditions, copy_response, source,
};
use crate::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    domain::object::{
        ObjectError, block_writer,
        row::{self, ObjectWrite, SelfCopyBase, StoredObject, WriteOutcome},
    },
    quorum,
    s3::{
        access, acl,
        body_stream::{BlockSlices, DataSource},
        call::{Response, S3Call, Target},
        error::{Code, S3Error},
        event,
        manifest::Manifest,
        multipart::{
            ChecksumXml,
            parts::{self, PART_LEN_MAX},
        },
        object::{
            conditional_write::{self, WriteCondition, WriteReport},
            expiration, get, lock, meta,
            preconditions::Validators,
            version,
        },
        quota,
        request::Request,
        sse::{self, Decryptor, Salt},
        tagging,
    },
    store::{Guard, Op, Table},
    table::{
        object::{BlockListRef, Content, MarkValues, Meta, ObjectRow, Tags},
        public::Acl,
    },
    task::Cx,
    time::Stamp,
};

/// Limits how often a copy restarts after a concurrent overwrite of its source.
const ATTEMPTS_MAX: usize = 3;

pub(crate) async fn copy_object(cx: Cx, call: &S3Call) -> Result<Response, S3Error> {
    let options = lock::parse_headers(cx, &call.request)?;
    let target = lock::target_with_lock(cx, call, call.target(), options).await?;
    let options = CopyOptions::from_request(call)?;
    let from = source::resolve_and_authorize(cx, call).await?;
    let mut failed_version = None;
    for _ in 0..ATTEMPTS_MAX {
        let read_at = cx.now().wall;
        let stored = source::read_object(cx, call, &from).await?;
        if options.tags.is_none() {
            source::check_tags(cx, call, &from, &stored)?;
        }
        let version = stored.row.version;
        // With versioning, the copy is another version, with references of its own.
        let is_self_copy = target.row_key == from.target.row_key && target.slot.is_none();
        let base = is_self_copy.then(|| SelfCopyBase { row: stored.row.clone(), read_at });
        match Box::pin(try_copy(cx, call, &target, &from.target, stored, base.as_ref(), &options))
            .await
        {
            Err(error) if error.code == Code::InternalError && failed_version != Some(version) => {
                // If the row has not changed since the last attempt, the error is real.
                failed_version = Some(version);
            }
            other => return other,
        }
    }
    Err(S3Error::new(
        Code::SlowDown,
        "The source is being overwritten too often to be copied. Please try again.",
    ))
}

/// The options in the request's headers.
struct CopyOptions {
    /// The new header fields; `None` copies those of the source.
    new_headers: Option<Vec<(String, ByteBuf)>>,
    /// The new tags; `None` copies those of the source.
    tags: Option<Tags>,
    acl: Acl,
    redirect: Option<Vec<u8>>,
    /// The storage class, unless it is the usual one.
    class: Option<Vec<u8>>,
    algorithm: Option<Algorithm>,
    /// Whether the headers change something. Only then may an object be copied onto itself.
    has_changes: bool,
}

impl CopyOptions {
    fn from_request(call: &S3Call) -> Result<Self, S3Error> {
        let request = &call.request;
        let new_headers = is_replace_directive(
            request,
            "x-amz-metadata-directive",
            "Unknown metadata directive.",
        )?;
        let new_headers = new_headers.then(|| meta::stored_headers(request)).transpose()?;
        let tags =
            is_replace_directive(request, "x-amz-tagging-directive", "Unknown tagging directive.")?;
        let tags = tags.then(|| tagging::parse_header(request)).transpose()?;
        let algorithm = match request.header("x-amz-checksum-algorithm") {
            None => None,
            Some(name) => Some(Algorithm::from_name(name).ok_or_else(|| {
                S3Error::new(
                    Code::InvalidRequest,
                    format!(
                        "Checksum algorithm provided is unsupported: {}",
                        String::from_utf8_lossy(name)
                    ),
                )
            })?),
        };
        let redirect = meta::parse_redirect(request)?.map(<[u8]>::to_vec);
        let has = |name| request.header(name).is_some();
        let class = request
            .header(meta::CLASS_HEADER)
            .filter(|class| *class != meta::STORAGE_CLASSES[0].as_bytes());
        let class = class.map(<[u8]>::to_vec);
        let is_changed = has(meta::CLASS_HEADER)
            || has("x-amz-server-side-encryption")
            || has("x-amz-server-side-encryption-customer-algorithm");
        let has_changes =
            new_headers.is_some() || redirect.is_some() || algorithm.is_some() || is_changed;
        let acl = acl::of_new_object(call)?;
        Ok(Self { new_headers, tags, acl, redirect, class, algorithm, has_changes })
    }

    fn headers(&self, source: &Meta) -> Vec<(String, ByteBuf)> {
        if let Some(headers) = &self.new_headers {
            return headers.clone();
        }
        let is_kept = |name: &str| name != meta::REDIRECT_HEADER && name != meta::CLASS_HEADER;
        let kept = source.headers.iter().filter(|(name, _)| is_kept(name));
        let mut headers: Vec<_> = kept.cloned().collect();
        if let Some(class) = &self.class {
            headers.push((meta::CLASS_HEADER.to_owned(), ByteBuf::from(class.clone())));
        }
        if let Some(redirect) = &self.redirect {
            headers.push((meta::REDIRECT_HEADER.to_owned(), ByteBuf::from(redirect.clone())));
        }
        headers
    }

    /// The algorithm of a checksum that must be computed, because the source has no full-object checksum of it.
    fn algorithm_to_compute(&self, source: &Meta) -> Option<Algorithm> {
        let has = full_object_checksum(source).map(|checksum| checksum.algorithm);
        self.algorithm.filter(|wanted| has != Some(*wanted))
    }
}

/// Whether a directive replaces the source's values instead of copying them.
fn is_replace_directive(
    request: &Request,
    directive: &str,
    unknown: &str,
) -> Result<bool, S3Error> {
    match request.header(directive) {
        None | Some(b"COPY") => Ok(false),
        Some(b"REPLACE") => Ok(true),
        Some(other) => {
            Err(S3Error::invalid_argument(directive, String::from_utf8_lossy(other), unknown))
        }
    }
}

/// The source's checksum, unless it is a composite one.
fn full_object_checksum(source: &Meta) -> Option<&Checksum> {
    source.checksum.as_ref().filter(|checksum| checksum.scope == Scope::FullObject)
}

/// The checksum of the copy, or else the algorithm by which it must be computed.
async fn derive_checksum(
    cx: Cx,
    call: &S3Call,
    from: &Target,
    content: &Content,
    (source, decryptor): (&Meta, Option<&Decryptor>),
) -> Result<(Option<Checksum>, Option<Algorithm>), S3Error> {
    let (Some(checksum), Content::Parts(_, parts)) = (&source.checksum, content) else {
        return Ok((full_object_checksum(source).cloned(), None));
    };
    let (algorithm, scope) = (checksum.algorithm, Scope::FullObject);
    if checksum.scope == scope {
        return Ok((Some(checksum.clone()), None));
    }
    if !algorithm.allows_scope(scope) {
        return Ok((None, Some(algorithm)));
    }
    let mut all = Manifest::new(source, parts).read_all(cx, &call.view, from.position).await?;
    all.iter_mut().for_each(|each| each.part.checksum = sse::part_checksum(decryptor, &each.part));
    let combined = parts::combine_checksums(&all, ChecksumKind { algorithm, scope });
    let compute = combined.is_none().then_some(algorithm);
    Ok((combined, compute))
}

/// One attempt. `base` is set if the object is copied onto itself.
async fn try_copy(
    cx: Cx,
    call: &S3Call,
    target: &Target,
    from: &Target,
    stored: StoredObject,
    base: Option<&SelfCopyBase>,
    options: &CopyOptions,
) -> Result<Response, S3Error> {
    let meta = stored.row.content.meta().expect("not a tombstone").clone();
    let modified = stored.row.last_modified();
    let decryptor = sse::source_decryptor(call, &meta)?;
    let meta = Meta { checksum: sse::object_checksum(decryptor.as_ref(), &meta), ..meta };
    conditions::check(
        &call.request.head,
        Validators { etag: &meta.etag, modified, now: cx.now().wall },
    )?;
    if meta.size > PART_LEN_MAX {
        return Err(S3Error::new(
            Code::InvalidRequest,
            format!(
                "The specified copy source is larger than the maximum allowable size for a copy source: {PART_LEN_MAX}"
            ),
        ));
    }
    let encryptor = sse::new_encryptor(cx, call)?;
    let new_key = encryptor.as_ref().map(|encryptor| encryptor.stored.key);
    let has_changes = options.has_changes || new_key != meta.sse.map(|sse| sse.key);
    if target.row_key == from.row_key && from.version.is_none() && !has_changes {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's \
             metadata, storage class, website redirect location or encryption attributes.",
        ));
    }
    quota::check(cx, call, target, meta.size).await?;
    let guards = vec![call.bucket().exists_guard(&call.view, target.position)];
    let condition = WriteCondition::from_headers(call);
    if let Some(condition) = &condition {
        condition.precheck(cx, &call.view, target).await?;
    }
    let recode = Reencryption { decryptor: decryptor.clone(), encryptor };
    let recode =
        Some(recode).filter(|recode| recode.decryptor.is_some() || recode.encryptor.is_some());
    let sse = recode
        .as_ref()
        .and_then(|recode| recode.encryptor.as_ref())
        .map(|encryptor| encryptor.stored);
    let salt = meta.sse.map(|sse| sse.salt);
    let (checksum, compute) = match base {
        Some(_) => (full_object_checksum(&meta).cloned(), None),
        None => {
            derive_checksum(cx, call, from, &stored.row.content, (&meta, decryptor.as_ref()))
                .await?
        }
    };
    let new = Meta { headers: options.headers(&meta), checksum, sse, ..meta };
    let compute =
        options.algorithm_to_compute(&new).or(compute.filter(|_| options.algorithm.is_none()));
    let tags = options.tags.as_ref().unwrap_or(&stored.row.marks.tags.value).clone();
    let marks = MarkValues { tags, acl: options.acl };
    let recode = recode.as_ref();
    let condition = condition.as_ref();
    let copy = ObjectCopy { cx, call, target, base, condition, marks, guards, recode };
    let (written, new) = match (&stored.row.content, base) {
        // Among several replicas, one may drop the source's data before the copy reaches another. There, the copy needs
        // references of its own.
        (content @ (Content::Blocks(..) | Content::Parts(..)), Some(base))
            if compute.is_none()
                && recode.is_none()
                && condition.is_none()
                && quorum::has_single_replica(&call.view, target.position) =>
        {
            copy.replace_metadata(content, new, base, stored.encoded).await?
        }
        (Content::Blocks(_, data), _) => {
            let source = DataSource::Blocks(*data, salt);
            let whole = 0..new.size;
            let slices = BlockSlices::new(from.position, &source, new.size, whole, &stored.blocks);
            copy.copy_blocks(slices, new, compute).await?
        }
        (Content::Parts(_, parts), _) if new.size > 0 => {
            let source = DataSource::Parts(Manifest::new(&new, parts));
            let slices = BlockSlices::new(from.position, &source, new.size, 0..new.size, &[]);
            copy.copy_blocks(slices, new, compute).await?
        }
        (Content::Inline(_) | Content::Parts(..), _) => {
            copy.copy_inline(stored.payload()?, salt, new, compute).await?
        }
        (Content::Deleted | Content::Marker, _) => unreachable!("a tombstone is answered by 404"),
    };
    match written {
        WriteOutcome::Done(version, modified) => {
            let checksum = ChecksumXml::of_object(new.checksum.as_ref(), None);
            let response = copy_response("CopyObjectResult", &new.etag, checksum, modified)?;
            let response = version::add_new_id(response, target, version);
            let response = sse::add_headers(response, call, new.sse.as_ref());
            let tags = options.tags.as_ref().unwrap_or(&stored.row.marks.tags.value);
            let response = expiration::add_header(response, call, new.size, tags, modified);
            Ok(source::add_version_header(response, from, &stored.row))
        }
        WriteOutcome::Refused(_) => Err(access::no_such_bucket(&call.bucket().name)),
    }
}

#[derive(Clone)]
struct ObjectCopy<'a> {
    cx: Cx,
    call: &'a S3Call,
    target: &'a Target,
    /// The source, if it is also the target.
    base: Option<&'a SelfCopyBase>,
    condition: Option<&'a WriteCondition>,
    marks: MarkValues,
    guards: Vec<Guard>,
    /// Only if source or copy are encrypted. Then the copy has data of its own.
    recode: Option<&'a Reencryption>,
}

impl ObjectCopy<'_> {
    async fn write(self, content: Content, inline: Option<Bytes>, ops: Vec<Op>) -> WriteReport {
        let Self { cx, call, target, base, condition, marks, guards, .. } = self;
        let write = ObjectWrite {
            content,
            marks,
            inline,
            guards,
            ops,
            manifest: Vec::new(),
            invocation_id: None,
        };
        let result = match (condition, base) {
            (Some(condition), _) => {
                return Box::pin(conditional_write::write(cx, call, target, condition, write))
                    .await;
            }
            (None, Some(base)) => {
                Box::pin(row::write_self_copy(cx, &call.view, target, write, base)).await
            }
            (None, None) => Box::pin(row::write(cx, &call.view, target, write, None)).await,
        };
        let is_data_unused = !matches!(result, Ok(WriteOutcome::Done(..)))
            && quorum::has_single_replica(&call.view, target.position);
        WriteReport { result: result.map_err(S3Error::from), is_data_unused }
    }

    /// Writes new metadata for the same data: one row. The data stays, because the new row names it, too.
    async fn replace_metadata(
        self,
        content: &Content,
        new: Meta,
        base: &SelfCopyBase,
        mut value: Vec<u8>,
    ) -> Result<(WriteOutcome, Meta), S3Error> {
        let (content, new) = match content {
            Content::Blocks(_, data) => (Content::Blocks(new.clone(), *data), new),
            // The parts stay, so their composite checksum stays, too.
            Content::Parts(old, parts) => {
                let new = Meta { checksum: old.checksum.clone(), ..new };
                (Content::Parts(new.clone(), parts.clone()), new)
            }
            Content::Inline(_) | Content::Deleted | Content::Marker => {
                unreachable!("these have no data of their own")
            }
        };
        for _ in 0..ATTEMPTS_MAX {
            let mut copy = self.clone();
            // If the source was replaced, its data may be dropped.
            let key = self.target.row_key.clone();
            copy.guards.push(Guard::Unchanged { table: Table::Object, key, value });
            let written = copy.write(content.clone(), None, Vec::new()).await.result?;
            if !matches!(written, WriteOutcome::Refused(Guard::Unchanged { .. })) {
                return Ok((written, new));
            }
            let stored = row::read(self.cx, &self.call.view, self.target, false).await?;
            match stored {
                // Only the tags have changed since the last read.
                Some(stored) if stored.row.is_same_version(&base.row) => value = stored.encoded,
                // A lifecycle rule has removed the source, which it would not have done to the copy.
                Some(StoredObject { row, .. })
                    if row.content == Content::Deleted
                        && row.write_order().is_same_write(base.row.write_order()) =>
                {
                    return Err(get::no_such_key(self.target));
                }
                // The source was replaced. The copy counts as written and overwritten just before that.
                Some(_) | None => {
                    let version = self.cx.new_version_after(base.row.version.stamp());
                    let row = ObjectRow::new(version, content);
                    event::report_change(self.cx, &self.call.view, self.target, &row).await?;
                    return Ok((version.into(), new));
                }
            }
        }
        Err(ObjectError::Contended.into())
    }

    /// Adds references to the source's blocks, in one new block list.
    async fn copy_blocks(
        self,
        slices: BlockSlices,
        new: Meta,
        compute: Option<Algorithm>,
    ) -> Result<(WriteOutcome, Meta), S3Error> {
        let (cx, view, position) = (self.cx, &self.call.view, self.target.position);
        let digest_options = DigestOptions { md5: self.recode.is_some(), checksum: compute };
        let destination = (position, self.target.row_ref());
        let copied =
            blocks::copy_data(cx, view, destination, slices, digest_options, Stamp(0), self.recode)
                .await?;
        let new = self.with_digests(new, copied.digests.clone());
        let data_ref = BlockListRef { data: copied.data, block_max: copied.block_max };
        let content = Content::Blocks(self.encrypt_checksum(&new), data_ref);
        let ops = vec![blocks::close_intent_op(position, copied.data)];
        let WriteReport { result, is_data_unused } = self.write(content, None, ops).await;
        if is_data_unused {
            block_writer::drop_data(cx, view, position, copied.data, &copied.intent).await;
        }
        Ok((result?, new))
    }

    /// The properties of the copy, with the digests that were computed.
    fn with_digests(&self, new: Meta, digests: DigestValues) -> Meta {
        let encryptor = self.recode.and_then(|recode| recode.encryptor.as_ref());
        let md5 =
            digests.md5.map(|md5| encryptor.map_or(md5, |encryptor| encryptor.entity_tag(md5)));
        let etag = md5.map_or(new.etag, hex::encode);
        Meta { checksum: digests.checksum.or(new.checksum), etag, ..new }
    }

    /// The metadata to store: with SSE-C, its checksum is encrypted.
    fn encrypt_checksum(&self, new: &Meta) -> Meta {
        let encryptor = self.recode.and_then(|recode| recode.encryptor.as_ref());
        let checksum =
            sse::encrypt_checksum(&self.call.view, encryptor, &new.etag, new.checksum.clone());
        Meta { checksum, ..new.clone() }
    }

    async fn copy_inline(
        self,
        mut bytes: Bytes,
        salt: Option<Salt>,
        new: Meta,
        compute: Option<Algorithm>,
    ) -> Result<(WriteOutcome, Meta), S3Error> {
        if let (Some(Reencryption { decryptor: Some(decryptor), .. }), Some(salt)) =
            (self.recode, salt)
        {
            bytes = decryptor.decrypt(&salt, 0, &bytes);
        }
        let digest_options = DigestOptions { md5: self.recode.is_some(), checksum: compute };
        let mut digests = DigestHashers::new(digest_options);
        digests.update(&bytes);
        let new = self.with_digests(new, digests.finish());
        if let Some(Reencryption { encryptor: Some(encryptor), .. }) = self.recode {
            bytes = encryptor.encrypt(&bytes);
        }
        let content = Content::Inline(self.encrypt_checksum(&new));
        let ended = self.write(content, Some(bytes), Vec::new()).await;
        Ok((ended.result?, new))
    }
}
