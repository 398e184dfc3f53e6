//! The writes of the operator's clients, and the check that the last acknowledged one of each key has survived.

use std::collections::BTreeMap;

use super::{Operator, SECOND, remains::Remains};
use crate::{
    client::{ClientRequest, TestContent, xml_texts},
    host::HttpResponse,
};

/// Few enough that keys are written on both sides of a cut.
const KEYS: u64 = 16;

struct Write {
    /// `None` for a deletion. No two writes of a key have the same length.
    content: Option<TestContent>,
    is_acknowledged: bool,
    /// Its last copy went with a disk, or with a confirmed deletion.
    is_excused: bool,
    /// Since then, a problem or a plan has told of a loss.
    is_announced: bool,
    /// One side of a fork has given it up, or cannot know of it. The plan of the recovery has said so.
    is_apart: bool,
}

/// The writes of each key, oldest first.
#[derive(Default)]
pub(super) struct Ledger {
    writes: BTreeMap<String, Vec<Write>>,
    /// Whether two groups of nodes may be taking writes separately.
    pub is_forked: bool,
}

/// The last acknowledged write and the later ones, if the key must still have the contents of one of them.
fn find_owed(writes: &[Write]) -> Option<&[Write]> {
    let owed = &writes[writes.iter().rposition(|write| write.is_acknowledged)?..];
    // Even an unacknowledged deletion may take effect. If published rows bring its object back, that destroys nothing.
    owed.iter().all(|write| write.content.is_some() && !write.is_excused).then_some(owed)
}

impl Ledger {
    /// Excuses the owed writes of which the disks have no complete copy. Returns the keys that have nothing left.
    pub(super) fn excuse_lost(&mut self, remains: &Remains) -> Vec<String> {
        let mut excused = Vec::new();
        for (key, writes) in &mut self.writes {
            let first = writes.len() - find_owed(writes).map_or(0, <[Write]>::len);
            let mut has_contents = false;
            for write in &mut writes[first..] {
                let Some(content) = write.content else { continue };
                let is_complete = remains.count_copies(key, content.len).map(|copies| copies > 0);
                // The row of an unacknowledged write may replace the acknowledged one, and then needs its data.
                write.is_excused = is_complete.map_or(write.is_acknowledged, |it| !it);
                has_contents |= is_complete == Some(true);
            }
            excused.extend((first < writes.len() && !has_contents).then(|| key.clone()));
        }
        excused
    }

    /// The operator has deleted these keys.
    pub(super) fn excuse_keys(&mut self, is_deleted: impl Fn(&String) -> bool) {
        let deleted = self.writes.iter_mut().filter(|(key, _)| is_deleted(key));
        deleted.flat_map(|(_, writes)| writes).for_each(|write| write.is_excused = true);
    }

    /// The operator has been told that data is lost, or may be. In a fork, that is also about the data of the other side.
    pub(super) fn announce_losses(&mut self) {
        for write in self.writes.values_mut().flatten() {
            write.is_announced = write.is_excused;
            write.is_apart |= self.is_forked;
        }
    }

    /// Owes the lost writes again of which nothing has told the operator.
    pub(super) fn withdraw_silent_excuses(&mut self) {
        for write in self.writes.values_mut().flatten() {
            write.is_excused &= write.is_announced || write.is_apart;
        }
    }

    /// The keys that must be readable, each with the contents that it may have.
    pub(super) fn list_owed(&self) -> Vec<(String, Vec<TestContent>)> {
        let owed = self.writes.iter().filter_map(|(key, writes)| {
            Some((key.clone(), find_owed(writes)?.iter().filter_map(|it| it.content).collect()))
        });
        owed.collect()
    }

    /// The keys of which some write is lost.
    pub(super) fn list_excused(&self) -> Vec<String> {
        let lost = self.writes.iter().filter(|(_, writes)| writes.iter().any(|it| it.is_excused));
        lost.map(|(key, _)| key.clone()).collect()
    }

    /// Whether a fork lasts, of which only one side may have the owed contents of this key.
    pub(super) fn may_differ_by_side(&self, key: &str) -> bool {
        let owed = self.writes.get(key).and_then(|writes| find_owed(writes));
        self.is_forked && owed.is_some_and(|owed| owed.iter().any(|write| write.is_apart))
    }

    /// An owed key of which the disks have fewer copies. During a fork, a key that only the other side has is left out.
    pub(super) fn find_short_of(&self, copies: usize, remains: &Remains) -> Option<&str> {
        let is_short = |key: &str, owed: &[Write]| {
            let contents = owed.iter().filter_map(|write| write.content);
            let most = contents.filter_map(|content| remains.count_copies(key, content.len)).max();
            match most {
                // This side may have the row, while only the other side has the data.
                None | Some(0) => !self.may_differ_by_side(key),
                Some(found) => found < copies,
            }
        };
        let mut keys = self.writes.iter();
        let found =
            keys.find(|(key, writes)| find_owed(writes).is_some_and(|it| is_short(key, it)));
        found.map(|(key, _)| key.as_str())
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

    /// Writes or deletes some keys at any of these.
    pub(super) fn write_objects(&mut self, count: u64) -> Result<(), String> {
        for _ in 0..count {
            let hosts = self.list_serving();
            if hosts.is_empty() {
                break;
            }
            let host = self.rng.pick(&hosts);
            self.stress.sent += 1;
            let key = format!("k{}", self.rng.below(KEYS));
            let earlier = self.ledger.writes.get(&key).map_or(0, Vec::len);
            let block = self.stress.plan.options.config.block_size as usize;
            let kind = self.rng.below(6);
            let number = self.rng.next_u64() << 1;
            let len = if kind < 2 { 1 + earlier } else { 2 * block + 1 + earlier };
            let content = (kind > 0).then_some(TestContent { number, len });
            let response = match content {
                None => self.try_request(host, &ClientRequest::Delete(key.clone())),
                Some(content) if kind == 2 => self.upload_in_parts(host, &key, content),
                Some(content) => self.try_request(host, &ClientRequest::Put(key.clone(), content)),
            };
            let is_acknowledged = response.is_some();
            self.record(&format!(
                "writes {content:?} to {key} at host {host}; acknowledged: {is_acknowledged}"
            ));
            let write = Write {
                content,
                is_acknowledged,
                is_excused: false,
                is_announced: false,
                is_apart: self.ledger.is_forked,
            };
            self.ledger.writes.entry(key).or_default().push(write);
            // Later writes get later times, also on the other side of a cut.
            self.wait(SECOND / 100)?;
        }
        Ok(())
    }

    /// The response, if it reports success.
    pub(super) fn try_request(
        &mut self,
        host: usize,
        request: &ClientRequest,
    ) -> Option<HttpResponse> {
        let response = self.stress.call(host, request).ok()?;
        let is_error = response.body.windows(7).any(|bytes| bytes == b"<Error>");
        (response.head.status / 100 == 2 && !is_error).then_some(response)
    }

    fn upload_in_parts(
        &mut self,
        host: usize,
        key: &str,
        content: TestContent,
    ) -> Option<HttpResponse> {
        let created = self.try_request(host, &ClientRequest::CreateUpload(key.to_owned()))?;
        let created = String::from_utf8_lossy(&created.body).into_owned();
        let upload = (*xml_texts(&created, "UploadId").first()?).to_owned();
        let part = ClientRequest::UploadPart(key.to_owned(), upload.clone(), 1, content);
        let etag = self.try_request(host, &part)?.header("etag")?;
        self.try_request(host, &ClientRequest::Complete(key.to_owned(), upload, vec![etag]))
    }

    /// Reads each key at any host of a settled cluster.
    pub(super) fn check_objects(&mut self) -> Result<(), String> {
        self.check_references()?;
        for (key, allowed) in self.ledger.list_owed() {
            let hosts = self.list_serving();
            if hosts.is_empty() {
                return Err("no host serves clients".to_owned());
            }
            let host = self.rng.pick(&hosts);
            let response = self.stress.call(host, &ClientRequest::Get(key.clone()))?;
            let status = response.head.status;
            let len = response.body.len();
            let is_served =
                |content: &TestContent| status == 200 && response.body == content.bytes();
            if !allowed.iter().any(is_served) {
                return Err(format!(
                    "acknowledged data is destroyed: host {host} answers a GET of {key} with \
                     {status} and {len} bytes, instead of {allowed:?}"
                ));
            }
        }
        Ok(())
    }
}
