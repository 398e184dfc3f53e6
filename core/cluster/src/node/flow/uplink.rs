//! Shares a slow uplink among uploads.
//!
//! If ten uploads shared it equally, all would end late together, and their clients would have
//! given up. So only about two seconds of blocks are under way, and the upload with the least left
//! goes first. The others get a block now and then, so that their clients see progress. Clients
//! that can wait for longer do so before they send their body.
//!
//! That order holds within a tenant. Between tenants, the bytes are shared equally (start-time fair
//! queueing).

use std::{collections::BTreeMap, time::Duration};

use mews_base::{
    id::{RequestId, Tenant},
    time::Instant,
};

/// The seconds of the line that may be under way, and the least number of blocks. With fewer, the
/// line would idle while a holder syncs its disk.
const SECONDS_IN_FLIGHT: u64 = 2;
const BLOCKS_IN_FLIGHT: u64 = 3;

/// An upload that has waited this long goes first. Most clients give up after 60 s, and notice
/// progress only once their kernel has sent a block or two.
const TURN_WAIT_MAX: Duration = Duration::from_secs(20);

/// An upload that has not had to wait for this long is limited by its client. No other one waits
/// for it.
const CONTENTION_PERIOD: Duration = Duration::from_secs(1);

/// No upload waits for the end of one that is this many times longer.
const LENGTH_RATIO_MAX: u64 = 4;

/// A new upload is refused if one block of each waiting upload of its tenant takes this many
/// seconds. Any client times out by then.
const WAITING_SECONDS_MAX: u64 = 300;

/// An upload's request to send a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UplinkTurn {
    pub request: RequestId,
    pub tenant: Tenant,
    /// The total size of the copies that cross slow lines.
    pub bytes: u64,
    /// The bytes of the body that are not read yet.
    pub unread: u64,
    /// The bytes per second of the line.
    pub rate: u64,
    /// Whether the block goes at once, as the first of a copy does: its client hears nothing until
    /// a block is stored. It takes no place from uploads, which a stream of short copies would
    /// starve. Memory bounds such blocks.
    pub is_urgent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Now,
    /// An upload asks again after this time.
    After(Duration),
    Refused,
}

const ASK_AGAIN: Admission = Admission::After(Duration::from_millis(50));

/// Many uploads may wait for their admission, which comes seconds before the line needs their first
/// block.
const ASK_LATER: Admission = Admission::After(Duration::from_millis(250));

#[derive(Default)]
struct TenantState {
    /// The virtual time at which its last block ends.
    busy_until: u64,
    /// Whether its last turn went to an upload because that had waited. Those get every second turn
    /// at most.
    was_last_overdue: bool,
}

/// The [urgent](UplinkTurn::is_urgent) block of a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstBlock {
    Sending,
    EndedAt(Instant),
}

struct UploadState {
    tenant: Tenant,
    unread: u64,
    /// The bytes that wait for their turn, and those that are under way.
    waiting: u64,
    sending: u64,
    /// Its last turn, or its arrival.
    since: Instant,
    arrived_at: Instant,
    /// When it last had to wait, or was admitted.
    contended_at: Instant,
    first_block: Option<FirstBlock>,
}

impl UploadState {
    /// The later blocks of a copy wait for its first block, and for those of the copies that have
    /// arrived meanwhile. Newer copies do not count, because a stream of them would starve a long
    /// one.
    fn yields_to_first_blocks(&self, oldest_arrival: Option<Instant>) -> bool {
        match self.first_block {
            None => false,
            Some(FirstBlock::Sending) => true,
            Some(FirstBlock::EndedAt(end)) => oldest_arrival.is_some_and(|arrival| arrival < end),
        }
    }
}

#[derive(Default)]
pub struct Uplink {
    uploads: BTreeMap<RequestId, UploadState>,
    /// The tenants of these uploads.
    tenants: BTreeMap<Tenant, TenantState>,
    /// The bytes that a tenant would have sent if it had always been waiting.
    virtual_time: u64,
}

fn limit_in_flight(rate: u64, block: u64) -> u64 {
    (rate * SECONDS_IN_FLIGHT).max(block * BLOCKS_IN_FLIGHT)
}

impl Uplink {
    fn register_upload(&mut self, now: Instant, turn: UplinkTurn) -> &mut UploadState {
        let UplinkTurn { request, tenant, unread, .. } = turn;
        self.tenants.entry(tenant).or_default();
        self.uploads.entry(request).or_insert(UploadState {
            tenant,
            unread,
            waiting: 0,
            sending: 0,
            since: now,
            arrived_at: now,
            contended_at: now,
            first_block: None,
        })
    }

    /// The arrival of the oldest copy whose first block is under way.
    fn find_oldest_first_block(&self) -> Option<Instant> {
        let uploads = self.uploads.values();
        let sending = uploads.filter(|upload| upload.first_block == Some(FirstBlock::Sending));
        sending.map(|upload| upload.arrived_at).min()
    }

    /// Admits an upload once the earlier ones of its tenant have only just enough left to keep the
    /// line busy.
    pub fn admit_upload(&mut self, now: Instant, turn: UplinkTurn) -> Admission {
        let upload = self.register_upload(now, turn);
        upload.since = now;
        upload.contended_at = now;
        let own = (upload.arrived_at, turn.request);
        let mut ahead = self.uploads.iter().filter(|(id, other)| {
            other.tenant == turn.tenant
                && (other.arrived_at, **id) < own
                && other.unread / LENGTH_RATIO_MAX < turn.unread
                && now < other.contended_at.after(CONTENTION_PERIOD)
        });
        let room = ahead.try_fold(limit_in_flight(turn.rate, turn.bytes), |room, (_, other)| {
            room.checked_sub(other.unread.saturating_add(other.waiting))
        });
        if room.is_some() { Admission::Now } else { ASK_LATER }
    }

    pub fn take_turn(&mut self, now: Instant, turn: UplinkTurn) -> Admission {
        let UplinkTurn { request, tenant, bytes, unread, rate, is_urgent } = turn;
        let of_tenant = self.uploads.values().filter(|upload| upload.tenant == tenant);
        let waiting =
            of_tenant.map(|upload| upload.waiting).sum::<u64>() * self.tenants.len() as u64;
        if !self.uploads.contains_key(&request) && waiting > rate * WAITING_SECONDS_MAX {
            return Admission::Refused;
        }
        let upload = self.register_upload(now, turn);
        upload.unread = unread;
        if is_urgent {
            upload.first_block = Some(FirstBlock::Sending);
            return Admission::Now;
        }
        upload.waiting = bytes;
        let rank = |upload: &UploadState| {
            let state = &self.tenants[&upload.tenant];
            let is_overdue = !state.was_last_overdue && now >= upload.since.after(TURN_WAIT_MAX);
            (
                state.busy_until.max(self.virtual_time),
                (!is_overdue).then_some(upload.unread),
                upload.since,
            )
        };
        let own = (rank(&self.uploads[&request]), request);
        let oldest_arrival = self.find_oldest_first_block();
        let yields = |upload: &UploadState| upload.yields_to_first_blocks(oldest_arrival);
        let ahead = self.uploads.iter().map(|(id, upload)| {
            let is_ahead = (rank(upload), *id) < own && !yields(upload);
            upload.sending + if is_ahead { upload.waiting } else { 0 }
        });
        let block = self.uploads.values().map(|upload| upload.waiting).fold(bytes, u64::max);
        if yields(&self.uploads[&request])
            || ahead.sum::<u64>() + bytes > limit_in_flight(rate, block)
        {
            self.register_upload(now, turn).contended_at = now;
            return ASK_AGAIN;
        }
        let ((start, unread_if_in_order, _), _) = own;
        let was_last_overdue = unread_if_in_order.is_none();
        self.tenants.insert(tenant, TenantState { busy_until: start + bytes, was_last_overdue });
        self.virtual_time = start;
        let upload = self.uploads.get_mut(&request).expect("inserted above");
        upload.waiting = 0;
        upload.sending += bytes;
        upload.since = now;
        Admission::Now
    }

    pub fn end_turn(&mut self, now: Instant, turn: UplinkTurn) {
        let Some(upload) = self.uploads.get_mut(&turn.request) else { return };
        if turn.is_urgent {
            upload.first_block = Some(FirstBlock::EndedAt(now));
        } else {
            upload.sending = upload.sending.saturating_sub(turn.bytes);
        }
    }

    pub fn forget_request(&mut self, request: RequestId) {
        if let Some(ended) = self.uploads.remove(&request)
            && self.uploads.values().all(|upload| upload.tenant != ended.tenant)
        {
            self.tenants.remove(&ended.tenant);
        }
    }
}

#[cfg(test)]
mod tests;
