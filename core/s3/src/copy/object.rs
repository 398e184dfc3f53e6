//! CopyObject: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>
//!
//! The copy keeps the source's entity tag, because its bytes are the same and are not read. It also
//! keeps the checksum. In place of a composite one, it has one of the whole object, because the
//! copy has no parts. This follows from those of the parts if they are CRCs. Otherwise, and for a
//! checksum requested by algorithm, the whole source is read.

use bytes::Bytes;
use mews_base::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    time::Stamp,
};
use mews_cluster::{quorum, task::Cx};
use mews_domain::{
    data::Target,
    encryption::{
        Decryptor,
        checksum::{encrypt_checksum, object_checksum, part_checksum},
    },
    limits::STORAGE_CLASSES,
    object::{
        ObjectError, block_writer,
        copy::{self, CopiedData, DigestOptions, DigestValues, Reencryption},
        manifest::Manifest,
        row::{self, ObjectWrite, SelfCopyBase, StoredObject, WriteAttempt, WriteOutcome},
        slices::BlockSlices,
    },
};
use mews_store::{
    Guard, Op, Stored, Table,
    table::{
        object::{AttrValues, Content, Meta, ObjectRow, Tags, VersionSlot},
        public::Acl,
    },
};
use serde_bytes::ByteBuf;

use super::{check_source_len, conditions, copy_response, source, source_overwritten_error};
use crate::{
    call::{Response, S3Call},
    early_answer::{EarlyAnswer, EarlyHead},
    error::{S3Error, no_such_bucket},
    event,
    multipart::{create::parse_algorithm, parts},
    object::{
        conditional_write::{self, WriteCondition, WriteReport},
        expiration,
        get::{self, ATTEMPTS_MAX},
        lock, meta,
        preconditions::Validators,
        version,
    },
    quota,
    request::{Request, acl::parse_new_acl, lock::parse_lock_headers, tagging},
    sse,
    xml::common::ChecksumXml,
};

pub(crate) async fn copy_object(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let options = parse_lock_headers(cx, &call.request)?;
    let target = lock::target_with_lock(cx, call, call.target(), options).await?;
    let options = CopyOptions::from_request(call)?;
    let from = source::resolve_and_authorize(cx, call).await?;
    let mut failed_version = None;
    let mut early = EarlyAnswer::default();
    for _ in 0..ATTEMPTS_MAX {
        let read_at = cx.now().wall;
        let reader = &get::choose_reader(cx, failed_version);
        let stored = source::read_object(reader, call, &from).await?;
        if options.tags.is_none() {
            source::check_tags(cx, call, &from, &stored)?;
        }
        let version = stored.row.version;
        // With versioning, the copy is another version, with references of its own.
        let is_self_copy = target.row_key == from.target.row_key && target.slot.is_none();
        let base = is_self_copy.then(|| SelfCopyBase { row: stored.row.clone(), read_at });
        let ends = (&from.target, &target);
        let attempt = try_copy(cx, call, ends, stored, base.as_ref(), &options, &mut early);
        let result = Box::pin(attempt).await;
        if !get::needs_reread(&result, version, &mut failed_version) {
            return result;
        }
    }
    Err(source_overwritten_error())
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
        let new_headers =
            replaces(request, "metadata")?.then(|| meta::stored_headers(request)).transpose()?;
        let tags =
            replaces(request, "tagging")?.then(|| tagging::parse_header(request)).transpose()?;
        let algorithm = request.header("x-amz-checksum-algorithm").filter(|name| !name.is_empty());
        let algorithm = algorithm.map(parse_algorithm).transpose()?;
        let redirect = meta::parse_redirect(request)?.map(<[u8]>::to_vec);
        let names_class = request.header(meta::CLASS_HEADER).is_some_and(|value| !value.is_empty());
        let class = request
            .header(meta::CLASS_HEADER)
            .filter(|class| !class.is_empty() && *class != STORAGE_CLASSES[0].as_bytes());
        let class = class.map(<[u8]>::to_vec);
        let has_changes =
            new_headers.is_some() || redirect.is_some() || algorithm.is_some() || names_class;
        let acl = parse_new_acl(&call.request, &call.bucket().row)?;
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

    /// The algorithm of a checksum that must be computed, because the source has no full-object
    /// checksum of it.
    fn algorithm_to_compute(&self, source: &Meta) -> Option<Algorithm> {
        let has = full_object_checksum(source).map(|checksum| checksum.algorithm);
        self.algorithm.filter(|wanted| has != Some(*wanted))
    }
}

/// Whether `x-amz-metadata-directive` or `x-amz-tagging-directive` replaces the source's values
/// instead of copying them.
fn replaces(request: &Request, subject: &str) -> Result<bool, S3Error> {
    let name = format!("x-amz-{subject}-directive");
    match request.header(&name) {
        None | Some(b"" | b"COPY") => Ok(false),
        Some(b"REPLACE") => Ok(true),
        Some(other) => {
            let message = format!("Unknown {subject} directive.");
            Err(S3Error::invalid_argument(&name, String::from_utf8_lossy(other), message))
        }
    }
}

/// The source's checksum, unless it is a composite one.
fn full_object_checksum(source: &Meta) -> Option<&Checksum> {
    source.checksum.as_ref().filter(|checksum| checksum.scope == Scope::FullObject)
}

/// The checksum of the copy, or else the algorithm by which it must be computed.
async fn derive_checksum(
    cx: &Cx,
    from: &Target,
    content: &Content,
    (source, decryptor): (&Meta, Option<&Decryptor>),
) -> Result<(Option<Checksum>, Option<Algorithm>), S3Error> {
    let (Some(checksum), Content::Parts(_, parts)) = (&source.checksum, content) else {
        return Ok((full_object_checksum(source).cloned(), None));
    };
    let algorithm = checksum.algorithm;
    let scope = Scope::FullObject;
    if checksum.scope == scope {
        return Ok((Some(checksum.clone()), None));
    }
    if !algorithm.allows_scope(scope) {
        return Ok((None, Some(algorithm)));
    }
    let mut all = Manifest::new(source, parts).read_all(cx, from.position).await?;
    all.iter_mut().for_each(|each| each.part.checksum = part_checksum(decryptor, &each.part));
    let combined = parts::combine_checksums(&all, ChecksumKind { algorithm, scope });
    let compute = combined.is_none().then_some(algorithm);
    Ok((combined, compute))
}

/// One attempt. `base` is set if the object is copied onto itself.
async fn try_copy(
    cx: &Cx,
    call: &S3Call,
    (from, target): (&Target, &Target),
    stored: StoredObject,
    base: Option<&SelfCopyBase>,
    options: &CopyOptions,
    early: &mut EarlyAnswer,
) -> Result<Response, S3Error> {
    let meta = stored.row.content.meta().expect("not a tombstone").clone();
    let modified = stored.row.last_modified();
    let decryptor = sse::source_decryptor(cx, call, &meta)?;
    let meta = Meta { checksum: object_checksum(decryptor.as_ref(), &meta), ..meta };
    let validators = Validators { etag: &meta.etag, modified, now: cx.now().wall };
    conditions::check(&call.request.head, validators)?;
    check_source_len(meta.size)?;
    let encryptor = sse::new_encryptor(cx, call)?;
    // As on AWS, any encryption counts as a change, also the bucket's default.
    let has_changes = options.has_changes || encryptor.is_some() || meta.sse.is_some();
    if target.row_key == from.row_key && from.version.is_none() && !has_changes {
        return Err(S3Error::invalid_request(
            "This copy request is illegal because it is trying to copy an object to itself without \
             changing the object's metadata, storage class, website redirect location or \
             encryption attributes.",
        ));
    }
    let is_inline = matches!(stored.row.content, Content::Inline(_));
    let shares_blocks = !is_inline && decryptor.is_none() && encryptor.is_none();
    let new_bytes = if shares_blocks { 0 } else { meta.size };
    let added = quota::Addition::Object(meta.size);
    quota::QuotaCheck::load(cx, call).await?.admit_copy(cx, target, added, new_bytes).await?;
    let guards = vec![call.bucket().exists_guard(cx.view(), target.position)];
    let condition = WriteCondition::from_headers(call);
    if let Some(condition) = &condition {
        condition.precheck(cx, target).await?;
    }
    let sse = encryptor.as_ref().map(|encryptor| encryptor.stored);
    let recode = &Reencryption { decryptor, encryptor };
    let (checksum, compute) = match base {
        Some(_) => (full_object_checksum(&meta).cloned(), None),
        None => {
            let source = (&meta, recode.decryptor.as_ref());
            derive_checksum(cx, from, &stored.row.content, source).await?
        }
    };
    let new = Meta { headers: options.headers(&meta), checksum, sse, ..meta };
    let compute =
        options.algorithm_to_compute(&new).or(compute.filter(|_| options.algorithm.is_none()));
    let tags = options.tags.as_ref().unwrap_or(&stored.row.attrs.tags.value);
    let attrs = AttrValues { tags: tags.clone(), acl: options.acl };
    let condition = condition.as_ref();
    let copy =
        ObjectCopy { cx, call, target, base, condition, attrs, guards, recode, promised: None };
    let add_known_headers = |response: Response| {
        // Unlike an upload, a copy announces a null version.
        let response = match target.slot {
            Some(VersionSlot::Null) => response.header("x-amz-version-id", "null"),
            Some(VersionSlot::Id) | None => response,
        };
        source::add_version_header(
            sse::add_headers(response, call, sse.as_ref()),
            from,
            &stored.row,
        )
    };
    let digests = DigestOptions { md5: recode.is_needed(), checksum: compute };
    let (written, new) = match (&stored.row.content, base) {
        // Among several replicas, one may drop the source's data before the copy reaches another.
        // There, the copy needs references of its own.
        (content @ (Content::Blocks(..) | Content::Parts(..)), Some(base))
            if compute.is_none()
                && !recode.is_needed()
                && condition.is_none()
                && quorum::has_single_replica(cx.view(), target.position) =>
        {
            copy.replace_metadata(content, new, base, stored.encoded.clone()).await?
        }
        _ => match BlockSlices::of_object(from.position, &stored, 0..new.size) {
            Some(slices) => {
                let known = add_known_headers(Response::empty(200));
                copy.copy_blocks(slices, new, digests, early, known).await?
            }
            None => copy.copy_inline(&stored, new, digests).await?,
        },
    };
    match written {
        WriteOutcome::Done(version, modified) => {
            let checksum = ChecksumXml::of_object(new.checksum.as_ref(), None);
            let response = copy_response("CopyObjectResult", &new.etag, checksum, modified)?;
            let response = add_known_headers(version::add_new_id(response, target, version));
            Ok(expiration::add_header(response, call, new.size, tags, modified))
        }
        WriteOutcome::Refused(_) => Err(no_such_bucket(&call.bucket().name)),
    }
}

#[derive(Clone)]
struct ObjectCopy<'a> {
    cx: &'a Cx,
    call: &'a S3Call,
    target: &'a Target,
    /// The source, if it is also the target.
    base: Option<&'a SelfCopyBase>,
    condition: Option<&'a WriteCondition>,
    attrs: AttrValues,
    guards: Vec<Guard>,
    recode: &'a Reencryption,
    /// The version that an early answer has announced.
    promised: Option<WriteAttempt>,
}

impl ObjectCopy<'_> {
    async fn write(self, content: Content, inline: Option<Bytes>, ops: Vec<Op>) -> WriteReport {
        let Self { cx, call, target, base, condition, attrs, guards, promised, .. } = self;
        let write =
            ObjectWrite { inline, ops, promised, ..ObjectWrite::new(content, attrs, guards) };
        let result = match (condition, base) {
            (Some(condition), _) => {
                let name = &call.bucket().name;
                let write = conditional_write::write(cx, name, target, condition, write);
                return Box::pin(write).await;
            }
            (None, Some(base)) => Box::pin(row::write_self_copy(cx, target, write, base)).await,
            (None, None) => Box::pin(row::write(cx, target, write, None)).await,
        };
        WriteReport::unconditional(cx.view(), target, result)
    }

    /// Writes new metadata for the same data: one row. The data stays, because the new row names
    /// it, too.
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
            copy.guards.push(Guard::Unchanged {
                table: Table::Object,
                key,
                value: Stored::Sound(value),
            });
            let written = copy.write(content.clone(), None, Vec::new()).await.result?;
            if !matches!(written, WriteOutcome::Refused(Guard::Unchanged { .. })) {
                return Ok((written, new));
            }
            let stored = row::read(self.cx, self.target, false).await?;
            match stored {
                // Only the tags have changed since the last read.
                Some(stored) if stored.row.is_same_version(&base.row) => value = stored.encoded,
                // A lifecycle rule has removed the source, which it would not have done to the
                // copy.
                Some(StoredObject { row, .. })
                    if row.content == Content::Deleted
                        && row.write_order().is_same_write(base.row.write_order()) =>
                {
                    return Err(get::no_such_key(self.target));
                }
                // The source was replaced. The copy counts as written and overwritten just before
                // that.
                Some(_) | None => {
                    let version = self.cx.new_version_after(base.row.version.stamp());
                    let date = self.cx.view().choose_date(version.stamp(), self.cx.now());
                    let row = ObjectRow { date, ..ObjectRow::new(version, content) };
                    event::report_change(self.cx, self.target, &row).await?;
                    return Ok((WriteOutcome::of(&row), new));
                }
            }
        }
        Err(ObjectError::Contended.into())
    }

    /// Adds references to the source's blocks, in one new block list.
    async fn copy_blocks(
        mut self,
        slices: BlockSlices,
        new: Meta,
        options: DigestOptions,
        early: &mut EarlyAnswer,
        known: Response,
    ) -> Result<(WriteOutcome, Meta), S3Error> {
        let Self { cx, call, recode, .. } = self;
        let position = self.target.position;
        let dest = (position, self.target.row_ref());
        let slices = slices.until_disconnect();
        let work = Box::pin(async move {
            Ok(copy::copy_data(cx, dest, slices, options, Stamp(0), recode).await?)
        });
        let head =
            EarlyHead { call, known, target: self.condition.is_none().then_some(self.target) };
        let CopiedData { list, digests, intent, .. } = early.run_long_work(cx, head, work).await?;
        self.promised = early.take_version(cx);
        let new = with_digests(new, digests);
        let content = Content::Blocks(self.encrypt_checksum(&new), list);
        let ops = vec![copy::close_intent_op(position, list.data)];
        let WriteReport { result, is_data_unused } = self.write(content, None, ops).await;
        if is_data_unused {
            block_writer::drop_data(cx, position, list.data, &intent).await;
        }
        Ok((result?, new))
    }

    async fn copy_inline(
        self,
        stored: &StoredObject,
        new: Meta,
        options: DigestOptions,
    ) -> Result<(WriteOutcome, Meta), S3Error> {
        let (bytes, digests) = self.recode.convert_inline(stored, &(0..new.size), options)?;
        let new = with_digests(new, digests);
        let content = Content::Inline(self.encrypt_checksum(&new));
        Ok((self.write(content, Some(bytes), Vec::new()).await.result?, new))
    }

    /// The metadata to store: with SSE-C, its checksum is encrypted.
    fn encrypt_checksum(&self, new: &Meta) -> Meta {
        let encryptor = self.recode.encryptor.as_ref();
        let checksum = encrypt_checksum(encryptor, &new.etag, new.checksum.clone());
        Meta { checksum, ..new.clone() }
    }
}

/// The properties of the copy, with the digests that were computed.
fn with_digests(new: Meta, DigestValues { md5, checksum }: DigestValues) -> Meta {
    Meta { checksum: checksum.or(new.checksum), etag: md5.map_or(new.etag, hex::encode), ..new }
}
