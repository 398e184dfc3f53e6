//! Checks the answers that clients get, and records what they show.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    domain::{digest, object::ObjectError},
    s3::request::copy_source,
};

use super::{COPY_SOURCES, Clients, EXPIRING_PREFIX, OpenUpload, PendingRequest, PlannedPart};
use crate::{
    client::{
        COPY_HEADER, ClientRequest, ContentSlice, ORIGIN_HEADER, concat_slices, cut_slices,
        total_len, xml_texts,
    },
    counter,
    host::HttpResponse,
    stacks,
    timeline::{KeyStep, ListingEntry, SeenWrites, Tick},
};

impl Clients {
    /// Handles the answer to a request, or its broken connection. Returns the client.
    pub fn handle_response(&mut self, request: u64, response: Option<HttpResponse>) -> Option<u64> {
        let pending = self.pending.remove(&request)?;
        let client = pending.client;
        let Some(response) = response else {
            if !pending.may_break {
                self.errors.push(format!("{:?} was never answered", pending.s3_op));
            }
            // Other clients or jobs have to clean up its open upload.
            self.uploads.remove(&client);
            return Some(client);
        };
        let status = response.head.status;
        // A success may turn into an error after the head was sent.
        let failed = status / 100 == 2
            && response.body.starts_with(b"<?xml")
            && String::from_utf8_lossy(&response.body).contains("<Error>");
        if status >= 500 || failed {
            if response.was_isolated {
                self.record_unsent_writes(request, &pending);
            }
            // Other writers may keep a conditional write from learning its outcome.
            let contended = matches!(
                pending.s3_op,
                ClientRequest::PutIfAbsent(..)
                    | ClientRequest::PutIfMatch(..)
                    | ClientRequest::Increment(_)
                    | ClientRequest::SetLegalHold(..)
            ) || (self.workload.legal_holds
                && matches!(pending.s3_op, ClientRequest::DeleteVersion(..)));
            // If two replicas disagree about a write, and the third refuses it for its old rules,
            // none can decide.
            let may_stay_undecided = pending.meets_new_rules || self.workload.duplicate_every > 0;
            let contended = contended
                || (self.workload.null_versions && response.is_error(ObjectError::RulesChanged))
                || (may_stay_undecided && response.is_error(ObjectError::Contended));
            if (status == 503 || failed) && (pending.may_get_503 || contended) {
                self.unavailable += 1;
                // The operation may still have taken effect.
                self.uploads.remove(&client);
            } else if !pending.may_break {
                let text = String::from_utf8_lossy(&response.body).into_owned();
                let s3_op = &pending.s3_op;
                self.errors
                    .push(format!("request {request}: {s3_op:?} was answered {status}: {text}"));
            }
            return Some(client);
        }
        let ends_upload =
            matches!(pending.s3_op, ClientRequest::Complete(..) | ClientRequest::Abort(..));
        let shares_upload = ends_upload && pending.has_duplicate;
        let is_second = !self.uploads.contains_key(&client);
        if shares_upload
            && (status == 200 && is_second
                || status == 404 && (is_second || self.is_waiting(client)))
        {
            // The duplicate request ends the upload. This one may or may not have written the
            // object, too.
            return Some(client);
        }
        if status / 100 == 2
            && self.workload.events
            && !shares_upload
            && self.emits_event(&pending.s3_op)
            && let Some(id) = response.header("x-amz-request-id")
        {
            self.acknowledged.insert(id, format!("{:?}", pending.s3_op));
        }
        let now = self.timeline.tick();
        let is_lasting = !self.timeline.degraded;
        self.timeline.tags.record_response(request, status / 100 == 2, is_lasting, now);
        for write in &pending.writes {
            if status / 100 == 2 {
                self.timeline.record_success(write);
            } else {
                self.timeline.record_refusal(write);
            }
        }
        if let Err(error) = self.check_response(request, &pending, &response) {
            self.errors.push(format!("request {request}: {error}"));
        }
        Some(client)
    }

    /// A host without a write quorum refuses a write before it sends it, so no read may show it.
    fn record_unsent_writes(&mut self, request: u64, pending: &PendingRequest) {
        let now = self.timeline.tick();
        self.timeline.tags.record_response(request, false, false, now);
        pending.writes.iter().for_each(|write| self.timeline.record_refusal(write));
    }

    /// Checks the answer to a request of no particular client against the model.
    pub fn check_final_read(&mut self, s3_op: ClientRequest, began: Tick, response: &HttpResponse) {
        let may_break = false;
        let may_get_503 = false;
        let writes = Vec::new();
        let counter_min = self.counter.lower_bound();
        let pending = PendingRequest {
            client: 0,
            s3_op,
            began,
            counter_min,
            writes,
            has_duplicate: false,
            meets_new_rules: false,
            may_break,
            may_get_503,
            placeholders: BTreeSet::new(),
        };
        if let Err(error) = self.check_response(0, &pending, response) {
            self.errors.push(format!("in the end: {error}"));
        }
    }

    /// Checks a single answer, and records what it shows of each key: see
    /// [`KeyTimeline::find_violations`](crate::timeline::KeyTimeline::find_violations).
    fn check_response(
        &mut self,
        request: u64,
        pending: &PendingRequest,
        response: &HttpResponse,
    ) -> Result<(), String> {
        let PendingRequest { client, s3_op, began, counter_min, .. } = pending;
        if let Some(key) = stacks::find_key(s3_op) {
            return self.check_stack_response(request, key, pending, response);
        }
        let status = response.head.status;
        let unexpected = || {
            let text = String::from_utf8_lossy(&response.body);
            Err(format!("{s3_op:?} was answered {status}: {text}"))
        };
        if let Some(id) = response.header("x-amz-version-id").filter(|id| id != "null")
            && let Some(key) = self.find_written_key(request, s3_op)
        {
            let ended = self.timeline.tick();
            self.versions.record_write(id, &key, request, *began, ended);
        }
        match (s3_op, status) {
            (ClientRequest::GetVersion(_, id), 200 | 404) => {
                let is_whole = status == 404 || response.complete;
                let origin = if status == 200 {
                    Some(
                        self.identify_writes(pending, response)
                            .map_err(|error| format!("{s3_op:?} {error}"))?,
                    )
                } else {
                    None
                };
                if is_whole && !self.timeline.degraded {
                    self.versions.check_read(id, *began, origin.map(|seen| seen.origin))?;
                }
            }
            (ClientRequest::DeleteVersion(_, id), 204) => {
                if !self.timeline.degraded {
                    let ended = self.timeline.tick();
                    self.versions.record_deletion(id, ended)?;
                }
            }
            (ClientRequest::DeleteVersion(..), 403) if self.workload.legal_holds => {}
            (ClientRequest::SetLegalHold(_, id, begins), 200) => {
                if !self.timeline.degraded {
                    self.versions.record_legal_hold(id, *begins, *began)?;
                }
            }
            (ClientRequest::SetLegalHold(..), 404) => {}
            (ClientRequest::Increment(_), 200 | 404 | 412) => {
                self.counter.record_increment(status == 200)
            }
            (ClientRequest::ReadCounter, 200 | 404) => {
                if !self.timeline.degraded && (status == 404 || response.complete) {
                    let body = (status == 200).then_some(&response.body[..]);
                    self.counter.check_read(*client, *counter_min, body)?;
                }
            }
            (ClientRequest::ListVersions, 200) => {
                let body = String::from_utf8_lossy(&response.body);
                if xml_texts(&body, "IsTruncated") != ["true"] && !self.timeline.degraded {
                    self.versions.check_listing(&xml_texts(&body, "VersionId"))?;
                }
            }
            (ClientRequest::PutIfAbsent(key, _), 412) => {
                self.timeline.record_read(key, *began, KeyStep::Exists)
            }
            (
                ClientRequest::Put(..)
                | ClientRequest::PutIfAbsent(..)
                | ClientRequest::PutTagged(..)
                | ClientRequest::PutTags(..)
                | ClientRequest::EnableEvents
                | ClientRequest::EnableVersioning
                | ClientRequest::EnableLock
                | ClientRequest::Configure(..)
                | ClientRequest::PutWithChecksum(_)
                | ClientRequest::Copy(..)
                | ClientRequest::DeleteObjects(_),
                200,
            )
            | (ClientRequest::Delete(_) | ClientRequest::DeleteTags(_), 204) => {}
            (ClientRequest::GetTags(key), 200) => {
                let body = String::from_utf8_lossy(&response.body);
                let tag = xml_texts(&body, "Value").first().and_then(|number| number.parse().ok());
                self.timeline.record_tag_read(key, *began, tag);
            }
            (
                ClientRequest::Get(key)
                | ClientRequest::Head(key)
                | ClientRequest::GetRange(key, ..)
                | ClientRequest::PutTags(key, _)
                | ClientRequest::DeleteTags(key)
                | ClientRequest::GetTags(key)
                | ClientRequest::Copy(key, _),
                404,
            )
            // The current version is a delete marker.
            | (
                ClientRequest::PutTags(key, _)
                | ClientRequest::DeleteTags(key)
                | ClientRequest::GetTags(key),
                405,
            ) => {
                self.timeline.record_read(key, *began, KeyStep::Read(None));
            }
            (ClientRequest::Get(key) | ClientRequest::Head(key), 200)
            | (ClientRequest::GetRange(key, ..), 206) => {
                let seen = self
                    .identify_writes(pending, response)
                    .map_err(|error| format!("{s3_op:?} {error}"))?;
                if response.complete || matches!(s3_op, ClientRequest::Head(_)) {
                    self.timeline.record_read(key, *began, KeyStep::Read(Some(seen)));
                } else if !pending.may_break && !pending.may_get_503 {
                    let len = response.body.len();
                    return Err(format!("{s3_op:?} broke off after {len} bytes"));
                }
            }
            (ClientRequest::GetRange(key, first, _), 416) => {
                self.timeline.record_read(
                    key,
                    *began,
                    KeyStep::List(ListingEntry::LenAtMost(*first)),
                );
            }
            (ClientRequest::List(..), 200) => self.record_listing(pending, "", &response.body)?,
            (ClientRequest::ListPage(after, ..), 200) => {
                self.record_listing(pending, after, &response.body)?
            }
            (ClientRequest::CreateUpload(key), 200) => {
                let body = String::from_utf8_lossy(&response.body);
                let Some(id) = xml_texts(&body, "UploadId").first().map(|id| (*id).to_owned())
                else {
                    return unexpected();
                };
                let upload = OpenUpload { key: key.clone(), id, request, parts: self.plan_parts() };
                self.uploads.insert(*client, upload);
            }
            (ClientRequest::UploadPart(_, _, number, content), 200) => {
                let etag = response.header("etag").ok_or("a part without an entity tag")?;
                self.record_part(*client, *number, etag, vec![ContentSlice::whole(*content)]);
            }
            (ClientRequest::PartCopy(_, _, number, _, range), 200) => {
                let body = String::from_utf8_lossy(&response.body);
                let etag = xml_texts(&body, "ETag").concat().replace("&quot;", "").replace('"', "");
                let Some(slices) = self.find_by_etag(*range, &etag) else {
                    return Err(format!("{s3_op:?} gave {etag}, which is of no object's bytes"));
                };
                self.record_part(*client, *number, etag, slices);
            }
            (ClientRequest::PartCopy(_, _, number, _, range), 400..500)
                if self.is_source_missing(*range, response) =>
            {
                let part = PlannedPart::New(self.random_part());
                if let Some(upload) = self.uploads.get_mut(client) {
                    upload.parts[usize::from(*number) - 1] = part;
                }
            }
            (ClientRequest::Complete(..), 200) | (ClientRequest::Abort(..), 204) => {
                drop(self.uploads.remove(client))
            }
            _ => return unexpected(),
        }
        Ok(())
    }

    /// Whether the source of a part was missing, or was an object that ends before the requested
    /// range does.
    fn is_source_missing(&self, range: Option<(usize, usize)>, response: &HttpResponse) -> bool {
        if xml_texts(&String::from_utf8_lossy(&response.body), "Code") == ["NoSuchKey"] {
            return true;
        }
        let Some((first, last)) = range else { return false };
        let header = format!("bytes={first}-{last}");
        let sizes = self.sent_bytes.values().map(|slices| total_len(slices));
        sizes.filter(|size| *size <= last).any(|size| {
            let parsed = copy_source::parse_range(header.as_bytes(), size as u64);
            parsed.is_err_and(|refusal| response.is_error(refusal))
        })
    }

    /// Whether the success of this request always has an event.
    fn emits_event(&self, s3_op: &ClientRequest) -> bool {
        #[allow(
            clippy::wildcard_enum_match_arm,
            reason = "others write no object, or perhaps none"
        )]
        match s3_op {
            ClientRequest::Put(..)
            | ClientRequest::PutIfAbsent(..)
            | ClientRequest::PutIfMatch(..)
            | ClientRequest::PutTagged(..)
            | ClientRequest::Copy(..)
            | ClientRequest::Complete(..) => true,
            // A delete marker. Without versioning, there may have been nothing to delete.
            ClientRequest::Delete(_) => self.workload.versions && !self.workload.null_versions,
            _ => false,
        }
    }

    /// The key of an object whose bytes this request has uploaded.
    fn find_written_key(&self, request: u64, s3_op: &ClientRequest) -> Option<String> {
        #[allow(clippy::wildcard_enum_match_arm, reason = "others bring no bytes of their own")]
        let key = match s3_op {
            ClientRequest::Put(key, _)
            | ClientRequest::PutIfAbsent(key, _)
            | ClientRequest::PutTagged(key, _) => key,
            _ => return None,
        };
        self.sent_bytes.contains_key(&request).then(|| key.clone())
    }

    /// Records an uploaded part of a client.
    fn record_part(&mut self, client: u64, number: u16, etag: String, slices: Vec<ContentSlice>) {
        if let Some(upload) = self.uploads.get_mut(&client) {
            upload.parts[usize::from(number) - 1] = PlannedPart::Uploaded(etag, slices);
        }
    }

    /// The bytes of an object, or of a range of it, with this MD5: usually one of [`COPY_SOURCES`]
    /// or the latest.
    fn find_by_etag(&self, range: Option<(usize, usize)>, etag: &str) -> Option<Vec<ContentSlice>> {
        let sources = self.sent_bytes.values().take(COPY_SOURCES.len());
        sources.chain(self.sent_bytes.values().rev()).find_map(|slices| {
            let (first, end) =
                range.map_or((0, total_len(slices)), |(first, last)| (first, last + 1));
            let slices = (end <= total_len(slices)).then(|| cut_slices(slices, first, end))?;
            (hex::encode(digest::md5(&concat_slices(&slices))) == etag).then_some(slices)
        })
    }

    /// The writes that an answer shows. Its headers name them, and its body must be theirs.
    pub(super) fn identify_writes(
        &self,
        pending: &PendingRequest,
        response: &HttpResponse,
    ) -> Result<SeenWrites, String> {
        let origin = response.header(ORIGIN_HEADER).and_then(|number| number.parse::<u64>().ok());
        let origin = origin.ok_or("does not say which request it is of")?;
        let copy =
            response.header(COPY_HEADER).and_then(|at| at.trim_start_matches('/').parse().ok());
        let slices = self.sent_bytes.get(&origin);
        let slices = slices.ok_or_else(|| format!("gave what request {origin} has not brought"))?;
        let slices = if let ClientRequest::GetRange(_, first, last) = pending.s3_op {
            cut_slices(slices, first, total_len(slices).min(last + 1))
        } else {
            slices.clone()
        };
        let is_right = response.head.len == total_len(&slices) as u64
            && (matches!(pending.s3_op, ClientRequest::Head(_))
                || concat_slices(&slices).starts_with(&response.body));
        if !is_right {
            return Err(format!(
                "gave {} bytes that are not those of request {origin}",
                response.body.len()
            ));
        }
        Ok(SeenWrites { origin, writer: copy.unwrap_or(origin) })
    }

    /// Records what a listing shows of each key after `after`, up to its end.
    fn record_listing(
        &mut self,
        pending: &PendingRequest,
        after: &str,
        body: &[u8],
    ) -> Result<(), String> {
        let body = String::from_utf8_lossy(body);
        let sizes = xml_texts(&body, "Size").into_iter().map(|size| size.parse::<usize>().ok());
        let listed: BTreeMap<&str, Option<usize>> =
            xml_texts(&body, "Key").into_iter().zip(sizes).collect();
        let folders: Vec<&str> = xml_texts(&body, "CommonPrefixes")
            .into_iter()
            .flat_map(|folder| xml_texts(folder, "Prefix"))
            .collect();
        let is_whole = xml_texts(&body, "IsTruncated") != ["true"];
        let last = listed.keys().chain(&folders).max().copied().unwrap_or_default();
        let keys = self.timeline.keys();
        let inside = |folder: &str| keys.iter().filter(|key| key.starts_with(folder)).count();
        for key in &keys {
            let folder = folders.iter().find(|folder| key.starts_with(**folder));
            let entry = match (listed.get(key.as_str()), folder) {
                (Some(Some(1)), _) | (None, Some(_)) if pending.placeholders.contains(key) => {
                    continue;
                }
                (Some(len), _) => len.map_or(ListingEntry::Present, ListingEntry::ExactLen),
                // Another key may be the reason for this common prefix.
                (None, Some(folder)) if inside(folder) > 1 => continue,
                (None, Some(_)) => ListingEntry::Present,
                (None, None) => ListingEntry::Absent,
            };
            if key.as_str() > after && (is_whole || key.as_str() <= last) {
                self.timeline.record_read(key, pending.began, KeyStep::List(entry));
            }
        }
        let other_models = [counter::KEY, EXPIRING_PREFIX, stacks::PREFIX];
        let mut listed =
            listed.keys().filter(|key| !other_models.iter().any(|it| key.starts_with(it)));
        let unknown = listed.find(|key| !keys.contains(&(**key).to_owned()));
        unknown.map_or(Ok(()), |key| Err(format!("{key} is listed, and nobody wrote it")))
    }
}
