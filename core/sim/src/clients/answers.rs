//! Checks the answers that clients get, and records what they show.

use std::collections::BTreeMap;

use mews_core::s3::digest;

use super::{Clients, EXPIRING, Part, Pending, SOURCES, Upload};
use crate::{
    client::{BYTES, COPY, ClientRequest, Slice, bytes, cut, len, texts},
    counter,
    history::{Listed, Seen, Step, Tick},
    host::Received,
};

impl Clients {
    /// Handles the answer to a request, or its broken connection. Returns the client.
    pub fn answered(&mut self, request: u64, received: Option<Received>) -> Option<u64> {
        let pending = self.pending.remove(&request)?;
        let client = pending.client;
        let Some(received) = received else {
            if !pending.disturbed {
                self.wrong.push(format!("{:?} was never answered", pending.ask));
            }
            // Other clients or jobs have to clean up its open upload.
            self.uploads.remove(&client);
            return Some(client);
        };
        let status = received.head.status;
        // A success may turn into an error after the head was sent.
        let failed = status / 100 == 2
            && received.body.starts_with(b"<?xml")
            && String::from_utf8_lossy(&received.body).contains("<Error>");
        if status >= 500 || failed {
            // Other writers may keep a conditional write from learning its outcome.
            let contended = matches!(
                pending.ask,
                ClientRequest::PutNew(..) | ClientRequest::Increment(_) | ClientRequest::Hold(..)
            ) || (self.habits.holds
                && matches!(pending.ask, ClientRequest::DeleteVersion(..)));
            let says = |words| String::from_utf8_lossy(&received.body).contains(words);
            let contended = contended
                || (self.habits.null_versions && says("has just been changed"))
                || (self.habits.twice_every > 0 && says("Too many concurrent writes"));
            if (status == 503 || failed) && (pending.hindered || contended) {
                self.unavailable += 1;
                // The operation may still have taken effect.
                self.uploads.remove(&client);
            } else if !pending.disturbed {
                let text = String::from_utf8_lossy(&received.body).into_owned();
                let ask = &pending.ask;
                self.wrong
                    .push(format!("request {request}: {ask:?} was answered {status}: {text}"));
            }
            return Some(client);
        }
        let ends_upload =
            matches!(pending.ask, ClientRequest::Complete(..) | ClientRequest::Abort(..));
        let shares_upload = ends_upload && pending.has_twin;
        let is_second = !self.uploads.contains_key(&client);
        if shares_upload
            && (status == 200 && is_second
                || status == 404 && (is_second || self.is_waiting(client)))
        {
            // The duplicate request ends the upload. This one may or may not have written the object, too.
            return Some(client);
        }
        if status / 100 == 2
            && self.habits.events
            && !shares_upload
            && self.is_reported(&pending.ask)
            && let Some(id) = received.header("x-amz-request-id")
        {
            self.acknowledged.insert(id, format!("{:?}", pending.ask));
        }
        let now = self.history.tick();
        let is_lasting = !self.history.degraded;
        self.history.tags.answered(request, status / 100 == 2, is_lasting, now);
        for write in &pending.writes {
            if status / 100 == 2 {
                self.history.succeeded(write);
            } else {
                self.history.refused(write);
            }
        }
        if let Err(wrong) = self.judge(request, &pending, &received) {
            self.wrong.push(format!("request {request}: {wrong}"));
        }
        Some(client)
    }

    /// Checks the answer to a request of no particular client against the model.
    pub fn look(&mut self, ask: ClientRequest, began: Tick, received: &Received) {
        let (disturbed, hindered, writes) = (false, false, Vec::new());
        let least = self.counter.least();
        let pending =
            Pending { client: 0, ask, began, least, writes, has_twin: false, disturbed, hindered };
        if let Err(wrong) = self.judge(0, &pending, received) {
            self.wrong.push(format!("in the end: {wrong}"));
        }
    }

    /// Checks a single answer, and records what it shows of each key: see
    /// [`History::wrong`](crate::history::History::wrong).
    fn judge(
        &mut self,
        request: u64,
        pending: &Pending,
        received: &Received,
    ) -> Result<(), String> {
        let Pending { client, ask, began, least, .. } = pending;
        let status = received.head.status;
        let unexpected = || {
            let text = String::from_utf8_lossy(&received.body);
            Err(format!("{ask:?} was answered {status}: {text}"))
        };
        if let Some(id) = received.header("x-amz-version-id").filter(|id| id != "null")
            && let Some(key) = self.brings(request, ask)
        {
            let ended = self.history.tick();
            self.versions.wrote(id, &key, request, *began, ended);
        }
        match (ask, status) {
            (ClientRequest::Version(_, id), 200 | 404) => {
                let is_whole = status == 404 || received.complete;
                let brought = if status == 200 {
                    Some(self.shown(pending, received).map_err(|why| format!("{ask:?} {why}"))?)
                } else {
                    None
                };
                if is_whole && !self.history.degraded {
                    self.versions.read(id, *began, brought.map(|seen| seen.bytes))?;
                }
            }
            (ClientRequest::DeleteVersion(_, id), 204) => {
                if !self.history.degraded {
                    let ended = self.history.tick();
                    self.versions.deleted(id, ended)?;
                }
            }
            (ClientRequest::DeleteVersion(..), 403) if self.habits.holds => {}
            (ClientRequest::Hold(_, id, begins), 200) => {
                if !self.history.degraded {
                    self.versions.held(id, *begins, *began)?;
                }
            }
            (ClientRequest::Hold(..), 404) => {}
            (ClientRequest::Increment(_), 200 | 404 | 412) => self.counter.answered(status == 200),
            (ClientRequest::ReadCounter, 200 | 404) => {
                if !self.history.degraded && (status == 404 || received.complete) {
                    let body = Some(&received.body[..]).filter(|_| status == 200);
                    self.counter.shown(*client, *least, body)?;
                }
            }
            (ClientRequest::Versions, 200) => {
                let body = String::from_utf8_lossy(&received.body);
                if texts(&body, "IsTruncated") != ["true"] && !self.history.degraded {
                    self.versions.listed(&texts(&body, "VersionId"))?;
                }
            }
            (ClientRequest::PutNew(key, _), 412) => self.history.saw(key, *began, Step::Exists),
            (
                ClientRequest::Put(..)
                | ClientRequest::PutNew(..)
                | ClientRequest::PutTagged(..)
                | ClientRequest::Tag(..)
                | ClientRequest::Report
                | ClientRequest::Enable
                | ClientRequest::EnableLock
                | ClientRequest::Configure(..)
                | ClientRequest::PutChecked(_)
                | ClientRequest::Copy(..)
                | ClientRequest::DeleteAll(_),
                200,
            )
            | (ClientRequest::Delete(_) | ClientRequest::Untag(_), 204) => {}
            (ClientRequest::Tags(key), 200) => {
                let body = String::from_utf8_lossy(&received.body);
                let tag = texts(&body, "Value").first().and_then(|number| number.parse().ok());
                self.history.saw_tags(key, *began, tag);
            }
            (
                ClientRequest::Get(key)
                | ClientRequest::Head(key)
                | ClientRequest::Range(key, ..)
                | ClientRequest::Tag(key, _)
                | ClientRequest::Untag(key)
                | ClientRequest::Tags(key)
                | ClientRequest::Copy(key, _),
                404,
            ) => {
                self.history.saw(key, *began, Step::Read(None));
            }
            (ClientRequest::Get(key) | ClientRequest::Head(key), 200)
            | (ClientRequest::Range(key, ..), 206) => {
                let seen = self.shown(pending, received).map_err(|why| format!("{ask:?} {why}"))?;
                if received.complete || matches!(ask, ClientRequest::Head(_)) {
                    self.history.saw(key, *began, Step::Read(Some(seen)));
                } else if !pending.disturbed && !pending.hindered {
                    let len = received.body.len();
                    return Err(format!("{ask:?} broke off after {len} bytes"));
                }
            }
            (ClientRequest::Range(key, first, _), 416) => {
                self.history.saw(key, *began, Step::List(Listed::AtMost(*first)));
            }
            (ClientRequest::List(..), 200) => self.listed(*began, "", &received.body)?,
            (ClientRequest::Page(after, ..), 200) => self.listed(*began, after, &received.body)?,
            (ClientRequest::Create(key), 200) => {
                let body = String::from_utf8_lossy(&received.body);
                let Some(id) = texts(&body, "UploadId").first().map(|id| (*id).to_owned()) else {
                    return unexpected();
                };
                let upload = Upload { key: key.clone(), id, request, parts: self.parts() };
                self.uploads.insert(*client, upload);
            }
            (ClientRequest::Part(_, _, number, content), 200) => {
                let etag = received.header("etag").ok_or("a part without an entity tag")?;
                self.stored(*client, *number, etag, vec![Slice::whole(*content)]);
            }
            (ClientRequest::PartCopy(_, _, number, _, range), 200) => {
                let body = String::from_utf8_lossy(&received.body);
                let etag = texts(&body, "ETag").concat().replace("&quot;", "").replace('"', "");
                let Some(slices) = self.find(*range, &etag) else {
                    return Err(format!("{ask:?} gave {etag}, which is of no object's bytes"));
                };
                self.stored(*client, *number, etag, slices);
            }
            (ClientRequest::PartCopy(_, _, number, ..), 400..500) if has_no_source(received) => {
                let part = Part::New(self.part());
                if let Some(upload) = self.uploads.get_mut(client) {
                    upload.parts[usize::from(*number) - 1] = part;
                }
            }
            (ClientRequest::Complete(..), 200) | (ClientRequest::Abort(..), 204) => {
                drop(self.uploads.remove(client))
            }
            (
                ClientRequest::Part(..)
                | ClientRequest::PartCopy(..)
                | ClientRequest::Complete(..)
                | ClientRequest::Abort(..),
                404,
            ) if self.history.degraded => {
                drop(self.uploads.remove(client));
            }
            _ => return unexpected(),
        }
        Ok(())
    }

    /// Whether the success of this request always has an event.
    fn is_reported(&self, ask: &ClientRequest) -> bool {
        #[allow(
            clippy::wildcard_enum_match_arm,
            reason = "others write no object, or perhaps none"
        )]
        match ask {
            ClientRequest::Put(..)
            | ClientRequest::PutNew(..)
            | ClientRequest::PutTagged(..)
            | ClientRequest::Copy(..)
            | ClientRequest::Complete(..) => true,
            // A delete marker. Without versioning, there may have been nothing to delete.
            ClientRequest::Delete(_) => self.habits.versions && !self.habits.null_versions,
            _ => false,
        }
    }

    /// The key of an object whose bytes this request has uploaded.
    fn brings(&self, request: u64, ask: &ClientRequest) -> Option<String> {
        #[allow(clippy::wildcard_enum_match_arm, reason = "others bring no bytes of their own")]
        let key = match ask {
            ClientRequest::Put(key, _)
            | ClientRequest::PutNew(key, _)
            | ClientRequest::PutTagged(key, _) => key,
            _ => return None,
        };
        self.brought.contains_key(&request).then(|| key.clone())
    }

    /// Records an uploaded part of a client.
    fn stored(&mut self, client: u64, number: u16, etag: String, slices: Vec<Slice>) {
        if let Some(upload) = self.uploads.get_mut(&client) {
            upload.parts[usize::from(number) - 1] = Part::Done(etag, slices);
        }
    }

    /// The bytes of an object, or of a range of it, with this MD5: usually one of [`SOURCES`] or the latest.
    fn find(&self, range: Option<(usize, usize)>, etag: &str) -> Option<Vec<Slice>> {
        let sources = self.brought.values().take(SOURCES.len());
        sources.chain(self.brought.values().rev()).find_map(|slices| {
            let (first, end) = range.map_or((0, len(slices)), |(first, last)| (first, last + 1));
            let slices = (end <= len(slices)).then(|| cut(slices, first, end))?;
            (hex::encode(digest::md5(&bytes(&slices))) == etag).then_some(slices)
        })
    }

    /// The writes that an answer shows. Its headers name them, and its body must be theirs.
    fn shown(&self, pending: &Pending, received: &Received) -> Result<Seen, String> {
        let brought = received.header(BYTES).and_then(|number| number.parse::<u64>().ok());
        let brought = brought.ok_or("does not say which request it is of")?;
        let copy = received.header(COPY).and_then(|at| at.trim_start_matches('/').parse().ok());
        let slices = self.brought.get(&brought);
        let slices =
            slices.ok_or_else(|| format!("gave what request {brought} has not brought"))?;
        let slices = if let ClientRequest::Range(_, first, last) = pending.ask {
            cut(slices, first, len(slices).min(last + 1))
        } else {
            slices.clone()
        };
        let is_right = received.head.len == len(&slices) as u64
            && (matches!(pending.ask, ClientRequest::Head(_))
                || bytes(&slices).starts_with(&received.body));
        if !is_right {
            return Err(format!(
                "gave {} bytes that are not those of request {brought}",
                received.body.len()
            ));
        }
        Ok(Seen { bytes: brought, written: copy.unwrap_or(brought) })
    }

    /// Records what a listing shows of each key after `after`, up to its end.
    fn listed(&mut self, began: Tick, after: &str, body: &[u8]) -> Result<(), String> {
        let body = String::from_utf8_lossy(body);
        let sizes = texts(&body, "Size").into_iter().map(|size| size.parse::<usize>().ok());
        let listed: BTreeMap<&str, Option<usize>> =
            texts(&body, "Key").into_iter().zip(sizes).collect();
        let folders: Vec<&str> = texts(&body, "CommonPrefixes")
            .into_iter()
            .flat_map(|folder| texts(folder, "Prefix"))
            .collect();
        let is_whole = texts(&body, "IsTruncated") != ["true"];
        let last = listed.keys().chain(&folders).max().copied().unwrap_or_default();
        let keys = self.history.keys();
        let inside = |folder: &str| keys.iter().filter(|key| key.starts_with(folder)).count();
        for key in &keys {
            let folder = folders.iter().find(|folder| key.starts_with(**folder));
            let said = match (listed.get(key.as_str()), folder) {
                (Some(len), _) => len.map_or(Listed::Something, Listed::Long),
                // Another key may be the reason for this common prefix.
                (None, Some(folder)) if inside(folder) > 1 => continue,
                (None, Some(_)) => Listed::Something,
                (None, None) => Listed::Nothing,
            };
            if key.as_str() > after && (is_whole || key.as_str() <= last) {
                self.history.saw(key, began, Step::List(said));
            }
        }
        let mut listed =
            listed.keys().filter(|key| **key != counter::KEY && !key.starts_with(EXPIRING));
        let unknown = listed.find(|key| !keys.contains(&(**key).to_owned()));
        unknown.map_or(Ok(()), |key| Err(format!("{key} is listed, and nobody wrote it")))
    }
}

/// Whether the source of a part was missing, or shorter than the requested range.
fn has_no_source(received: &Received) -> bool {
    let body = String::from_utf8_lossy(&received.body);
    texts(&body, "Code").iter().any(|code| ["InvalidRange", "NoSuchKey"].contains(code))
}
