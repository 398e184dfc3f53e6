//! The clients' own record of their writes and deletions, on which the verdict rests.

use mews_core::time::Timestamp;

use super::{AttackStory, FOLDER};
use crate::{
    client::{ClientRequest, TestContent},
    scripts::undo::{
        STAMP_LEAD,
        ledger::{Age, Encryption, KeyRecord},
        requests::{Shape, describe_response},
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Author {
    Owner,
    Attacker,
    Undo,
}

/// An acknowledged write or deletion.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub author: Author,
    /// `None` for a deletion.
    pub bytes: Option<Vec<u8>>,
    /// Only for the files of the sync, which may upload the same contents again.
    pub upload: Option<TestContent>,
    /// The nodes date the change between these two times.
    pub earliest: Timestamp,
    pub latest: Timestamp,
    /// Whether a failed attempt may have left a further version.
    pub was_retried: bool,
}

impl Change {
    /// A deletion, unless the caller adds the bytes.
    pub(super) fn new(author: Author, sent: Timestamp, answered: Timestamp) -> Self {
        Self {
            author,
            bytes: None,
            upload: None,
            earliest: sent,
            latest: answered.after(STAMP_LEAD),
            was_retried: false,
        }
    }

    pub(super) fn has_bytes(&self, bytes: &[u8]) -> bool {
        self.bytes.as_deref() == Some(bytes)
    }
}

impl AttackStory<'_> {
    /// Returns the index of the new key, which has no object yet.
    pub(super) fn add_key(&mut self, kind: &str, encryption: Encryption) -> usize {
        let key = self.changes.len();
        let name = format!("{FOLDER}{kind}-{key:02}");
        self.story.ledger.push(KeyRecord::new(name, encryption, Age::Young));
        self.changes.push(Vec::new());
        key
    }

    pub(super) fn list_keys(&self, prefix: &str) -> Vec<usize> {
        let keys = 0..self.changes.len();
        keys.filter(|key| self.story.ledger[*key].name.starts_with(prefix)).collect()
    }

    pub(super) fn find_present_bytes(&self, key: usize) -> Option<&Vec<u8>> {
        self.changes[key].last()?.bytes.as_ref()
    }

    pub(super) fn is_ciphertext(&self, key: usize, bytes: &[u8]) -> bool {
        let first = self.changes[key].iter().find(|change| change.has_bytes(bytes));
        first.is_some_and(|change| change.author == Author::Attacker)
    }

    pub(super) fn write_key(
        &mut self,
        key: usize,
        author: Author,
        shape: Shape,
    ) -> Result<(), String> {
        self.record_change(key, author, None, |attacks| {
            attacks.story.write_object(key, shape, Vec::new()).map(Some)
        })
    }

    /// Equal contents give equal objects, with the same metadata.
    pub(super) fn upload_content(
        &mut self,
        key: usize,
        author: Author,
        content: TestContent,
    ) -> Result<(), String> {
        let put = ClientRequest::Put(self.story.ledger[key].name.clone(), content);
        self.record_change(key, author, Some(content), |attacks| {
            let client = &mut attacks.sync_client;
            attacks.story.repeat(|stress, host| {
                let now = stress.cluster.world.true_time();
                let sent = client.sign_request(content.number, &put, now);
                let response = stress.exchange(host, sent, &put)?;
                match response.head.status {
                    200 => Ok(Some(content.bytes())),
                    _ => Err(describe_response(&response, &put)),
                }
            })
        })
    }

    pub(super) fn delete_key(&mut self, key: usize, author: Author) -> Result<(), String> {
        self.record_change(key, author, None, |attacks| {
            attacks.story.delete_object(key).map(|()| None)
        })
    }

    /// `send` returns the new bytes of the key.
    fn record_change(
        &mut self,
        key: usize,
        author: Author,
        upload: Option<TestContent>,
        send: impl FnOnce(&mut Self) -> Result<Option<Vec<u8>>, String>,
    ) -> Result<(), String> {
        let had_interrupted_write = std::mem::take(&mut self.story.has_interrupted_write);
        let sent = self.read_clock();
        let bytes = send(self)?;
        let was_retried = self.story.has_interrupted_write;
        self.story.has_interrupted_write |= had_interrupted_write;
        let change = Change::new(author, sent, self.read_clock());
        self.changes[key].push(Change { bytes, upload, was_retried, ..change });
        Ok(())
    }
}
