//! Requests of this end. Each ends in exactly one result, unless it is cancelled.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{
    error::PeerError,
    time::{Instant, Now},
};

use super::{
    Message, Priority, RequestTimeout, StreamId, WireError,
    frame::{FAILED_TOO_LONG, MessageKind},
    receive::{PartialMessage, ReceiveWindows},
};

struct OpenRequest {
    priority: Priority,
    timeout: RequestTimeout,
    began_at: Instant,
    /// The earliest time at which it can time out.
    deadline: Instant,
    /// Whether it brings a payload. Then its response has none, and waits behind no other.
    has_payload: bool,
    /// Its number on the wire, once its first frame is written.
    wire_number: Option<u64>,
    /// When it has been sent completely. An earlier response breaks the protocol.
    sent_at: Option<Instant>,
    /// The response so far, and the credit charged for it.
    response: Option<(PartialMessage, u32)>,
}

pub(super) struct OutgoingRequests {
    /// The id of the next request: odd at the dialer, else even, so that the ids of both ends never
    /// collide.
    next_stream: u64,
    open: BTreeMap<u64, OpenRequest>,
    /// Requests with a number on the wire, by that number.
    by_wire_number: BTreeMap<u64, u64>,
    last_wire_number: u64,
    deadlines: BTreeSet<(Instant, u64)>,
    counts: [usize; 4],
    /// The last frame of a class with blocks, in each direction.
    block_sent_at: Instant,
    block_received_at: Instant,
}

/// A complete response.
#[derive(Debug)]
pub(super) struct CompletedRequest {
    pub stream: StreamId,
    pub priority: Priority,
    pub result: Result<Message, PeerError>,
    /// To be returned when the response is taken.
    pub charge: u32,
}

const UNEXPECTED_RESPONSE: WireError = WireError::Protocol("a response to what was not asked");

impl OutgoingRequests {
    pub fn new(is_dialer: bool) -> Self {
        Self {
            next_stream: if is_dialer { 1 } else { 2 },
            open: BTreeMap::new(),
            by_wire_number: BTreeMap::new(),
            last_wire_number: 0,
            deadlines: BTreeSet::new(),
            counts: [0; 4],
            block_sent_at: Instant::default(),
            block_received_at: Instant::default(),
        }
    }

    /// The number of requests of a class without a result.
    pub fn count(&self, priority: Priority) -> usize {
        self.counts[priority as usize]
    }

    pub fn begin(
        &mut self,
        now: Now,
        priority: Priority,
        timeout: RequestTimeout,
        has_payload: bool,
    ) -> u64 {
        let stream = self.next_stream;
        let began_at = now.mono;
        let deadline = timeout.deadline(began_at, began_at);
        self.next_stream += 2;
        let request = OpenRequest {
            priority,
            timeout,
            began_at,
            deadline,
            has_payload,
            wire_number: None,
            sent_at: None,
            response: None,
        };
        self.open.insert(stream, request);
        self.deadlines.insert((deadline, stream));
        self.counts[priority as usize] += 1;
        stream
    }

    /// Records the number of a request whose first frame is written.
    pub fn set_wire_number(&mut self, stream: u64, number: u64) {
        if let Some(request) = self.open.get_mut(&stream) {
            request.wire_number = Some(number);
            self.by_wire_number.insert(number, stream);
            self.last_wire_number = number;
        }
    }

    /// Records that a request has been sent completely.
    pub fn mark_sent(&mut self, now: Now, stream: u64) {
        if let Some(request) = self.open.get_mut(&stream) {
            request.sent_at = Some(now.mono);
        }
    }

    /// Removes a request and returns the credit of its response. The result has the request's class
    /// and, if it has one, its number on the wire. `None` if there is no such request.
    pub fn end(
        &mut self,
        stream: u64,
        windows: &mut ReceiveWindows,
    ) -> Option<(Priority, Option<u64>)> {
        let request = self.remove(stream)?;
        if let Some((_, charge)) = request.response {
            windows.release(MessageKind::Response, request.priority, charge);
        }
        Some((request.priority, request.wire_number))
    }

    fn remove(&mut self, stream: u64) -> Option<OpenRequest> {
        let request = self.open.remove(&stream)?;
        self.deadlines.remove(&(request.deadline, stream));
        request.wire_number.map(|number| self.by_wire_number.remove(&number));
        self.counts[request.priority as usize] -= 1;
        Some(request)
    }

    /// Records that a frame of any message has been written.
    pub fn record_frame_sent(&mut self, now: Now, priority: Priority) {
        if priority >= Priority::Bulk {
            self.block_sent_at = now.mono;
        }
    }

    /// Records that a frame of any message has arrived.
    pub fn record_frame_received(&mut self, now: Now, priority: Priority) {
        if priority >= Priority::Bulk {
            self.block_received_at = now.mono;
        }
    }

    /// When a block has last moved in either direction.
    pub fn last_progress(&self) -> Instant {
        self.block_sent_at.max(self.block_received_at)
    }

    /// The next request that has timed out. Extends idle timeouts if the connection has made
    /// progress.
    pub fn find_overdue(&mut self, now: Now) -> Option<u64> {
        loop {
            let (deadline, stream) = self.first_deadline().filter(|(at, _)| *at <= now.mono)?;
            let moved = self.last_progress();
            let request = self.open.get_mut(&stream)?;
            let progress = match request.sent_at {
                None => moved,
                Some(_) if matches!(request.timeout, RequestTimeout::Stretched { .. }) => moved,
                Some(sent) if request.has_payload => sent,
                Some(sent) => sent.max(self.block_received_at),
            };
            let postponed = request.timeout.deadline(request.began_at, progress);
            if postponed <= now.mono {
                return Some(stream);
            }
            request.deadline = postponed;
            self.deadlines.remove(&(deadline, stream));
            self.deadlines.insert((postponed, stream));
        }
    }

    /// The class of the request with this number on the wire, while it is open.
    pub fn find_priority(&self, number: u64) -> Option<Priority> {
        Some(self.open.get(self.by_wire_number.get(&number)?)?.priority)
    }

    /// The request that may time out first.
    pub fn first_deadline(&self) -> Option<(Instant, u64)> {
        self.deadlines.first().copied()
    }

    /// Removes all requests, at the end of the connection.
    pub fn drain(&mut self) -> impl Iterator<Item = u64> + use<> {
        self.deadlines.clear();
        self.by_wire_number.clear();
        self.counts = [0; 4];
        std::mem::take(&mut self.open).into_keys()
    }

    /// The request with this number on the wire. `None` if it is over: the peer's frame may have
    /// crossed the cancellation.
    fn find_stream(&self, number: u64) -> Result<Option<u64>, WireError> {
        match self.by_wire_number.get(&number) {
            Some(stream) => Ok(Some(*stream)),
            None if number % 2 == self.next_stream % 2 && number <= self.last_wire_number => {
                Ok(None)
            }
            None => Err(UNEXPECTED_RESPONSE),
        }
    }

    pub fn handle_first_frame(
        &mut self,
        number: u64,
        priority: Priority,
        (head, payload): (u32, u32),
        data: &[u8],
        windows: &mut ReceiveWindows,
    ) -> Result<Option<CompletedRequest>, WireError> {
        let stream = self.find_stream(number)?;
        let len = head.saturating_add(payload) as usize;
        let charge = windows.charge(MessageKind::Response, priority, len)?;
        let Some(request) = stream.and_then(|stream| self.open.get_mut(&stream)) else {
            windows.release(MessageKind::Response, priority, charge);
            return Ok(None);
        };
        if request.sent_at.is_none() || request.response.is_some() || request.priority != priority {
            return Err(UNEXPECTED_RESPONSE);
        }
        request.response = Some((PartialMessage::new(head, payload)?, charge));
        self.handle_continuation(number, data)
    }

    pub fn handle_continuation(
        &mut self,
        number: u64,
        data: &[u8],
    ) -> Result<Option<CompletedRequest>, WireError> {
        let Some(stream) = self.find_stream(number)? else { return Ok(None) };
        let answer = self.open.get_mut(&stream).and_then(|request| request.response.as_mut());
        let (assembly, _) = answer.ok_or(UNEXPECTED_RESPONSE)?;
        if !assembly.push(data)? {
            return Ok(None);
        }
        let whole =
            self.remove(stream).and_then(|request| request.response.map(|a| (request.priority, a)));
        Ok(whole.map(|(priority, (assembly, charge))| CompletedRequest {
            stream: StreamId(stream),
            priority,
            result: Ok(assembly.finish()),
            charge,
        }))
    }

    /// Handles a frame that announces a missing response.
    pub fn handle_failure(
        &mut self,
        number: u64,
        code: u8,
    ) -> Result<Option<CompletedRequest>, WireError> {
        let Some(stream) = self.find_stream(number)? else { return Ok(None) };
        if !self
            .open
            .get(&stream)
            .is_some_and(|request| request.sent_at.is_some() && request.response.is_none())
        {
            return Err(UNEXPECTED_RESPONSE);
        }
        // Later releases may have other codes. All of them mean that the peer has no response for
        // this node.
        let error = if code == FAILED_TOO_LONG { PeerError::Malformed } else { PeerError::Busy };
        Ok(self.remove(stream).map(|request| CompletedRequest {
            stream: StreamId(stream),
            priority: request.priority,
            result: Err(error),
            charge: 0,
        }))
    }

    /// Bytes in memory, including partial responses.
    pub fn memory_bytes(&self) -> usize {
        let arriving = self.open.values().filter_map(|request| request.response.as_ref());
        let each =
            size_of::<(u64, OpenRequest)>() + size_of::<(u64, u64)>() + size_of::<(Instant, u64)>();
        self.open.len() * each + arriving.map(|(bytes, _)| bytes.capacity()).sum::<usize>()
    }
}
