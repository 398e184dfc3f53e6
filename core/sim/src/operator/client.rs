//! The operator's own client, which sends one request at a time, and enters each write in the
//! ledger.

use mews_core::table::key;

use super::{
    MINUTE, Operator, SECOND,
    deletions::Deletion,
    ledger::Write,
    remains::{Remains, StoredObject},
};
use crate::{
    client::{ClientRequest, TestContent, xml_texts},
    host::HttpResponse,
    rng::Rng,
    swarm::RunPlan,
};

/// Few enough that keys are written on both sides of a cut.
const KEYS: u64 = 16;

/// So few that most keys have several versions.
const VERSIONED_KEYS: u64 = 5;

/// As many as the AWS SDKs make by default.
const RETRIES: usize = 2;

/// The requests that an operator's client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorClient {
    /// PUT, DELETE and uploads of one part.
    Plain,
    /// Also copies, and uploads of several parts.
    Full,
    /// The same in a bucket with versioning, and deletions of versions.
    Versioned,
}

/// Handles the line `operator_client` of a scenario. With `full`, half of the seeds have
/// versioning.
pub(crate) fn set_client(plan: &mut RunPlan, seed: u64, value: &str) -> Result<(), String> {
    if plan.moves.is_empty() && plan.bad_day.is_none() {
        return Err("`operator_client` needs `operator` or `bad_day` before it".to_owned());
    }
    let mut rng = Rng::new(seed ^ 0x636c_6965_6e74);
    plan.operator_client = match value {
        "full" => rng.pick(&[OperatorClient::Full, OperatorClient::Versioned]),
        "versioned" => OperatorClient::Versioned,
        _ => return Err(format!("no client `{value}`")),
    };
    Ok(())
}

/// The bytes of an object: a concatenation of contents.
#[derive(Clone, Debug)]
pub(super) struct Body(pub Vec<TestContent>);

impl Body {
    pub(super) fn size(&self) -> usize {
        self.0.iter().map(|content| content.len).sum()
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        self.0.iter().flat_map(|content| content.bytes()).collect()
    }
}

/// A key or a version whose contents are certain.
#[derive(Clone, Debug)]
pub(super) struct Source {
    /// As in `x-amz-copy-source`.
    path: String,
    body: Body,
}

#[derive(Debug)]
pub(super) enum Change {
    Put(TestContent),
    Upload {
        /// Sent first, and then replaced by the first part.
        replaced: Option<TestContent>,
        parts: Vec<TestContent>,
        /// Becomes the last part.
        copied: Option<Source>,
    },
    Copy(Source),
    /// Older contents of the key, followed by a few bytes that make the length unique.
    Restore(Body),
    Delete,
}

impl Change {
    fn body(&self) -> Option<Body> {
        match self {
            Self::Put(content) => Some(Body(vec![*content])),
            Self::Upload { parts, copied, .. } => {
                let copied = copied.iter().flat_map(|source| &source.body.0);
                Some(Body(parts.iter().chain(copied).copied().collect()))
            }
            Self::Copy(source) => Some(source.body.clone()),
            Self::Restore(body) => Some(body.clone()),
            Self::Delete => None,
        }
    }
}

impl Operator<'_> {
    /// The running hosts that have a role.
    pub(super) fn list_serving(&self) -> Vec<usize> {
        let mut hosts = self.list_running();
        hosts
            .retain(|host| self.stress.cluster.hosts[*host].view().is_some_and(|it| it.has_role()));
        hosts
    }

    /// Call when the bucket exists, before the first write.
    pub(super) fn prepare_bucket(&mut self) -> Result<(), String> {
        if self.stress.plan.operator_client != OperatorClient::Versioned {
            return Ok(());
        }
        let end = self.stress.cluster.world.now.after(MINUTE);
        while self.try_request(0, &ClientRequest::EnableVersioning).is_none() {
            if self.stress.cluster.world.now >= end {
                return Err("a new cluster does not enable versioning".to_owned());
            }
            self.wait(SECOND)?;
        }
        self.ledger.is_versioned = true;
        // Wait as the manual asks, so that each node knows of the versioning before the first
        // write.
        self.wait(2 * MINUTE)
    }

    /// Writes or deletes some keys at any of the serving hosts.
    pub(super) fn write_objects(&mut self, count: u64) -> Result<(), String> {
        for _ in 0..count {
            let hosts = self.list_serving();
            if hosts.is_empty() {
                break;
            }
            let host = self.rng.pick(&hosts);
            self.stress.sent += 1;
            let key = self.choose_key();
            let before = self.check_last_copies("a power failure or a start")?;
            if let Some(index) = self.choose_version_to_delete(&key) {
                self.delete_version(host, &key, index, &before)?;
            } else {
                let change = self.choose_change(&key);
                self.change_key(host, &key, &change, &before)?;
            }
            self.watch_debts()?;
            // Later writes get later times, also on the other side of a cut.
            self.wait(SECOND / 100)?;
        }
        Ok(())
    }

    pub(super) fn choose_key(&mut self) -> String {
        let keys = if self.ledger.is_versioned { VERSIONED_KEYS } else { KEYS };
        format!("k{}", self.rng.below(keys))
    }

    /// Sends one change of a key. Returns its entry in the ledger.
    pub(super) fn write_key(
        &mut self,
        host: usize,
        key: &str,
        change: &Change,
    ) -> Result<&Write, String> {
        self.stress.sent += 1;
        let before = self.check_last_copies("a power failure or a start")?;
        self.change_key(host, key, change, &before)?;
        self.watch_debts()?;
        self.wait(SECOND / 100)?;
        Ok(self.ledger.list_writes(key).last().expect("the write has begun"))
    }

    /// The least length from `len` on that no write of the key has.
    pub(super) fn find_unique_len(&self, key: &str, len: usize) -> usize {
        let writes = self.ledger.list_writes(key);
        let is_unique = |len: &usize| writes.iter().all(|write| write.size() != Some(*len));
        (len..=len + writes.len()).find(is_unique).expect("there are more lengths than writes")
    }

    /// In half of the cases, the newest remaining version.
    fn choose_version_to_delete(&mut self, key: &str) -> Option<usize> {
        let writes = self.ledger.list_writes(key);
        let is_left = |index: &usize| {
            let write = &writes[*index];
            write.version.is_some() && write.body.is_some() && !write.is_deleted_by_id
        };
        let left: Vec<usize> = (0..writes.len()).filter(is_left).collect();
        if left.is_empty() || !self.rng.one_in(4) {
            return None;
        }
        if self.rng.one_in(2) { left.last().copied() } else { Some(self.rng.pick(&left)) }
    }

    pub(super) fn choose_change(&mut self, key: &str) -> Change {
        let block = self.stress.plan.options.config.block_size as usize;
        let earlier = self.ledger.list_writes(key).len();
        let kind = self.rng.below(6);
        let number = self.rng.next_u64() << 1;
        let len = if kind < 2 { 1 + earlier } else { 2 * block + 1 + earlier };
        let content = TestContent { number, len };
        let plain = match kind {
            0 => Change::Delete,
            2 => Change::Upload { replaced: None, parts: vec![content], copied: None },
            _ => Change::Put(content),
        };
        if self.stress.plan.operator_client == OperatorClient::Plain {
            return plain;
        }
        let mut change = match kind {
            2 | 3 => self.choose_upload(block),
            4 => self.choose_source().map_or(plain, Change::Copy),
            _ => plain,
        };
        // The checks tell the writes of a key apart by their lengths, so a change whose length the
        // key has had becomes a longer PUT.
        while let Some(size) = change.body().as_ref().map(Body::size)
            && self.ledger.list_writes(key).iter().any(|write| write.size() == Some(size))
        {
            change = Change::Put(TestContent { number, len: size + 1 });
        }
        change
    }

    fn choose_upload(&mut self, block: usize) -> Change {
        let mut parts = Vec::new();
        for _ in 0..self.rng.range(2, 3) {
            let len = 1 + self.rng.index(2 * block);
            parts.push(TestContent { number: self.rng.next_u64() << 1, len });
        }
        let spare = TestContent { number: self.rng.next_u64() << 1, len: block };
        let replaced = self.rng.one_in(3).then_some(spare);
        let copied = if self.rng.one_in(2) { self.choose_source() } else { None };
        Change::Upload { replaced, parts, copied }
    }

    /// A version, or a key that has only ever had one content.
    fn choose_source(&mut self) -> Option<Source> {
        let mut sources = Vec::new();
        for (key, writes) in &self.ledger.writes {
            let is_sole = writes.iter().filter(|write| write.body.is_some()).count() == 1;
            for Write { body, version, .. } in writes.iter().filter(|it| !it.is_deleted_by_id) {
                let path = match version {
                    Some(version) => format!("{key}?versionId={version}"),
                    None if is_sole => key.clone(),
                    None => continue,
                };
                sources.extend(body.clone().map(|body| Source { path, body }));
            }
        }
        if sources.is_empty() {
            return None;
        }
        Some(sources.swap_remove(self.rng.index(sources.len())))
    }

    fn change_key(
        &mut self,
        host: usize,
        key: &str,
        change: &Change,
        before: &Remains,
    ) -> Result<(), String> {
        let index = self.ledger.begin_write(key, change.body());
        self.fire.iter_mut().for_each(|fire| fire.note_change(key));
        // The new contents may replace the old ones before the answer, so the check of last copies
        // must accept them from now on.
        self.watch_debts()?;
        let response = self.send_change(host, key, change);
        let is_acknowledged = response.is_some();
        self.record(&format!(
            "sends {change:?} for {key} to host {host}; acknowledged: {is_acknowledged}"
        ));
        let Some(response) = response else { return Ok(()) };
        let is_object = |it: &StoredObject| !key::is_version(&it.row_key) && it.size().is_some();
        let deletion = match change {
            Change::Delete => self.find_deletion(host, key, is_object, before),
            Change::Put(_) | Change::Upload { .. } | Change::Copy(_) | Change::Restore(_) => None,
        };
        let version = response.header("x-amz-version-id");
        if version.is_some() != self.ledger.is_versioned {
            return Err(format!("host {host} gives {key} the version ID {version:?}"));
        }
        let write = self.ledger.edit_write(key, index);
        write.is_acknowledged = true;
        write.version = version;
        write.deletion = deletion;
        Ok(())
    }

    fn delete_version(
        &mut self,
        host: usize,
        key: &str,
        index: usize,
        before: &Remains,
    ) -> Result<(), String> {
        self.ledger.begin_version_deletion(key, index);
        if let Some(fire) = &mut self.fire {
            let version = &self.ledger.list_writes(key)[index].version;
            fire.release_writes(|write| write.version == *version);
        }
        self.watch_debts()?;
        let write = self.ledger.edit_write(key, index);
        let request =
            ClientRequest::DeleteVersion(key.to_owned(), write.version.clone().unwrap_or_default());
        let is_acknowledged = self.try_request(host, &request).is_some();
        self.record(&format!("sends {request:?} to host {host}; acknowledged: {is_acknowledged}"));
        if is_acknowledged {
            let write = &self.ledger.list_writes(key)[index];
            let view = self.stress.cluster.hosts[host].view();
            let now = self.stress.cluster.world.now;
            let deletion =
                view.and_then(|it| Deletion::of_version(key, write, before, &it.ring, now));
            self.ledger.edit_write(key, index).deletion = deletion;
        }
        Ok(())
    }

    fn find_deletion(
        &self,
        host: usize,
        key: &str,
        is_target: impl Fn(&StoredObject) -> bool,
        before: &Remains,
    ) -> Option<Deletion> {
        let view = self.stress.cluster.hosts[host].view()?;
        Deletion::of_object(key, is_target, before, &view.ring, self.stress.cluster.world.now)
    }

    fn send_change(&mut self, host: usize, key: &str, change: &Change) -> Option<HttpResponse> {
        let request = match change {
            Change::Put(content) => ClientRequest::Put(key.to_owned(), *content),
            Change::Copy(source) => ClientRequest::Copy(source.path.clone(), key.to_owned()),
            Change::Restore(body) => ClientRequest::PutConcatenated(key.to_owned(), body.0.clone()),
            Change::Delete => ClientRequest::Delete(key.to_owned()),
            Change::Upload { replaced, parts, copied } => {
                self.upload_parts(host, key, *replaced, parts, copied.as_ref())?
            }
        };
        self.try_request(host, &request)
    }

    /// Returns the request that completes the upload.
    fn upload_parts(
        &mut self,
        host: usize,
        key: &str,
        replaced: Option<TestContent>,
        parts: &[TestContent],
        copied: Option<&Source>,
    ) -> Option<ClientRequest> {
        let created = self.try_request(host, &ClientRequest::CreateUpload(key.to_owned()))?;
        let upload = find_xml_text(&created, "UploadId")?;
        let part = |number, content| {
            ClientRequest::UploadPart(key.into(), upload.clone(), number, content)
        };
        if let Some(content) = replaced {
            self.try_request(host, &part(1, content))?;
        }
        let mut etags = Vec::new();
        let mut number = 1;
        for content in parts {
            etags.push(self.try_request(host, &part(number, *content))?.header("etag")?);
            number += 1;
        }
        if let Some(Source { path, .. }) = copied {
            let copy =
                ClientRequest::PartCopy(key.into(), upload.clone(), number, path.clone(), None);
            etags.push(find_xml_text(&self.try_request(host, &copy)?, "ETag")?);
        }
        Some(ClientRequest::Complete(key.to_owned(), upload, etags))
    }

    /// Aborts the uploads that failed requests have left open, because their replaced parts are
    /// only dropped then.
    pub(super) fn abort_uploads(&mut self) -> Result<(), String> {
        if self.stress.plan.operator_client == OperatorClient::Plain {
            return Ok(());
        }
        let host = *self.list_serving().first().ok_or("no host serves clients")?;
        let listing = self.call_despite_resets(host, &ClientRequest::ListUploads)?;
        let listing = String::from_utf8_lossy(&listing.body);
        for (key, upload) in xml_texts(&listing, "Key").iter().zip(xml_texts(&listing, "UploadId"))
        {
            let abort = ClientRequest::Abort((*key).to_owned(), upload.to_owned());
            let status = self.call_despite_resets(host, &abort)?.head.status;
            // 404 is right too, because an earlier try may have aborted the upload.
            if ![204, 404].contains(&status) {
                return Err(format!("host {host} answers {abort:?} with {status}"));
            }
        }
        Ok(())
    }

    /// The response, if it reports success.
    pub(super) fn try_request(
        &mut self,
        host: usize,
        request: &ClientRequest,
    ) -> Option<HttpResponse> {
        let response = if self.is_imaging {
            self.call_and_take_image(host, request).ok()?
        } else {
            self.stress.call(host, request).ok()?
        };
        let is_error = response.body.windows(7).any(|bytes| bytes == b"<Error>");
        (response.head.status / 100 == 2 && !is_error).then_some(response)
    }

    /// Sends a request, and repeats it as an SDK would if a broken connection may have failed it.
    /// The network of some seeds keeps breaking connections. Such a failure is a 503, or a download
    /// that is aborted after its head.
    pub(super) fn call_despite_resets(
        &mut self,
        host: usize,
        request: &ClientRequest,
    ) -> Result<HttpResponse, String> {
        for _ in 0..RETRIES {
            let began = self.stress.cluster.world.now;
            let response = self.stress.call(host, request)?;
            let has_failed = response.head.status == 503 || !response.complete;
            // A break up to a second before the request also excuses its failure, because the nodes
            // may still have been reconnecting.
            let last_reset = self.stress.cluster.world.last_reset;
            if !has_failed || last_reset.is_none_or(|at| at.after(SECOND) < began) {
                return Ok(response);
            }
            self.wait(SECOND)?;
        }
        self.stress.call(host, request)
    }

    /// Whether the nodes have written an earlier version's contents again, under an ID of their
    /// own. They do so from kept data after a loss of nodes, and that write is later than the
    /// versions that return. Those are still owed by their IDs.
    pub(super) fn is_restored_version(&self, key: &str, response: &HttpResponse) -> bool {
        let cluster = &self.stress.cluster;
        let mut statuses = cluster.hosts.iter().filter_map(|host| host.status(&cluster.world));
        let version = response.header("x-amz-version-id");
        let writes = self.ledger.list_writes(key);
        let is_original = |write: &Write| {
            write.version.is_some()
                && write.body.as_ref().is_some_and(|body| body.bytes() == response.body)
        };
        statuses.any(|status| status.lineage.last_loss_version() > 0)
            && writes.iter().any(is_original)
            && writes.iter().all(|write| write.version != version)
    }

    /// Reads each owed key and version at any host of a settled cluster.
    pub(super) fn check_objects(&mut self) -> Result<(), String> {
        self.check_references()?;
        self.check_deletions()?;
        for debt in self.ledger.list_debts() {
            let hosts = self.list_serving();
            if hosts.is_empty() {
                return Err("no host serves clients".to_owned());
            }
            let host = self.rng.pick(&hosts);
            let request = match debt.version.clone() {
                Some(version) => ClientRequest::GetVersion(debt.key.clone(), version),
                None => ClientRequest::Get(debt.key.clone()),
            };
            let response = self.call_despite_resets(host, &request)?;
            let status = response.head.status;
            let len = response.body.len();
            let is_owed = debt.bodies.iter().any(|body| response.body == body.bytes())
                || (debt.version.is_none() && self.is_restored_version(&debt.key, &response));
            if status != 200 || !response.complete || !is_owed {
                return Err(format!(
                    "acknowledged data is destroyed: host {host} answers a GET of {debt} with \
                     {status} and {len} of {} bytes, instead of {:?}",
                    response.head.len, debt.bodies
                ));
            }
        }
        Ok(())
    }
}

fn find_xml_text(response: &HttpResponse, tag: &str) -> Option<String> {
    let document = String::from_utf8_lossy(&response.body);
    xml_texts(&document, tag).first().map(|text| (*text).to_owned())
}
