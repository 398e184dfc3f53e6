//! Chooses what a client does next.

use super::{COPY_SOURCES, Clients, OpenUpload, PlannedPart};
use crate::client::{ClientRequest, ContentSlice, TestContent};

impl Clients {
    pub fn choose_request(&mut self, client: u64) -> ClientRequest {
        let key = self.random_key();
        if let Some(upload) = self.uploads.get(&client).cloned() {
            return self.continue_upload(&upload);
        }
        if self.workload.null_versions && self.rng.one_in(40) {
            return if self.rng.one_in(3) {
                ClientRequest::SUSPEND_VERSIONING
            } else {
                ClientRequest::EnableVersioning
            };
        }
        if self.workload.deletes_current_versions && self.rng.one_in(2) {
            return self.choose_stack_request();
        }
        if self.workload.uses_counter && self.rng.one_in(3) {
            return self.counter.choose_request(client, &mut self.rng);
        }
        if self.workload.all_operations && self.rng.one_in(3) {
            return self.choose_rare_request(key);
        }
        if self.workload.tags && self.rng.one_in(3) {
            return self.choose_tagging(key);
        }
        if self.workload.versions
            && self.rng.one_in(3)
            && let Some(request) = self.versions.choose_request(
                &mut self.rng,
                self.workload.legal_holds,
                self.timeline.tick(),
            )
        {
            return request;
        }
        if self.workload.conditional && self.rng.one_in(3) {
            let deletes = self.rng.one_in(3);
            let content =
                if self.rng.one_in(4) { self.random_content() } else { self.inline_content() };
            let new = ClientRequest::PutIfAbsent(key.clone(), content);
            return if deletes { ClientRequest::Delete(key) } else { new };
        }
        match self.rng.below(20) {
            0..7 => ClientRequest::Put(key, self.random_content()),
            7..12 => ClientRequest::Get(key),
            12 => ClientRequest::Head(key),
            13 | 14 => ClientRequest::Delete(key),
            15 => ClientRequest::Copy(self.rng.pick(&COPY_SOURCES).0.to_owned(), key),
            16 => ClientRequest::List(100, None),
            _ => ClientRequest::CreateUpload(key),
        }
    }

    /// Chooses whether a client sends its request once more, as after a timeout.
    pub fn choose_duplicate(&mut self, s3_op: &ClientRequest) -> bool {
        // The duplicate could copy different bytes, and the client would not know which the part
        // has.
        let may_differ = matches!(s3_op, ClientRequest::PartCopy(.., Some(_)));
        let every = self.workload.duplicate_every;
        if every == 0 || may_differ || !self.rng.one_in(every) || !s3_op.is_write() {
            return false;
        }
        if let ClientRequest::SetLegalHold(_, id, false) = s3_op {
            self.versions.begin_hold_release(id, self.timeline.tick());
        }
        if let ClientRequest::Increment(_) = s3_op {
            self.counter.count_duplicate();
        }
        true
    }

    fn random_key(&mut self) -> String {
        format!("key/{}", self.rng.below(self.workload.keys))
    }

    fn choose_tagging(&mut self, key: String) -> ClientRequest {
        match self.rng.below(8) {
            0 => ClientRequest::PutTagged(key, self.random_content()),
            1 => ClientRequest::DeleteTags(key),
            2..5 => {
                self.last_content += 1;
                ClientRequest::PutTags(key, self.last_content)
            }
            _ => ClientRequest::GetTags(key),
        }
    }

    fn choose_rare_request(&mut self, key: String) -> ClientRequest {
        match self.rng.below(12) {
            0..4 => ClientRequest::Copy(key.clone(), key),
            4 | 5 => ClientRequest::Copy(self.random_key(), key),
            6 | 7 => {
                let first = self.random_offset();
                ClientRequest::GetRange(key, first, first + self.random_offset())
            }
            8 | 9 => {
                let mut keys = vec![key, self.random_key(), self.random_key()];
                keys.sort();
                keys.dedup();
                ClientRequest::DeleteObjects(keys)
            }
            // The part after a digit is a folder.
            10 => {
                ClientRequest::ListPage(String::new(), 100, self.rng.pick(&["1", "2"]).to_owned())
            }
            _ => ClientRequest::ListPage(key, 3, String::new()),
        }
    }

    /// An offset that exists in many objects.
    fn random_offset(&mut self) -> usize {
        usize::try_from(self.rng.below(2 * self.workload.block_size)).unwrap_or(0)
    }

    /// The next request for a client's upload.
    fn continue_upload(&mut self, upload: &OpenUpload) -> ClientRequest {
        let OpenUpload { key, id, parts, .. } = upload;
        let key = key.clone();
        let id = id.clone();
        let chance = self.rng.below(8);
        if chance == 0 {
            return ClientRequest::Abort(key, id);
        }
        let open = parts.iter().position(|part| !matches!(part, PlannedPart::Uploaded(..)));
        let again =
            (chance == 1).then(|| if parts.len() > 1 { self.rng.index(parts.len()) } else { 0 });
        let Some(at) = open.or(again) else {
            let etags = parts.iter().map(|part| match part {
                PlannedPart::Uploaded(etag, _) => etag.clone(),
                PlannedPart::New(_) | PlannedPart::Copy(..) => unreachable!("none is open"),
            });
            return ClientRequest::Complete(key, id, etags.collect());
        };
        let number = u16::try_from(at + 1).expect("a few parts");
        match &parts[at] {
            PlannedPart::New(content) => ClientRequest::UploadPart(key, id, number, *content),
            PlannedPart::Copy(from, range) => {
                ClientRequest::PartCopy(key, id, number, from.clone(), *range)
            }
            PlannedPart::Uploaded(_, slices) => match slices[..] {
                [ContentSlice { content, from: 0, len }] if len == content.len => {
                    ClientRequest::UploadPart(key, id, number, content)
                }
                _ => ClientRequest::UploadPart(key, id, number, self.random_part()),
            },
        }
    }

    /// The content of a part, except for the last one.
    pub(super) fn random_part(&mut self) -> TestContent {
        let content = self.random_content();
        TestContent { len: content.len.max(1), ..content }
    }

    pub(super) fn plan_parts(&mut self) -> Vec<PlannedPart> {
        if !self.workload.all_operations {
            return vec![PlannedPart::New(self.random_content())];
        }
        let count = self.rng.range(1, 4);
        let one = |this: &mut Self| match this.rng.below(6) {
            0 => PlannedPart::Copy(this.rng.pick(&COPY_SOURCES).0.to_owned(), None),
            1 => {
                let first = this.random_offset();
                PlannedPart::Copy(this.random_key(), Some((first, first + this.random_offset())))
            }
            _ => PlannedPart::New(this.random_part()),
        };
        (0..count).map(|_| one(self)).collect()
    }
}
