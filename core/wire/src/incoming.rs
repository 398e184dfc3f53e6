//! The peer's requests, from their first byte until their response has been sent.

use std::collections::{BTreeMap, VecDeque};

use super::{
    Message, Priority, StreamId, WireError,
    frame::Kind,
    limits::STREAMS,
    receive::{Assembly, Windows},
};

struct Serve {
    priority: Priority,
    charge: u32,
    phase: Phase,
}

enum Phase {
    /// Incomplete.
    Arriving(Assembly),
    /// In the queue for the shell.
    Waiting(Message),
    /// The shell has it. Its credit stays charged, because the message is still in memory.
    Handed,
    Answering,
}

pub(super) struct Served {
    /// The highest stream that the peer has opened. It increases by two, from 1 if the peer dialled, else from 2.
    last: u64,
    open: BTreeMap<u64, Serve>,
    waiting: [VecDeque<u64>; 4],
    counts: [u16; 4],
}

/// The effect of a cancellation by the peer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cancelled {
    /// Nothing to do: the shell has not seen the request, or the response was sent.
    Unseen,
    Handed,
    Answering(Priority),
}

impl Served {
    pub fn new() -> Self {
        let waiting = std::array::from_fn(|_| VecDeque::new());
        Self { last: 0, open: BTreeMap::new(), waiting, counts: [0; 4] }
    }

    /// If this end is the dialer, the peer's stream numbers are even.
    pub fn request(
        &mut self,
        dialer: bool,
        stream: u64,
        priority: Priority,
        (head, payload): (u32, u32),
        data: &[u8],
        windows: &mut Windows,
    ) -> Result<(), WireError> {
        if stream <= self.last || stream % 2 != u64::from(!dialer) {
            return Err(WireError::Protocol("a stream that cannot begin"));
        }
        if self.counts[priority as usize] >= STREAMS[priority as usize] {
            return Err(WireError::Protocol("more streams than may be open"));
        }
        let charge = windows.take(Kind::Request, priority, head as usize + payload as usize)?;
        let assembly = Assembly::new(head, payload)?;
        self.last = stream;
        self.counts[priority as usize] += 1;
        self.open.insert(stream, Serve { priority, charge, phase: Phase::Arriving(assembly) });
        self.more(stream, data)
    }

    /// The class of a request, while it is open.
    pub fn find_priority(&self, stream: u64) -> Option<Priority> {
        self.open.get(&stream).map(|serve| serve.priority)
    }

    /// Whether a request has begun, and more of it is due.
    pub fn is_arriving(&self, stream: u64) -> bool {
        self.open.get(&stream).is_some_and(|serve| matches!(serve.phase, Phase::Arriving(_)))
    }

    pub fn more(&mut self, stream: u64, data: &[u8]) -> Result<(), WireError> {
        const STRAY: WireError = WireError::Protocol("bytes for a request that is not arriving");
        let serve = self.open.get_mut(&stream).ok_or(STRAY)?;
        let Phase::Arriving(assembly) = &mut serve.phase else { return Err(STRAY) };
        if assembly.push(data)? {
            let whole = std::mem::replace(&mut serve.phase, Phase::Handed);
            if let Phase::Arriving(assembly) = whole {
                serve.phase = Phase::Waiting(assembly.finish());
                self.waiting[serve.priority as usize].push_back(stream);
            }
        }
        Ok(())
    }

    /// The most urgent complete request in the classes that `may` allows.
    pub fn next(
        &mut self,
        may: impl Fn(Priority) -> bool,
    ) -> Option<(StreamId, Priority, Message)> {
        for priority in Priority::ALL {
            let queue = &mut self.waiting[priority as usize];
            if queue.is_empty() || !may(priority) {
                continue;
            }
            let stream = queue.pop_front()?;
            let serve = self.open.get_mut(&stream).expect("what waits is open");
            if let Phase::Waiting(message) = std::mem::replace(&mut serve.phase, Phase::Handed) {
                return Some((StreamId(stream), priority, message));
            }
        }
        None
    }

    /// Records that a response is ready. `None` if the request was cancelled.
    pub fn respond(&mut self, stream: u64, windows: &mut Windows) -> Option<Priority> {
        let serve = self.open.get_mut(&stream)?;
        if !matches!(serve.phase, Phase::Handed) {
            return None;
        }
        serve.phase = Phase::Answering;
        windows.give_back(Kind::Request, serve.priority, serve.charge);
        Some(serve.priority)
    }

    /// Records that a response was sent completely.
    pub fn answered(&mut self, stream: u64) {
        if let Some(serve) = self.open.remove(&stream) {
            self.counts[serve.priority as usize] -= 1;
        }
    }

    /// Handles a cancellation by the peer.
    pub fn cancel(
        &mut self,
        dialer: bool,
        stream: u64,
        windows: &mut Windows,
    ) -> Result<Cancelled, WireError> {
        if stream > self.last || stream % 2 != u64::from(!dialer) {
            return Err(WireError::Protocol("an end to what did not begin"));
        }
        let Some(serve) = self.open.remove(&stream) else { return Ok(Cancelled::Unseen) };
        let Serve { priority, charge, phase } = serve;
        self.counts[priority as usize] -= 1;
        match phase {
            Phase::Answering => return Ok(Cancelled::Answering(priority)),
            Phase::Waiting(_) => self.waiting[priority as usize].retain(|of| *of != stream),
            Phase::Arriving(_) | Phase::Handed => {}
        }
        windows.give_back(Kind::Request, priority, charge);
        Ok(if matches!(phase, Phase::Handed) { Cancelled::Handed } else { Cancelled::Unseen })
    }

    /// Removes all requests, at the end of the connection, and returns those in progress.
    pub fn drain(&mut self) -> Vec<StreamId> {
        self.waiting.iter_mut().for_each(VecDeque::clear);
        self.counts = [0; 4];
        let handed = |(stream, serve): (u64, Serve)| {
            matches!(serve.phase, Phase::Handed).then_some(StreamId(stream))
        };
        std::mem::take(&mut self.open).into_iter().filter_map(handed).collect()
    }

    /// Bytes in memory, including requests that the shell has not taken.
    pub fn footprint(&self) -> usize {
        let held = |serve: &Serve| match &serve.phase {
            Phase::Arriving(assembly) => assembly.capacity(),
            Phase::Waiting(message) => message.len(),
            Phase::Handed | Phase::Answering => 0,
        };
        let waiting = self.waiting.iter().map(VecDeque::capacity).sum::<usize>();
        self.open.len() * size_of::<(u64, Serve)>()
            + waiting * size_of::<u64>()
            + self.open.values().map(held).sum::<usize>()
    }
}
