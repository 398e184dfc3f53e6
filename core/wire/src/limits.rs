//! The bounds of a connection and their derivation.
//!
//! The memory that a peer can make this node use, for each connection:
//!
//! | what | bound |
//! |---|---|
//! | before it has proven that it knows the secret | one handshake message ([`HANDSHAKE_MAX`]) and 3 KiB of key state, for [`HANDSHAKE_TIMEOUT`] |
//! | its requests, from their first byte until they are answered | the windows: 37 MiB, or one message of [`MESSAGE_MAX`] in a class if that is more |
//! | its responses, from their first byte until they are taken | the same once more, and only for requests of this node |
//! | streams | [`STREAMS_MAX`] in each class |
//! | responses that it does not read | no request is handed out while a window of them is unsent in its class |
//! | requests that it does not read | [`QUEUE_WINDOWS`] windows in each class; beyond that, callers get [`BusyGuard`](mews_base::error::PeerError::Busy) |
//! | bytes of an incomplete record | [`RECORD_MAX`], in the shell's buffer |

use std::time::Duration;

use mews_base::size::BLOCK_MAX;

/// A record on the wire, including its length field. A more urgent frame waits for at most one
/// record, besides the kernel's buffers: 16 KiB take 13 ms at 10 Mbit/s. Encrypting in pieces of
/// this size costs less than 4 %.
pub const RECORD_MAX: usize = 16 << 10;

/// The smallest maximum that a peer may announce for its records: large enough for the handshake.
pub(super) const RECORD_MIN: usize = 1 << 10;

/// The length field of a record.
pub(super) const LENGTH_FIELD_LEN: usize = 2;

/// A handshake message: two keys, two tags and the hello are 140 bytes; twice that, and room for a
/// longer hello.
pub const HANDSHAKE_MAX: usize = 512;

/// The time limit for the handshake: three round trips of the worst network, a slow board's
/// arithmetic and two retransmissions.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval of pings, which keeps the round-trip time current and the connection alive in
/// routers.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);

/// The time limit for any data after a ping. With [`PING_INTERVAL`], a connection ends after 15 s
/// of silence.
pub const PONG_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest message: the largest block, and a head with a page of rows (at most 1 MiB, and one
/// row with an inline payload beyond that).
pub const MESSAGE_MAX: usize = BLOCK_MAX as usize + (4 << 20);

/// Bytes of messages in flight in each class of [`Priority`](super::Priority), in each direction,
/// for requests and for responses each. A message longer than its window uses all of it, and is
/// sent alone.
///
/// - Control: gossip of a few KiB, sometimes a layout of 4096 partitions (under 100 KiB).
/// - Request: a PUT's row with an inline payload is at most some 20 KiB, a listing's page 1 MiB.
/// - Bulk: at 100 ms of round trip and 30 ms for a sync of the disk, 16 MiB carry 130 MB/s, more
///   than a gigabit line.
/// - Background: more than a fetch asks for, so that rows pass its blocks.
pub const WINDOW_BYTES: [u32; 4] = [1 << 20, 4 << 20, 16 << 20, 16 << 20];

/// The smallest window that a peer may announce.
pub(super) const WINDOW_MIN: u32 = 64 << 10;

/// Open requests in each class with one peer. Request: 256 at 50 ms are 5000 a second. Background:
/// the 128 small blocks of a fetch, and rows. The others: as many as messages of 512 KiB need to
/// fill their windows.
pub const STREAMS_MAX: [u16; 4] = [32, 256, 32, 160];

/// How many windows, and how many times its open streams, a class may queue at the sender. One in
/// flight and one behind it keep the network busy. More would only hide from callers that the peer
/// is slow.
pub const QUEUE_WINDOWS: usize = 2;

/// Messages up to this size go first in their class, and need one frame. Rows and questions are
/// shorter, blocks are longer.
pub const SMALL_MESSAGE_MAX: usize = 4 << 10;

/// Messages up to this size do not wait for longer ones, each of which takes seconds on a
/// household's uplink.
pub const MEDIUM_MESSAGE_MAX: usize = 256 << 10;

/// The timeout of a request that waits while others make progress: a full queue takes five minutes
/// at 1 Mbit/s.
pub const QUEUE_WAIT_MAX: Duration = Duration::from_mins(15);

/// The most bytes that [`poll_output`](super::Connection::poll_output) appends, give or take a
/// record: a socket's usual buffer. More would only delay urgent frames behind bytes that are
/// already encrypted.
pub const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// The initial allocation for a message at most, because the declared length may be false. The
/// buffer then grows with the data. A block of the default size with its head fits, so it is
/// allocated once.
pub(super) const FIRST_ALLOCATION: usize = (1 << 20) + (16 << 10);

/// 2²⁰ records of 16 KiB are 16 GiB, far below where AES-GCM's margins narrow (2²⁴·⁵ full records,
/// RFC 8446 §5.5). Then both ends switch to the next key (Noise §4.2).
pub(super) const RECORDS_PER_KEY: u64 = 1 << 20;
