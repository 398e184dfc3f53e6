//! The sending side: messages queued by class, and the peer's credit for them.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

use super::{
    Message, Priority,
    frame::{BEGIN_FIELDS_LEN, FRAME_HEADER_LEN, Hello, MessageKind, put_begin, put_continuation},
    limits::{MEDIUM_MESSAGE_MAX, SMALL_MESSAGE_MAX},
    pacer::Piece,
    receive::credit_cost,
};

/// A shorter piece of a message is not worth a frame; the record ends instead.
const FRAME_DATA_MIN: usize = 256;

const MEDIUM_FRAMES_PER_LONG: u8 = 7;

struct QueuedMessage {
    kind: MessageKind,
    lane: SizeLane,
    /// Its local id.
    stream: u64,
    /// Its number on the wire. Requests get theirs when they begin, so that the numbers on the wire
    /// increase.
    wire_number: u64,
    begun: bool,
    head: Bytes,
    payload: Bytes,
    lengths: (u32, u32),
}

impl QueuedMessage {
    fn remaining(&self) -> usize {
        self.head.len() + self.payload.len()
    }

    /// Appends a frame with as much data as fits into `room`, header included.
    fn write(&mut self, priority: Priority, out: &mut BytesMut, room: usize) {
        let overhead =
            if self.begun { FRAME_HEADER_LEN } else { FRAME_HEADER_LEN + BEGIN_FIELDS_LEN };
        let data = self.remaining().min(room - overhead);
        if self.begun {
            put_continuation(out, self.kind, self.wire_number, data);
        } else {
            put_begin(out, self.kind, self.wire_number, priority, self.lengths, data);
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
enum SizeLane {
    /// One frame, which goes first.
    Small,
    /// Gets most frames beside a long message.
    Medium,
    Long,
}

impl SizeLane {
    fn of(priority: Priority, message: &Message) -> Self {
        // Background blocks wait for all uploads. Pages of rows cannot, because their timeout is
        // fixed.
        let is_long = match priority {
            Priority::Background => !message.payload.is_empty(),
            Priority::Control | Priority::Request | Priority::Bulk => {
                message.len() > MEDIUM_MESSAGE_MAX
            }
        };
        if is_long {
            Self::Long
        } else if message.len() <= SMALL_MESSAGE_MAX {
            Self::Small
        } else {
            Self::Medium
        }
    }
}

/// What a message carries, for its pacing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cargo {
    Urgent,
    Rows,
    ClientBlock,
    BackgroundBlock,
}

impl Cargo {
    fn of(priority: Priority, lane: SizeLane) -> Self {
        match (priority, lane) {
            (Priority::Control, _) | (_, SizeLane::Small) => Self::Urgent,
            (Priority::Bulk, _) => Self::ClientBlock,
            (Priority::Background, SizeLane::Long) => Self::BackgroundBlock,
            (Priority::Request | Priority::Background, _) => Self::Rows,
        }
    }
}

/// What may be sent now.
#[derive(Clone, Copy)]
pub(super) struct Pieces {
    pub rows: Piece,
    pub client_blocks: Piece,
    pub background_blocks: Piece,
}

impl Pieces {
    pub fn get(self, cargo: Cargo) -> Piece {
        match cargo {
            Cargo::Urgent => Ok(usize::MAX),
            Cargo::Rows => self.rows,
            Cargo::ClientBlock => self.client_blocks,
            Cargo::BackgroundBlock => self.background_blocks,
        }
    }
}

/// Messages that are sent one after the other. If they took turns, they would all end late
/// together.
#[derive(Default)]
struct LaneQueue {
    /// By [`MessageKind`].
    waiting: [VecDeque<QueuedMessage>; 2],
    begun: Option<QueuedMessage>,
    /// The kind that begins next if both could.
    next_kind: usize,
}

/// The messages of one class.
#[derive(Default)]
struct PriorityClass {
    lanes: [LaneQueue; 3],
    /// Bytes not yet written, by kind.
    unsent: [usize; 2],
    /// Frames of medium messages since the last frame of a long message.
    medium_frames: u8,
}

/// The credit and streams that the peer grants to a class.
#[derive(Clone, Copy)]
struct SendAllowance {
    credit: [u32; 2],
    windows: [u32; 2],
    may_open_stream: bool,
}

impl SendAllowance {
    /// The credit for a message, if it may begin now.
    fn find_charge(self, message: &QueuedMessage) -> Option<u32> {
        let charge = credit_cost(message.remaining(), self.windows[message.kind as usize]);
        let is_open = message.kind == MessageKind::Response || self.may_open_stream;
        (is_open && charge <= self.credit[message.kind as usize]).then_some(charge)
    }
}

/// The frame that was just written.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WrittenFrame {
    pub kind: MessageKind,
    pub priority: Priority,
    pub stream: u64,
    /// The number on the wire, if it was the first frame of a request.
    pub wire_number: Option<u64>,
    /// Whether it was the message's last frame.
    pub is_last: bool,
    pub cargo: Cargo,
}

/// All queues of messages to be sent.
pub(super) struct Outbox {
    classes: [PriorityClass; 4],
    /// The peer's limits; `None` before its hello.
    peer_limits: Option<Hello>,
    credit: [[u32; 4]; 2],
    /// Own requests that have begun and whose stream has not ended.
    open_streams: [u16; 4],
    /// The number of the next request: odd from the dialer, even from the acceptor.
    next_wire_number: u64,
    /// Whether the last frame was one of [`Priority::Bulk`].
    was_bulk: bool,
}

impl Outbox {
    pub fn new(is_dialer: bool) -> Self {
        let classes = std::array::from_fn(|_| PriorityClass::default());
        let next_wire_number = if is_dialer { 1 } else { 2 };
        Self {
            classes,
            peer_limits: None,
            credit: [[0; 4]; 2],
            open_streams: [0; 4],
            next_wire_number,
            was_bulk: false,
        }
    }

    pub fn set_peer_limits(&mut self, peer: Hello) {
        self.credit = peer.windows;
        self.peer_limits = Some(peer);
    }

    /// The most plain bytes in a record; `overhead` is the length of its length field and tag.
    pub fn record_capacity(&self, record_max: usize, overhead: usize) -> usize {
        self.peer_limits
            .as_ref()
            .map_or(0, |peer| record_max.min(usize::from(peer.record_max)) - overhead)
    }

    /// Queues a message. Its parts must be shorter than 4 GiB, which the connection has checked.
    pub fn push(&mut self, kind: MessageKind, stream: u64, priority: Priority, message: Message) {
        debug_assert!(message.len() <= super::limits::MESSAGE_MAX);
        let length = |part: &Bytes| u32::try_from(part.len()).expect("below MESSAGE_MAX");
        let lengths = (length(&message.head), length(&message.payload));
        let lane = SizeLane::of(priority, &message);
        let Message { head, payload } = message;
        let out = QueuedMessage {
            kind,
            lane,
            stream,
            wire_number: stream,
            begun: false,
            head,
            payload,
            lengths,
        };
        let class = &mut self.classes[priority as usize];
        class.unsent[kind as usize] += out.remaining();
        class.lanes[lane as usize].waiting[kind as usize].push_back(out);
    }

    /// Bytes of a kind and class that are not yet written.
    pub fn unsent(&self, kind: MessageKind, priority: Priority) -> usize {
        self.classes[priority as usize].unsent[kind as usize]
    }

    /// The cargo of each lane with messages that are not small.
    pub fn list_waiting(&self) -> impl Iterator<Item = Cargo> {
        let classes = Priority::ALL.into_iter().zip(&self.classes);
        classes.filter(|(_, class)| class.unsent != [0; 2]).flat_map(|(priority, class)| {
            [SizeLane::Medium, SizeLane::Long].into_iter().filter_map(move |lane| {
                let LaneQueue { begun, waiting, .. } = &class.lanes[lane as usize];
                let is_used = begun.is_some() || waiting.iter().any(|queue| !queue.is_empty());
                is_used.then(|| Cargo::of(priority, lane))
            })
        })
    }

    /// Drops the unsent rest of a message.
    pub fn remove_message(&mut self, kind: MessageKind, priority: Priority, stream: u64) {
        let class = &mut self.classes[priority as usize];
        let is_match = |out: &QueuedMessage| out.kind == kind && out.stream == stream;
        // Queues are short: two windows, and twice the open streams.
        let taken = class.lanes.iter_mut().find_map(|lane| {
            let waiting = &mut lane.waiting[kind as usize];
            let at = waiting.iter().position(is_match);
            at.and_then(|at| waiting.remove(at)).or_else(|| lane.begun.take_if(|out| is_match(out)))
        });
        class.unsent[kind as usize] -= taken.map_or(0, |out| out.remaining());
    }

    /// Bytes in memory: the messages, and the capacity of the queues.
    pub fn memory_bytes(&self) -> usize {
        let class = |class: &PriorityClass| {
            let queues = class.lanes.iter().flat_map(|lane| &lane.waiting);
            let places = queues.map(VecDeque::capacity).sum::<usize>();
            places * size_of::<QueuedMessage>() + class.unsent.iter().sum::<usize>()
        };
        self.classes.iter().map(class).sum()
    }

    /// Records the end of a stream that this end has begun.
    pub fn end_stream(&mut self, priority: Priority) {
        self.open_streams[priority as usize] -= 1;
    }

    /// Adds credit from the peer. False if it exceeds the window.
    #[must_use]
    pub fn add_credit(&mut self, kind: MessageKind, priority: Priority, bytes: u32) -> bool {
        let window = self
            .peer_limits
            .as_ref()
            .map_or(0, |peer| peer.windows[kind as usize][priority as usize]);
        let credit = &mut self.credit[kind as usize][priority as usize];
        match credit.checked_add(bytes) {
            Some(sum) if sum <= window => {
                *credit = sum;
                true
            }
            _ => false,
        }
    }

    /// Appends the most urgent frame that has credit, of at most `room` bytes with its header.
    /// `None` if there is none, or if it fits better into the next record. `is_record_empty` means
    /// that this record is still empty.
    pub fn write_frame(
        &mut self,
        out: &mut BytesMut,
        room: usize,
        is_record_empty: bool,
        pieces: Pieces,
    ) -> Option<WrittenFrame> {
        use Priority::{Background, Bulk, Control, Request};
        // Background messages that are not long take turns with uploads, or they would time out
        // behind them.
        let early = self.was_bulk.then_some((Background, false));
        let order = [(Control, true), (Request, true)].into_iter().chain(early);
        let mut order = order.chain([(Bulk, true), (Background, true)]);
        let peer = self.peer_limits.as_ref()?;
        let (priority, (mut message, charged)) = order.find_map(|(priority, may_be_long)| {
            let class = priority as usize;
            let allowance = SendAllowance {
                credit: self.credit.map(|credit| credit[class]),
                windows: peer.windows.map(|windows| windows[class]),
                may_open_stream: self.open_streams[class] < peer.streams[class],
            };
            let is_open = |lane| pieces.get(Cargo::of(priority, lane)).is_ok();
            let open_lanes = (is_open(SizeLane::Medium), may_be_long && is_open(SizeLane::Long));
            Some((priority, self.classes[class].take_next(allowance, open_lanes)?))
        })?;
        let class = &mut self.classes[priority as usize];
        let whole = FRAME_HEADER_LEN + BEGIN_FIELDS_LEN + message.remaining();
        let enough = whole <= room
            || (message.remaining() > SMALL_MESSAGE_MAX
                && room >= FRAME_HEADER_LEN + BEGIN_FIELDS_LEN + FRAME_DATA_MIN);
        if !enough && !is_record_empty {
            class.put_back(message);
            return None;
        }
        let mut wire_number = None;
        if !message.begun {
            self.credit[message.kind as usize][priority as usize] -= charged;
            class.lanes[message.lane as usize].next_kind = 1 - message.kind as usize;
            if message.kind == MessageKind::Request {
                self.open_streams[priority as usize] += 1;
                message.wire_number = self.next_wire_number;
                wire_number = Some(self.next_wire_number);
                self.next_wire_number += 2;
            }
        }
        let before = message.remaining();
        let cargo = Cargo::of(priority, message.lane);
        message.write(priority, out, room.min(pieces.get(cargo).unwrap_or(room)));
        class.unsent[message.kind as usize] -= before - message.remaining();
        match message.lane {
            SizeLane::Small => {}
            SizeLane::Medium => class.medium_frames = class.medium_frames.saturating_add(1),
            SizeLane::Long => class.medium_frames = 0,
        }
        if matches!(priority, Bulk | Background) {
            self.was_bulk = priority == Bulk;
        }
        let is_last = message.remaining() == 0;
        let kind = message.kind;
        let stream = message.stream;
        let written = WrittenFrame { kind, priority, stream, wire_number, is_last, cargo };
        if !is_last {
            class.put_back(message);
        }
        Some(written)
    }
}

impl PriorityClass {
    /// Takes the message whose frame is next, with the credit for its beginning.
    fn take_next(
        &mut self,
        allowance: SendAllowance,
        (may_be_medium, may_be_long): (bool, bool),
    ) -> Option<(QueuedMessage, u32)> {
        let [small, medium, long] = &mut self.lanes;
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
        let mut take_medium = || may_be_medium.then(|| medium.take_next(left)).flatten();
        let mut take_long = || may_be_long.then(|| long.take_next(allowance)).flatten();
        if self.medium_frames >= MEDIUM_FRAMES_PER_LONG {
            take_long().or_else(take_medium)
        } else {
            take_medium().or_else(take_long)
        }
    }

    fn put_back(&mut self, out: QueuedMessage) {
        let lane = &mut self.lanes[out.lane as usize];
        if out.begun {
            lane.begun = Some(out);
        } else {
            lane.waiting[out.kind as usize].push_front(out);
        }
    }
}

impl LaneQueue {
    fn take_next(&mut self, allowance: SendAllowance) -> Option<(QueuedMessage, u32)> {
        if let Some(begun) = self.begun.take() {
            return Some((begun, 0));
        }
        [self.next_kind, 1 - self.next_kind].into_iter().find_map(|kind| {
            let charge = allowance.find_charge(self.waiting[kind].front()?)?;
            Some((self.waiting[kind].pop_front()?, charge))
        })
    }
}
