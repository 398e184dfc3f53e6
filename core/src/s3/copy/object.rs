//! CopyObject: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>
//!
//! The copy keeps the source's entity tag, because its bytes are the same and are not read. It also keeps the checksum. In
//! place of a composite one, it has one of the whole object, because the copy has no parts. This follows from those of
//! the parts if they are CRCs. Otherwise, and for a checksum requested by algorithm, the whole source is read.

use bytes::Bytes;
use serde_bytes::ByteBuf;

use super::{
    answer,
    blocks::{self, DigestOptions, Digests, Recode, Sums},
    conditions, source,
};
use crate::{
    checksum::{Algorithm, Checksum, ChecksumKind, Scope},
    quorum,
    s3::{
        access, acl, block_writer,
        call::{Call, Response, Target},
        egress::{Pieces, Source},
        error::{Code, S3Error},
        event,
        manifest::Manifest,
        multipart::{
            ChecksumXml,
            parts::{self, PART_LEN_MAX},
        },
        object::{
            conditional::{self, Condition, Ended},
            conditions::Current,
            expiration, get, lock, meta,
            row::{self, Base, Stored, Write, Written},
            version,
        },
        quota,
        request::Request,
        sse::{self, Opener, Salt},
        tagging,
    },
    store::{Guard, Op, Table},
    table::{
        object::{Content, Data, MarkValues, Meta, ObjectRow, Tags},
        public::Acl,
    },
    task::Cx,
    time::Stamp,
};

/// Limits how often a copy restarts after a concurrent overwrite of its source.
const TRIES: usize = 3;

pub(crate) async fn copy_object(cx: Cx, call: &Call) -> Result<Response, S3Error> {
    let asked = lock::of_headers(cx, &call.request)?;
    let target = lock::locked(cx, call, call.target(), asked).await?;
    let asked = CopyOptions::of(call)?;
    let from = source::locate(cx, call).await?;
    let mut before = None;
    for _ in 0..TRIES {
        let read = cx.now().wall;
        let stored = source::current(cx, call, &from).await?;
        if asked.tags.is_none() {
            source::check_tags(cx, call, &from, &stored)?;
        }
        let version = stored.row.version;
        // With versioning, the copy is another version, with references of its own.
        let is_relabelled = target.row_key == from.target.row_key && target.slot.is_none();
        let base = is_relabelled.then(|| Base { row: stored.row.clone(), read });
        match Box::pin(attempt(cx, call, &target, &from.target, stored, base.as_ref(), &asked))
            .await
        {
            Err(error) if error.code == Code::InternalError && before != Some(version) => {
                // If the row has not changed since the last attempt, the error is real.
                before = Some(version);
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
    replace: Option<Vec<(String, ByteBuf)>>,
    /// The new tags; `None` copies those of the source.
    tags: Option<Tags>,
    acl: Acl,
    redirect: Option<Vec<u8>>,
    /// The storage class, unless it is the usual one.
    class: Option<Vec<u8>>,
    algorithm: Option<Algorithm>,
    /// Whether the headers change something. Only then may an object be copied onto itself.
    changes: bool,
}

impl CopyOptions {
    fn of(call: &Call) -> Result<Self, S3Error> {
        let request = &call.request;
        let replace = replaces(request, "x-amz-metadata-directive", "Unknown metadata directive.")?;
        let replace = replace.then(|| meta::stored_headers(request)).transpose()?;
        let tags = replaces(request, "x-amz-tagging-directive", "Unknown tagging directive.")?;
        let tags = tags.then(|| tagging::of_header(request)).transpose()?;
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
        let redirect = meta::redirect(request)?.map(<[u8]>::to_vec);
        let has = |name| request.header(name).is_some();
        let class =
            request.header(meta::CLASS).filter(|class| *class != meta::CLASSES[0].as_bytes());
        let class = class.map(<[u8]>::to_vec);
        let is_changed = has(meta::CLASS)
            || has("x-amz-server-side-encryption")
            || has("x-amz-server-side-encryption-customer-algorithm");
        let changes = replace.is_some() || redirect.is_some() || algorithm.is_some() || is_changed;
        let acl = acl::of_new_object(call)?;
        Ok(Self { replace, tags, acl, redirect, class, algorithm, changes })
    }

    fn headers(&self, source: &Meta) -> Vec<(String, ByteBuf)> {
        if let Some(headers) = &self.replace {
            return headers.clone();
        }
        let is_kept = |name: &str| name != meta::REDIRECT && name != meta::CLASS;
        let kept = source.headers.iter().filter(|(name, _)| is_kept(name));
        let mut headers: Vec<_> = kept.cloned().collect();
        if let Some(class) = &self.class {
            headers.push((meta::CLASS.to_owned(), ByteBuf::from(class.clone())));
        }
        if let Some(redirect) = &self.redirect {
            headers.push((meta::REDIRECT.to_owned(), ByteBuf::from(redirect.clone())));
        }
        headers
    }

    /// The algorithm of a checksum that must be computed, because the source has no full-object checksum of it.
    fn to_compute(&self, source: &Meta) -> Option<Algorithm> {
        let has = whole(source).map(|checksum| checksum.algorithm);
        self.algorithm.filter(|wanted| has != Some(*wanted))
    }
}

/// Whether a directive replaces the source's values instead of copying them.
fn replaces(request: &Request, directive: &str, unknown: &str) -> Result<bool, S3Error> {
    match request.header(directive) {
        None | Some(b"COPY") => Ok(false),
        Some(b"REPLACE") => Ok(true),
        Some(other) => {
            Err(S3Error::invalid_argument(directive, String::from_utf8_lossy(other), unknown))
        }
    }
}

/// The source's checksum, unless it is a composite one.
fn whole(source: &Meta) -> Option<&Checksum> {
    source.checksum.as_ref().filter(|checksum| checksum.scope == Scope::FullObject)
}

/// The checksum of the copy, or else the algorithm by which it must be computed.
async fn checksum(
    cx: Cx,
    call: &Call,
    from: &Target,
    content: &Content,
    (source, opener): (&Meta, Option<&Opener>),
) -> Result<(Option<Checksum>, Option<Algorithm>), S3Error> {
    let (Some(checksum), Content::Parts(_, parts)) = (&source.checksum, content) else {
        return Ok((whole(source).cloned(), None));
    };
    let (algorithm, scope) = (checksum.algorithm, Scope::FullObject);
    if checksum.scope == scope {
        return Ok((Some(checksum.clone()), None));
    }
    if !algorithm.allows(scope) {
        return Ok((None, Some(algorithm)));
    }
    let mut all = Manifest::new(source, parts).read_all(cx, &call.view, from.position).await?;
    all.iter_mut()
        .for_each(|each| each.part.checksum = sse::open_part_checksum(opener, &each.part));
    let combined = parts::checksum(&all, ChecksumKind { algorithm, scope });
    let compute = combined.is_none().then_some(algorithm);
    Ok((combined, compute))
}

/// One attempt. `base` is set if the object is copied onto itself.
async fn attempt(
    cx: Cx,
    call: &Call,
    target: &Target,
    from: &Target,
    stored: Stored,
    base: Option<&Base>,
    asked: &CopyOptions,
) -> Result<Response, S3Error> {
    let meta = stored.row.content.meta().expect("not a tombstone").clone();
    let modified = stored.row.written();
    let opener = sse::to_copy(call, &meta)?;
    let meta = Meta { checksum: sse::open_checksum(opener.as_ref(), &meta), ..meta };
    conditions::check(
        &call.request.head,
        Current { etag: &meta.etag, modified, now: cx.now().wall },
    )?;
    if meta.size > PART_LEN_MAX {
        return Err(S3Error::new(
            Code::InvalidRequest,
            format!(
                "The specified copy source is larger than the maximum allowable size for a copy source: {PART_LEN_MAX}"
            ),
        ));
    }
    let seal = sse::of_new(cx, call)?;
    let new_key = seal.as_ref().map(|seal| seal.stored.key);
    let changes = asked.changes || new_key != meta.sse.map(|sse| sse.key);
    if target.row_key == from.row_key && from.version.is_none() && !changes {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's \
             metadata, storage class, website redirect location or encryption attributes.",
        ));
    }
    quota::check(cx, call, target, meta.size).await?;
    let guards = vec![call.bucket().alive(&call.view, target.position)];
    let condition = Condition::of(call);
    if let Some(condition) = &condition {
        condition.foresee(cx, &call.view, target).await?;
    }
    let recode = Recode { opener: opener.clone(), seal };
    let recode = Some(recode).filter(|recode| recode.opener.is_some() || recode.seal.is_some());
    let sse = recode.as_ref().and_then(|recode| recode.seal.as_ref()).map(|seal| seal.stored);
    let salt = meta.sse.map(|sse| sse.salt);
    let (checksum, compute) = match base {
        Some(_) => (whole(&meta).cloned(), None),
        None => checksum(cx, call, from, &stored.row.content, (&meta, opener.as_ref())).await?,
    };
    let new = Meta { headers: asked.headers(&meta), checksum, sse, ..meta };
    let compute = asked.to_compute(&new).or(compute.filter(|_| asked.algorithm.is_none()));
    let tags = asked.tags.as_ref().unwrap_or(&stored.row.marks.tags.value).clone();
    let marks = MarkValues { tags, acl: asked.acl };
    let recode = recode.as_ref();
    let condition = condition.as_ref();
    let copy = Copy { cx, call, target, base, condition, marks, guards, recode };
    let (written, new) = match (&stored.row.content, base) {
        // Among several replicas, one may drop the source's data before the copy reaches another. There, the copy needs
        // references of its own.
        (content @ (Content::Blocks(..) | Content::Parts(..)), Some(base))
            if compute.is_none()
                && recode.is_none()
                && condition.is_none()
                && quorum::is_sole(&call.view, target.position) =>
        {
            copy.relabel(content, new, base, stored.value).await?
        }
        (Content::Blocks(_, data), _) => {
            let source = Source::Blocks(*data, salt);
            let whole = 0..new.size;
            let pieces = Pieces::new(from.position, &source, new.size, whole, &stored.blocks);
            copy.refer(pieces, new, compute).await?
        }
        (Content::Parts(_, parts), _) if new.size > 0 => {
            let source = Source::Parts(Manifest::new(&new, parts));
            let pieces = Pieces::new(from.position, &source, new.size, 0..new.size, &[]);
            copy.refer(pieces, new, compute).await?
        }
        (Content::Inline(_) | Content::Parts(..), _) => {
            copy.inline(stored.payload()?, salt, new, compute).await?
        }
        (Content::Deleted | Content::Marker, _) => unreachable!("a tombstone is answered by 404"),
    };
    match written {
        Written::Done(version, modified) => {
            let checksum = ChecksumXml::of_object(new.checksum.as_ref(), None);
            let response = answer("CopyObjectResult", &new.etag, checksum, modified)?;
            let response = version::tell(response, target, version);
            let response = sse::tell(response, call, new.sse.as_ref());
            let tags = asked.tags.as_ref().unwrap_or(&stored.row.marks.tags.value);
            let response = expiration::tell(response, call, new.size, tags, modified);
            Ok(source::tell(response, from, &stored.row))
        }
        Written::Refused(_) => Err(access::no_such_bucket(&call.bucket().name)),
    }
}

#[derive(Clone)]
struct Copy<'a> {
    cx: Cx,
    call: &'a Call,
    target: &'a Target,
    /// The source, if it is also the target.
    base: Option<&'a Base>,
    condition: Option<&'a Condition>,
    marks: MarkValues,
    guards: Vec<Guard>,
    /// Only if source or copy are encrypted. Then the copy has data of its own.
    recode: Option<&'a Recode>,
}

impl Copy<'_> {
    async fn write(self, content: Content, inline: Option<Bytes>, ops: Vec<Op>) -> Ended {
        let Self { cx, call, target, base, condition, marks, guards, .. } = self;
        let write =
            Write { content, marks, inline, guards, ops, manifest: Vec::new(), request: None };
        let result = match (condition, base) {
            (Some(condition), _) => {
                return Box::pin(conditional::write(cx, call, target, condition, write)).await;
            }
            (None, Some(base)) => {
                Box::pin(row::write_copy(cx, &call.view, target, write, base)).await
            }
            (None, None) => Box::pin(row::write(cx, &call.view, target, write, None)).await,
        };
        let unused = !matches!(result, Ok(Written::Done(..)))
            && quorum::is_sole(&call.view, target.position);
        Ended { result, unused }
    }

    /// Writes new metadata for the same data: one row. The data stays, because the new row names it, too.
    async fn relabel(
        self,
        content: &Content,
        new: Meta,
        base: &Base,
        mut value: Vec<u8>,
    ) -> Result<(Written, Meta), S3Error> {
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
        for _ in 0..TRIES {
            let mut copy = self.clone();
            // If the source was replaced, its data may be dropped.
            let unchanged = copy.guards.len();
            let key = self.target.row_key.clone();
            copy.guards.push(Guard::Unchanged { table: Table::Object, key, value });
            let written = copy.write(content.clone(), None, Vec::new()).await.result?;
            if written != Written::Refused(unchanged) {
                return Ok((written, new));
            }
            let stored = row::read(self.cx, &self.call.view, self.target, false).await?;
            match stored {
                // Only the tags have changed since the last read.
                Some(stored) if stored.row.is_same_version(&base.row) => value = stored.value,
                // A lifecycle rule has removed the source, which it would not have done to the copy.
                Some(Stored { row, .. })
                    if row.content == Content::Deleted
                        && row.place().is_beside(base.row.place()) =>
                {
                    return Err(get::no_such_key(self.target));
                }
                // The source was replaced. The copy counts as written and overwritten just before that.
                Some(_) | None => {
                    let version = self.cx.version_past(base.row.version.stamp());
                    let row = ObjectRow::new(version, content);
                    event::report(self.cx, &self.call.view, self.target, &row).await?;
                    return Ok((version.into(), new));
                }
            }
        }
        Err(row::too_fast())
    }

    /// Adds references to the source's blocks, in one new block list.
    async fn refer(
        self,
        pieces: Pieces,
        new: Meta,
        compute: Option<Algorithm>,
    ) -> Result<(Written, Meta), S3Error> {
        let (cx, view, position) = (self.cx, &self.call.view, self.target.position);
        let wanted = DigestOptions { md5: self.recode.is_some(), checksum: compute };
        let into = (position, self.target.row_ref());
        let copied = blocks::copy(cx, view, into, pieces, wanted, Stamp(0), self.recode).await?;
        let new = self.described(new, copied.digests.clone());
        let listed = Data { data: copied.data, block_max: copied.block_max };
        let content = Content::Blocks(self.seal_checksum(&new), listed);
        let ops = vec![blocks::close(position, copied.data)];
        let Ended { result, unused } = self.write(content, None, ops).await;
        if unused {
            block_writer::drop_data(cx, view, position, copied.data, &copied.intent).await;
        }
        Ok((result?, new))
    }

    /// The properties of the copy, with the digests that were computed.
    fn described(&self, new: Meta, digests: Sums) -> Meta {
        let seal = self.recode.and_then(|recode| recode.seal.as_ref());
        let md5 = digests.md5.map(|md5| seal.map_or(md5, |seal| seal.entity_tag(md5)));
        let etag = md5.map_or(new.etag, hex::encode);
        Meta { checksum: digests.checksum.or(new.checksum), etag, ..new }
    }

    /// The metadata to store: with SSE-C, its checksum is encrypted.
    fn seal_checksum(&self, new: &Meta) -> Meta {
        let seal = self.recode.and_then(|recode| recode.seal.as_ref());
        let checksum = sse::seal_checksum(&self.call.view, seal, &new.etag, new.checksum.clone());
        Meta { checksum, ..new.clone() }
    }

    async fn inline(
        self,
        mut bytes: Bytes,
        salt: Option<Salt>,
        new: Meta,
        compute: Option<Algorithm>,
    ) -> Result<(Written, Meta), S3Error> {
        if let (Some(Recode { opener: Some(opener), .. }), Some(salt)) = (self.recode, salt) {
            bytes = opener.open(&salt, 0, &bytes);
        }
        let wanted = DigestOptions { md5: self.recode.is_some(), checksum: compute };
        let mut digests = Digests::new(wanted);
        digests.update(&bytes);
        let new = self.described(new, digests.finish());
        if let Some(Recode { seal: Some(seal), .. }) = self.recode {
            bytes = seal.seal(&bytes);
        }
        let content = Content::Inline(self.seal_checksum(&new));
        let ended = self.write(content, Some(bytes), Vec::new()).await;
        Ok((ended.result?, new))
    }
}
