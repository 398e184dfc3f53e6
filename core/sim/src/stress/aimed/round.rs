//! The requests for one key of the aimed clients, and what their answers promise.

use std::collections::{BTreeSet, VecDeque};

use mews_core::domain::digest;

use super::Aim;
use crate::{
    client::{ClientRequest, TestContent, xml_texts},
    host::HttpResponse,
    rng::Rng,
};

/// The first content number, far above those of the other clients.
const FIRST_CONTENT: u64 = 1 << 41;

const PARTS_MAX: u16 = 2;

/// One request of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Put,
    CreateUpload,
    SendPart(u16),
    /// With the same bytes, as after a timeout. So each completion gives the same object.
    ResendPart(u16),
    Complete,
    Abort,
    /// Hides the current version behind a delete marker.
    Delete,
    /// Deletes an acknowledged version by its ID.
    DeleteVersion,
}

impl Action {
    /// The time after the start of its stage at which the action begins at the earliest, in
    /// messages between zones. The completion then reads the parts when a resent one arrives, and
    /// commits together with the abort.
    pub(super) fn count_lead_messages(self) -> u64 {
        match self {
            Self::Complete => 2,
            Self::Abort => 6,
            Self::Put
            | Self::CreateUpload
            | Self::SendPart(_)
            | Self::ResendPart(_)
            | Self::Delete
            | Self::DeleteVersion => 0,
        }
    }
}

pub(super) struct Round {
    pub key: String,
    parts: Vec<TestContent>,
    /// The actions of a stage run concurrently.
    stages: VecDeque<Vec<Action>>,
    upload: String,
    may_be_aborted: bool,
    /// The IDs of the acknowledged versions whose deletion nobody has tried.
    owed: BTreeSet<String>,
    /// The ID of the version whose deletion was tried, and whether that was acknowledged.
    deletion: Option<(String, bool)>,
}

impl Round {
    /// `None` for an aim that writes no key.
    pub(super) fn draw(aim: Aim, index: usize, block_size: u64, rng: &mut Rng) -> Option<Self> {
        let numbers = 1..=rng.pick(&[1, PARTS_MAX]);
        let uploads = [vec![Action::CreateUpload], numbers.clone().map(Action::SendPart).collect()];
        let mut stages = VecDeque::from(uploads);
        match aim {
            Aim::ResentParts => {
                let mut race = vec![Action::Complete; 1 + rng.index(3)];
                race.extend(numbers.clone().map(Action::ResendPart));
                stages.push_back(race);
            }
            Aim::Aborts => stages.push_back(vec![Action::Complete, Action::Abort]),
            Aim::TwinVersions => {
                stages.push_back(vec![Action::Complete; 2 + rng.index(2)]);
                if !rng.one_in(4) {
                    stages.push_back(vec![Action::Delete]);
                }
                stages.push_back(vec![Action::DeleteVersion]);
            }
            Aim::Writes => stages = VecDeque::from([vec![Action::Put]]),
            Aim::Backups | Aim::Purges => return None,
        }
        let draw_part = |number: u16| TestContent {
            number: FIRST_CONTENT + index as u64 * u64::from(PARTS_MAX) + u64::from(number),
            len: usize::try_from(rng.range(block_size, 2 * block_size)).unwrap_or(1),
        };
        Some(Self {
            key: format!("round/{index}"),
            parts: numbers.map(draw_part).collect(),
            stages,
            upload: String::new(),
            may_be_aborted: aim == Aim::Aborts,
            owed: BTreeSet::new(),
            deletion: None,
        })
    }

    /// The request that ends the upload, if that may still be open.
    pub(super) fn find_final_abort(&self) -> Option<ClientRequest> {
        if self.upload.is_empty() || !self.owed.is_empty() || self.deletion.is_some() {
            return None;
        }
        Some(ClientRequest::Abort(self.key.clone(), self.upload.clone()))
    }

    /// Empty at the end of the round.
    pub(super) fn take_next_stage(&mut self) -> Vec<Action> {
        self.stages.pop_front().unwrap_or_default()
    }

    /// The request of the action. `None` if there is no version to delete.
    pub(super) fn begin_action(&mut self, action: Action) -> Option<ClientRequest> {
        let key = self.key.clone();
        let upload = self.upload.clone();
        Some(match action {
            Action::Put => ClientRequest::PutConcatenated(key, self.parts.clone()),
            Action::CreateUpload => ClientRequest::CreateUpload(key),
            Action::SendPart(number) | Action::ResendPart(number) => {
                ClientRequest::UploadPart(key, upload, number, self.parts[usize::from(number) - 1])
            }
            Action::Complete => {
                let etags = self.parts.iter().map(|part| hex::encode(digest::md5(&part.bytes())));
                ClientRequest::Complete(key, upload, etags.collect())
            }
            Action::Abort => ClientRequest::Abort(key, upload),
            Action::Delete => ClientRequest::Delete(key),
            Action::DeleteVersion => {
                let id = self.owed.pop_first()?;
                self.deletion = Some((id.clone(), false));
                ClientRequest::DeleteVersion(key, id)
            }
        })
    }

    /// Faults go on throughout the rounds, so each request may get a 503 or no answer.
    pub(super) fn record_response(
        &mut self,
        action: Action,
        response: Option<&HttpResponse>,
        is_versioned: bool,
    ) -> Result<(), String> {
        let Some(response) = response.filter(|response| response.head.status != 503) else {
            if matches!(action, Action::CreateUpload | Action::SendPart(_)) {
                self.stages.clear();
            }
            return Ok(());
        };
        let body = String::from_utf8_lossy(&response.body);
        let code = xml_texts(&body, "Code").concat();
        match (action, response.head.status, code.as_str()) {
            (Action::CreateUpload, 200, "") => self.upload = xml_texts(&body, "UploadId").concat(),
            (Action::Put | Action::Complete, 200, "") => {
                // A repeated completion names no version unless its object is the current one.
                let id = response.header("x-amz-version-id");
                self.owed.extend(if is_versioned { id } else { Some("null".to_owned()) });
            }
            (Action::DeleteVersion, 204, "") => {
                self.deletion.iter_mut().for_each(|(_, is_acknowledged)| *is_acknowledged = true);
            }
            (Action::SendPart(_) | Action::ResendPart(_), 200, "")
            | (Action::Abort | Action::Delete, 204, "")
            | (Action::ResendPart(_) | Action::Abort, 404, "NoSuchUpload") => {}
            (Action::Complete, 404, "NoSuchUpload") if self.may_be_aborted => {}
            (_, status, _) => {
                return Err(format!("{action:?} of {} was answered {status}: {body}", self.key));
            }
        }
        Ok(())
    }

    /// Checks the IDs of the key's listed versions.
    pub(super) fn check_listed(&self, ids: &[String]) -> Result<(), String> {
        if let Some(id) = self.owed.iter().find(|id| !ids.contains(id)) {
            return Err(format!("the acknowledged version {id} of {} is lost", self.key));
        }
        match &self.deletion {
            Some((id, true)) if ids.contains(id) => {
                Err(format!("the deleted version {id} of {} is listed", self.key))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The bytes of each version of the key.
    pub(super) fn concat_parts(&self) -> Vec<u8> {
        self.parts.iter().flat_map(|part| part.bytes()).collect()
    }
}
