//! The peer's requests, from their first byte until their response has been sent.

use std::collections::{BTreeMap, VecDeque};

use super::{
    Message, Priority, StreamId, WireError,
    frame::MessageKind,
    limits::STREAMS_MAX,
    receive::{PartialMessage, ReceiveWindows},
};

struct IncomingRequest {
    priority: Priority,
    charge: u32,
    phase: RequestPhase,
}

enum RequestPhase {
    /// Incomplete.
    Arriving(PartialMessage),
    /// In the queue for the shell.
    Waiting(Message),
    /// The shell has it. Its credit stays charged, because the message is still in memory.
    InProgress,
    Responding,
}

pub(super) struct IncomingRequests {
    /// The highest stream that the peer has opened. It increases by two, from 1 if the peer
    /// dialled, else from 2.
    last_stream: u64,
    open: BTreeMap<u64, IncomingRequest>,
    waiting: [VecDeque<u64>; 4],
    counts: [u16; 4],
}

/// The effect of a cancellation by the peer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CancelOutcome {
    /// Nothing to do: the shell has not seen the request, or the response was sent.
    NoAction,
    InProgress,
    Responding(Priority),
}

impl IncomingRequests {
    pub fn new() -> Self {
        let waiting = std::array::from_fn(|_| VecDeque::new());
        Self { last_stream: 0, open: BTreeMap::new(), waiting, counts: [0; 4] }
    }

    /// If this end is the dialer, the peer's stream numbers are even.
    pub fn handle_first_frame(
        &mut self,
        is_dialer: bool,
        stream: u64,
        priority: Priority,
        (head, payload): (u32, u32),
        data: &[u8],
        windows: &mut ReceiveWindows,
    ) -> Result<(), WireError> {
        if stream <= self.last_stream || stream % 2 != u64::from(!is_dialer) {
            return Err(WireError::Protocol("a stream that cannot begin"));
        }
        if self.counts[priority as usize] >= STREAMS_MAX[priority as usize] {
            return Err(WireError::Protocol("more streams than may be open"));
        }
        let charge = windows.charge(
            MessageKind::Request,
            priority,
            head.saturating_add(payload) as usize,
        )?;
        let assembly = PartialMessage::new(head, payload)?;
        self.last_stream = stream;
        self.counts[priority as usize] += 1;
        let phase = RequestPhase::Arriving(assembly);
        self.open.insert(stream, IncomingRequest { priority, charge, phase });
        self.handle_continuation(stream, data)
    }

    /// The class of a request, while it is open.
    pub fn find_priority(&self, stream: u64) -> Option<Priority> {
        self.open.get(&stream).map(|request| request.priority)
    }

    /// Whether a request has begun, and more of it is due.
    pub fn is_arriving(&self, stream: u64) -> bool {
        self.open
            .get(&stream)
            .is_some_and(|request| matches!(request.phase, RequestPhase::Arriving(_)))
    }

    pub fn handle_continuation(&mut self, stream: u64, data: &[u8]) -> Result<(), WireError> {
        const STRAY: WireError = WireError::Protocol("bytes for a request that is not arriving");
        let request = self.open.get_mut(&stream).ok_or(STRAY)?;
        let RequestPhase::Arriving(assembly) = &mut request.phase else { return Err(STRAY) };
        if assembly.push(data)? {
            let whole = std::mem::replace(&mut request.phase, RequestPhase::InProgress);
            if let RequestPhase::Arriving(assembly) = whole {
                request.phase = RequestPhase::Waiting(assembly.finish());
                self.waiting[request.priority as usize].push_back(stream);
            }
        }
        Ok(())
    }

    /// The most urgent complete request in the classes that `has_room` allows.
    pub fn take_next(
        &mut self,
        has_room: impl Fn(Priority) -> bool,
    ) -> Option<(StreamId, Priority, Message)> {
        for priority in Priority::ALL {
            let queue = &mut self.waiting[priority as usize];
            if queue.is_empty() || !has_room(priority) {
                continue;
            }
            let stream = queue.pop_front()?;
            let request = self.open.get_mut(&stream).expect("what waits is open");
            if let RequestPhase::Waiting(message) =
                std::mem::replace(&mut request.phase, RequestPhase::InProgress)
            {
                return Some((StreamId(stream), priority, message));
            }
        }
        None
    }

    /// Records that a response is ready. `None` if the request was cancelled.
    pub fn begin_response(
        &mut self,
        stream: u64,
        windows: &mut ReceiveWindows,
    ) -> Option<Priority> {
        let request = self.open.get_mut(&stream)?;
        if !matches!(request.phase, RequestPhase::InProgress) {
            return None;
        }
        request.phase = RequestPhase::Responding;
        windows.release(MessageKind::Request, request.priority, request.charge);
        Some(request.priority)
    }

    /// Records that a response was sent completely.
    pub fn finish_response(&mut self, stream: u64) {
        if let Some(request) = self.open.remove(&stream) {
            self.counts[request.priority as usize] -= 1;
        }
    }

    /// Handles a cancellation by the peer.
    pub fn cancel(
        &mut self,
        is_dialer: bool,
        stream: u64,
        windows: &mut ReceiveWindows,
    ) -> Result<CancelOutcome, WireError> {
        if stream > self.last_stream || stream % 2 != u64::from(!is_dialer) {
            return Err(WireError::Protocol("an end to what did not begin"));
        }
        let Some(request) = self.open.remove(&stream) else { return Ok(CancelOutcome::NoAction) };
        let IncomingRequest { priority, charge, phase } = request;
        self.counts[priority as usize] -= 1;
        match phase {
            RequestPhase::Responding => return Ok(CancelOutcome::Responding(priority)),
            RequestPhase::Waiting(_) => self.waiting[priority as usize].retain(|of| *of != stream),
            RequestPhase::Arriving(_) | RequestPhase::InProgress => {}
        }
        windows.release(MessageKind::Request, priority, charge);
        Ok(if matches!(phase, RequestPhase::InProgress) {
            CancelOutcome::InProgress
        } else {
            CancelOutcome::NoAction
        })
    }

    /// Removes all requests, at the end of the connection, and returns those in progress.
    pub fn drain(&mut self) -> Vec<StreamId> {
        self.waiting.iter_mut().for_each(VecDeque::clear);
        self.counts = [0; 4];
        let in_progress = |(stream, request): (u64, IncomingRequest)| {
            matches!(request.phase, RequestPhase::InProgress).then_some(StreamId(stream))
        };
        std::mem::take(&mut self.open).into_iter().filter_map(in_progress).collect()
    }

    /// Bytes in memory, including requests that the shell has not taken.
    pub fn memory_bytes(&self) -> usize {
        let held = |request: &IncomingRequest| match &request.phase {
            RequestPhase::Arriving(assembly) => assembly.capacity(),
            RequestPhase::Waiting(message) => message.len(),
            RequestPhase::InProgress | RequestPhase::Responding => 0,
        };
        let waiting = self.waiting.iter().map(VecDeque::capacity).sum::<usize>();
        self.open.len() * size_of::<(u64, IncomingRequest)>()
            + waiting * size_of::<u64>()
            + self.open.values().map(held).sum::<usize>()
    }
}
