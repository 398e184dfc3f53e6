//! Requests of this end. Each ends in exactly one result, unless it is cancelled.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::{
    error::PeerError,
    time::{Instant, Now},
};

use super::{
    Message, Patience, Priority, StreamId, WireError,
    frame::{FAILED_TOO_LONG, Kind},
    receive::{Assembly, Windows},
};

struct OpenRequest {
    priority: Priority,
    patience: Patience,
    began: Instant,
    /// The earliest time at which it can time out.
    deadline: Instant,
    /// Whether it brings a payload. Then its response has none, and waits behind no other.
    has_payload: bool,
    /// Its number on the wire, once its first frame is written.
    number: Option<u64>,
    /// When it has been sent completely. An earlier response breaks the protocol.
    sent: Option<Instant>,
    /// The response so far, and the credit charged for it.
    answer: Option<(Assembly, u32)>,
}

pub(super) struct Outgoing {
    /// The id of the next request: odd at the dialer, else even, so that the ids of both ends never collide.
    next: u64,
    open: BTreeMap<u64, OpenRequest>,
    /// Requests with a number on the wire, by that number.
    begun: BTreeMap<u64, u64>,
    last: u64,
    deadlines: BTreeSet<(Instant, u64)>,
    counts: [usize; 4],
    /// The last frame of a class with blocks, in each direction.
    block_sent: Instant,
    block_received: Instant,
}

/// A complete response.
#[derive(Debug)]
pub(super) struct Answered {
    pub stream: StreamId,
    pub priority: Priority,
    pub result: Result<Message, PeerError>,
    /// To be returned when the response is taken.
    pub charge: u32,
}

const UNASKED: WireError = WireError::Protocol("a response to what was not asked");

impl Outgoing {
    pub fn new(dialer: bool) -> Self {
        Self {
            next: if dialer { 1 } else { 2 },
            open: BTreeMap::new(),
            begun: BTreeMap::new(),
            last: 0,
            deadlines: BTreeSet::new(),
            counts: [0; 4],
            block_sent: Instant::default(),
            block_received: Instant::default(),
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
        patience: Patience,
        has_payload: bool,
    ) -> u64 {
        let (stream, began) = (self.next, now.mono);
        let deadline = patience.find_deadline(began, began);
        self.next += 2;
        let (number, sent, answer) = (None, None, None);
        self.open.insert(
            stream,
            OpenRequest { priority, patience, began, deadline, has_payload, number, sent, answer },
        );
        self.deadlines.insert((deadline, stream));
        self.counts[priority as usize] += 1;
        stream
    }

    /// Records the number of a request whose first frame is written.
    pub fn began(&mut self, stream: u64, number: u64) {
        if let Some(ask) = self.open.get_mut(&stream) {
            ask.number = Some(number);
            self.begun.insert(number, stream);
            self.last = number;
        }
    }

    /// Records that a request has been sent completely.
    pub fn sent(&mut self, now: Now, stream: u64) {
        if let Some(ask) = self.open.get_mut(&stream) {
            ask.sent = Some(now.mono);
        }
    }

    /// Removes a request and returns the credit of its response. The result has the request's class and, if it has one,
    /// its number on the wire. `None` if there is no such request.
    pub fn end(&mut self, stream: u64, windows: &mut Windows) -> Option<(Priority, Option<u64>)> {
        let ask = self.remove(stream)?;
        if let Some((_, charge)) = ask.answer {
            windows.give_back(Kind::Response, ask.priority, charge);
        }
        Some((ask.priority, ask.number))
    }

    fn remove(&mut self, stream: u64) -> Option<OpenRequest> {
        let ask = self.open.remove(&stream)?;
        self.deadlines.remove(&(ask.deadline, stream));
        ask.number.map(|number| self.begun.remove(&number));
        self.counts[ask.priority as usize] -= 1;
        Some(ask)
    }

    /// Records that a frame of any message has been written.
    pub fn note_sent(&mut self, now: Now, priority: Priority) {
        if priority >= Priority::Bulk {
            self.block_sent = now.mono;
        }
    }

    /// Records that a frame of any message has arrived.
    pub fn note_received(&mut self, now: Now, priority: Priority) {
        if priority >= Priority::Bulk {
            self.block_received = now.mono;
        }
    }

    /// When a block has last moved in either direction.
    pub fn last_progress(&self) -> Instant {
        self.block_sent.max(self.block_received)
    }

    /// The next request that has timed out. Extends idle timeouts if the connection has made progress.
    pub fn find_overdue(&mut self, now: Now) -> Option<u64> {
        loop {
            let (deadline, stream) = self.first_deadline().filter(|(at, _)| *at <= now.mono)?;
            let moved = self.last_progress();
            let ask = self.open.get_mut(&stream)?;
            let progress = match ask.sent {
                None => moved,
                Some(sent) if ask.has_payload => sent,
                Some(sent) => sent.max(self.block_received),
            };
            let later = ask.patience.find_deadline(ask.began, progress);
            if later <= now.mono {
                return Some(stream);
            }
            ask.deadline = later;
            self.deadlines.remove(&(deadline, stream));
            self.deadlines.insert((later, stream));
        }
    }

    /// The class of the request with this number on the wire, while it is open.
    pub fn find_priority(&self, number: u64) -> Option<Priority> {
        Some(self.open.get(self.begun.get(&number)?)?.priority)
    }

    /// The request that may time out first.
    pub fn first_deadline(&self) -> Option<(Instant, u64)> {
        self.deadlines.first().copied()
    }

    /// Removes all requests, at the end of the connection.
    pub fn drain(&mut self) -> impl Iterator<Item = u64> + use<> {
        self.deadlines.clear();
        self.begun.clear();
        self.counts = [0; 4];
        std::mem::take(&mut self.open).into_keys()
    }

    /// The request with this number on the wire. `None` if it is over: the peer's frame may have crossed the
    /// cancellation.
    fn find(&self, number: u64) -> Result<Option<u64>, WireError> {
        match self.begun.get(&number) {
            Some(stream) => Ok(Some(*stream)),
            None if number % 2 == self.next % 2 && number <= self.last => Ok(None),
            None => Err(UNASKED),
        }
    }

    pub fn response(
        &mut self,
        number: u64,
        priority: Priority,
        (head, payload): (u32, u32),
        data: &[u8],
        windows: &mut Windows,
    ) -> Result<Option<Answered>, WireError> {
        let stream = self.find(number)?;
        let len = head as usize + payload as usize;
        let charge = windows.take(Kind::Response, priority, len)?;
        let Some(ask) = stream.and_then(|stream| self.open.get_mut(&stream)) else {
            windows.give_back(Kind::Response, priority, charge);
            return Ok(None);
        };
        if ask.sent.is_none() || ask.answer.is_some() || ask.priority != priority {
            return Err(UNASKED);
        }
        ask.answer = Some((Assembly::new(head, payload)?, charge));
        self.more(number, data)
    }

    pub fn more(&mut self, number: u64, data: &[u8]) -> Result<Option<Answered>, WireError> {
        let Some(stream) = self.find(number)? else { return Ok(None) };
        let answer = self.open.get_mut(&stream).and_then(|ask| ask.answer.as_mut());
        let (assembly, _) = answer.ok_or(UNASKED)?;
        if !assembly.push(data)? {
            return Ok(None);
        }
        let whole = self.remove(stream).and_then(|ask| ask.answer.map(|a| (ask.priority, a)));
        Ok(whole.map(|(priority, (assembly, charge))| Answered {
            stream: StreamId(stream),
            priority,
            result: Ok(assembly.finish()),
            charge,
        }))
    }

    /// Handles a frame that announces a missing response.
    pub fn failed(&mut self, number: u64, code: u8) -> Result<Option<Answered>, WireError> {
        let Some(stream) = self.find(number)? else { return Ok(None) };
        if !self.open.get(&stream).is_some_and(|ask| ask.sent.is_some() && ask.answer.is_none()) {
            return Err(UNASKED);
        }
        // Later releases may have other codes. All of them mean that the peer has no response for this node.
        let error = if code == FAILED_TOO_LONG { PeerError::Malformed } else { PeerError::Busy };
        Ok(self.remove(stream).map(|ask| Answered {
            stream: StreamId(stream),
            priority: ask.priority,
            result: Err(error),
            charge: 0,
        }))
    }

    /// Bytes in memory, including partial responses.
    pub fn footprint(&self) -> usize {
        let arriving = self.open.values().filter_map(|ask| ask.answer.as_ref());
        let each =
            size_of::<(u64, OpenRequest)>() + size_of::<(u64, u64)>() + size_of::<(Instant, u64)>();
        self.open.len() * each + arriving.map(|(bytes, _)| bytes.capacity()).sum::<usize>()
    }
}
