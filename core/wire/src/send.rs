//! The sending side: messages queued by class, and the peer's credit for them.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

use super::{
    Message, Priority,
    frame::{BEGIN, HEADER, Hello, Kind, put_begin, put_more},
    limits::{SHORT, SMALL},
    receive::charge,
};

/// A shorter piece of a message is not worth a frame; the record ends instead.
const PIECE_MIN: usize = 256;

const SHORT_SHARE: u8 = 7;

struct Out {
    kind: Kind,
    lane: Lane,
    /// Its local id.
    stream: u64,
    /// Its number on the wire. Requests get theirs when they begin, so that the numbers on the wire increase.
    number: u64,
    begun: bool,
    head: Bytes,
    payload: Bytes,
    lengths: (u32, u32),
}

impl Out {
    fn left(&self) -> usize {
        self.head.len() + self.payload.len()
    }

    /// Appends a frame with as much data as fits into `room`, header included.
    fn write(&mut self, priority: Priority, out: &mut BytesMut, room: usize) {
        let around = if self.begun { HEADER } else { HEADER + BEGIN };
        let data = self.left().min(room - around);
        if self.begun {
            put_more(out, self.kind, self.number, data);
        } else {
            put_begin(out, self.kind, self.number, priority, self.lengths, data);
            self.begun = true;
        }
        let of_head = data.min(self.head.len());
        for (part, len) in [(&mut self.head, of_head), (&mut self.payload, data - of_head)] {
            out.extend_from_slice(&part[..len]);
            part.advance(len);
        }
    }
}

/// How a message shares the line with others of its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    /// One frame, which goes first.
    Small,
    /// Gets most frames beside a long message.
    Short,
    Long,
}

impl Lane {
    fn of(priority: Priority, message: &Message) -> Self {
        // Background blocks wait for all uploads. Pages of rows cannot, because their timeout is fixed.
        let is_long = match priority {
            Priority::Background => !message.payload.is_empty(),
            Priority::Control | Priority::Request | Priority::Bulk => message.len() > SHORT,
        };
        if message.len() <= SMALL {
            Self::Small
        } else if is_long {
            Self::Long
        } else {
            Self::Short
        }
    }
}

/// Messages that are sent one after the other. If they took turns, they would all end late together.
#[derive(Default)]
struct Queue {
    /// By [`Kind`].
    waiting: [VecDeque<Out>; 2],
    begun: Option<Out>,
    /// The kind that begins next if both could.
    turn: usize,
}

/// The messages of one class.
#[derive(Default)]
struct Class {
    lanes: [Queue; 3],
    /// Bytes not yet written, by kind.
    unsent: [usize; 2],
    /// Frames of medium messages since the last frame of a long message.
    short_frames: u8,
}

/// The credit and streams that the peer grants to a class.
#[derive(Clone, Copy)]
struct Allowance {
    credit: [u32; 2],
    windows: [u32; 2],
    may_ask: bool,
}

impl Allowance {
    /// The credit for a message, if it may begin now.
    fn find_charge(self, message: &Out) -> Option<u32> {
        let charge = charge(message.left(), self.windows[message.kind as usize]);
        let is_open = message.kind == Kind::Response || self.may_ask;
        (is_open && charge <= self.credit[message.kind as usize]).then_some(charge)
    }
}

/// The frame that was just written.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub kind: Kind,
    pub priority: Priority,
    pub stream: u64,
    /// The number on the wire, if it was the first frame of a request.
    pub began: Option<u64>,
    /// Whether it was the message's last frame.
    pub ended: bool,
    /// The bytes of a background block in it.
    pub throttled: usize,
}

/// All queues of messages to be sent.
pub(super) struct Outbox {
    classes: [Class; 4],
    /// The peer's limits; `None` before its hello.
    peer: Option<Hello>,
    credit: [[u32; 4]; 2],
    /// Own requests that have begun and whose stream has not ended.
    open: [u16; 4],
    /// The number of the next request: odd from the dialer, even from the acceptor.
    next: u64,
    /// Whether the last frame was one of [`Priority::Bulk`].
    was_bulk: bool,
}

impl Outbox {
    pub fn new(dialer: bool) -> Self {
        let classes = std::array::from_fn(|_| Class::default());
        let next = if dialer { 1 } else { 2 };
        Self { classes, peer: None, credit: [[0; 4]; 2], open: [0; 4], next, was_bulk: false }
    }

    pub fn open(&mut self, peer: Hello) {
        self.credit = peer.windows;
        self.peer = Some(peer);
    }

    /// The most plain bytes in a record; `around` is the length of its length field and tag.
    pub fn record(&self, most: usize, around: usize) -> usize {
        self.peer.as_ref().map_or(0, |peer| most.min(usize::from(peer.record)) - around)
    }

    /// Queues a message. Its parts must be shorter than 4 GiB, which the connection has checked.
    pub fn push(&mut self, kind: Kind, stream: u64, priority: Priority, message: Message) {
        debug_assert!(message.len() <= super::limits::MESSAGE_MAX);
        let length = |part: &Bytes| u32::try_from(part.len()).expect("below MESSAGE_MAX");
        let lengths = (length(&message.head), length(&message.payload));
        let lane = Lane::of(priority, &message);
        let Message { head, payload } = message;
        let out = Out { kind, lane, stream, number: stream, begun: false, head, payload, lengths };
        let class = &mut self.classes[priority as usize];
        class.unsent[kind as usize] += out.left();
        class.lanes[lane as usize].waiting[kind as usize].push_back(out);
    }

    /// Bytes of a kind and class that are not yet written.
    pub fn unsent(&self, kind: Kind, priority: Priority) -> usize {
        self.classes[priority as usize].unsent[kind as usize]
    }

    /// Drops the unsent rest of a message.
    pub fn take_back(&mut self, kind: Kind, priority: Priority, stream: u64) {
        let class = &mut self.classes[priority as usize];
        let is_it = |out: &Out| out.kind == kind && out.stream == stream;
        // Queues are short: two windows, and twice the open streams.
        let taken = class.lanes.iter_mut().find_map(|lane| {
            let waiting = &mut lane.waiting[kind as usize];
            let at = waiting.iter().position(is_it);
            at.and_then(|at| waiting.remove(at)).or_else(|| lane.begun.take_if(|out| is_it(out)))
        });
        class.unsent[kind as usize] -= taken.map_or(0, |out| out.left());
    }

    /// Bytes in memory: the messages, and the capacity of the queues.
    pub fn footprint(&self) -> usize {
        let class = |class: &Class| {
            let queues = class.lanes.iter().flat_map(|lane| &lane.waiting);
            let places = queues.map(VecDeque::capacity).sum::<usize>();
            places * size_of::<Out>() + class.unsent.iter().sum::<usize>()
        };
        self.classes.iter().map(class).sum()
    }

    /// Records the end of a stream that this end has begun.
    pub fn end(&mut self, priority: Priority) {
        self.open[priority as usize] -= 1;
    }

    /// Adds credit from the peer. False if it exceeds the window.
    #[must_use]
    pub fn give(&mut self, kind: Kind, priority: Priority, bytes: u32) -> bool {
        let window =
            self.peer.as_ref().map_or(0, |peer| peer.windows[kind as usize][priority as usize]);
        let credit = &mut self.credit[kind as usize][priority as usize];
        match credit.checked_add(bytes) {
            Some(sum) if sum <= window => {
                *credit = sum;
                true
            }
            _ => false,
        }
    }

    /// Appends the most urgent frame that has credit, of at most `room` bytes with its header. `None` if there is none,
    /// or if it fits better into the next record. `fresh` means that this record is still empty. Background
    /// blocks wait unless `is_throttle_open`.
    pub fn write(
        &mut self,
        out: &mut BytesMut,
        room: usize,
        fresh: bool,
        is_throttle_open: bool,
    ) -> Option<Written> {
        use Priority::{Background, Bulk, Control, Request};
        // Background messages that are not long take turns with uploads, or they would time out behind them.
        let early = self.was_bulk.then_some((Background, false));
        let order = [(Control, true), (Request, true)].into_iter().chain(early);
        let mut order = order.chain([(Bulk, true), (Background, is_throttle_open)]);
        let peer = self.peer.as_ref()?;
        let (priority, (mut message, charged)) = order.find_map(|(priority, may_be_long)| {
            let class = priority as usize;
            let allowance = Allowance {
                credit: self.credit.map(|credit| credit[class]),
                windows: peer.windows.map(|windows| windows[class]),
                may_ask: self.open[class] < peer.streams[class],
            };
            Some((priority, self.classes[class].take_next(allowance, may_be_long)?))
        })?;
        let class = &mut self.classes[priority as usize];
        let whole = HEADER + BEGIN + message.left();
        let enough =
            whole <= room || (message.left() > SMALL && room >= HEADER + BEGIN + PIECE_MIN);
        if !enough && !fresh {
            class.put_back(message);
            return None;
        }
        let mut began = None;
        if !message.begun {
            self.credit[message.kind as usize][priority as usize] -= charged;
            class.lanes[message.lane as usize].turn = 1 - message.kind as usize;
            if message.kind == Kind::Request {
                self.open[priority as usize] += 1;
                message.number = self.next;
                began = Some(self.next);
                self.next += 2;
            }
        }
        let before = message.left();
        message.write(priority, out, room);
        class.unsent[message.kind as usize] -= before - message.left();
        match message.lane {
            Lane::Small => {}
            Lane::Short => class.short_frames = class.short_frames.saturating_add(1),
            Lane::Long => class.short_frames = 0,
        }
        if matches!(priority, Bulk | Background) {
            self.was_bulk = priority == Bulk;
        }
        let ended = message.left() == 0;
        let is_throttled = priority == Background && message.lane == Lane::Long;
        let throttled = if is_throttled { before - message.left() } else { 0 };
        let (kind, stream) = (message.kind, message.stream);
        let written = Written { kind, priority, stream, began, ended, throttled };
        if !ended {
            class.put_back(message);
        }
        Some(written)
    }
}

impl Class {
    /// Takes the message whose frame is next, with the credit for its beginning.
    fn take_next(&mut self, allowance: Allowance, may_be_long: bool) -> Option<(Out, u32)> {
        let [small, short, long] = &mut self.lanes;
        if let Some(next) = small.take_next(allowance) {
            return Some(next);
        }
        // Reserve the credit for a waiting long message: it may need the whole window.
        let mut left = allowance;
        for first in long.waiting.iter().filter_map(VecDeque::front) {
            if long.begun.is_none() && allowance.find_charge(first).is_none() {
                left.credit[first.kind as usize] = 0;
            }
        }
        let mut take_long = || may_be_long.then(|| long.take_next(allowance)).flatten();
        if self.short_frames >= SHORT_SHARE {
            take_long().or_else(|| short.take_next(left))
        } else {
            short.take_next(left).or_else(take_long)
        }
    }

    fn put_back(&mut self, out: Out) {
        let lane = &mut self.lanes[out.lane as usize];
        if out.begun {
            lane.begun = Some(out);
        } else {
            lane.waiting[out.kind as usize].push_front(out);
        }
    }
}

impl Queue {
    fn take_next(&mut self, allowance: Allowance) -> Option<(Out, u32)> {
        if let Some(begun) = self.begun.take() {
            return Some((begun, 0));
        }
        [self.turn, 1 - self.turn].into_iter().find_map(|kind| {
            let charge = allowance.find_charge(self.waiting[kind].front()?)?;
            Some((self.waiting[kind].pop_front()?, charge))
        })
    }
}
