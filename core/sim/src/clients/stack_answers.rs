//! The clients' side of the [stacks of versions](crate::stacks).

use super::{Clients, PendingRequest};
use crate::{
    client::{ClientRequest, TestContent},
    host::HttpResponse,
    stacks::{NULL, Top},
};

/// Long enough for an entity tag of its own, and short enough for a row.
const CONTENT_LEN: u64 = 64;

impl Clients {
    pub(super) fn choose_stack_request(&mut self) -> ClientRequest {
        self.last_content += 1;
        let is_long = !self.workload.small_only && self.rng.one_in(4);
        let len = if is_long { self.rng.below(2 * self.workload.block_size) } else { 0 };
        let len = usize::try_from(CONTENT_LEN + len).unwrap_or(0);
        self.stacks.choose_request(&mut self.rng, TestContent { number: self.last_content, len })
    }

    /// Records what an answer says about the stack of `key`.
    pub(super) fn check_stack_response(
        &mut self,
        request: u64,
        key: &str,
        pending: &PendingRequest,
        response: &HttpResponse,
    ) -> Result<(), String> {
        let PendingRequest { s3_op, began, .. } = pending;
        let status = response.head.status;
        let id = response.header("x-amz-version-id");
        let now = self.timeline.tick();
        let top = match (s3_op, status) {
            (ClientRequest::Get(_), 200) => {
                let seen = self.identify_writes(pending, response);
                let seen = seen.map_err(|error| format!("{s3_op:?} {error}"))?;
                if !response.complete && !pending.may_break && !pending.may_get_503 {
                    return Err(format!("{s3_op:?} broke off after {} bytes", response.body.len()));
                }
                Some(Top::Written(seen.origin, id.clone()))
            }
            (ClientRequest::Get(_), 404) => Some(id.clone().map_or(Top::Absent, Top::Marker)),
            (ClientRequest::PutIfAbsent(..), 200) | (ClientRequest::PutIfMatch(..), 404) => {
                Some(Top::Absent)
            }
            (ClientRequest::PutIfAbsent(..), 412) => Some(Top::Present),
            (ClientRequest::PutIfMatch(.., base), 200) => Some(Top::Content(*base)),
            (ClientRequest::PutIfMatch(.., base), 412) => Some(Top::OtherContent(*base)),
            (ClientRequest::Put(..), 200)
            | (ClientRequest::Delete(_) | ClientRequest::DeleteVersion(..), 204) => None,
            _ => {
                let text = String::from_utf8_lossy(&response.body);
                return Err(format!("{s3_op:?} was answered {status}: {text}"));
            }
        };
        let is_consistent = !self.timeline.degraded;
        let mut successor = None;
        if let (ClientRequest::Get(_), Some(top)) = (s3_op, &top) {
            self.stacks.assume_top(key, top);
        } else if let ClientRequest::DeleteVersion(..) = s3_op {
            self.stacks.record_removal(request, key, is_consistent, now);
        } else if status / 100 == 2 {
            let id = id.as_deref().unwrap_or(NULL);
            self.stacks.record_push(request, key, id, is_consistent, now);
            successor = Some(request);
        } else {
            self.stacks.record_refusal(request, key);
        }
        if let Some(top) = top.filter(|_| is_consistent) {
            self.stacks.record_sighting(key, top, (*began, now), successor);
        }
        Ok(())
    }
}
