//! The reasons for which a node cuts a request or an unanswered connection. Only the trace shows
//! them.

use mews_http::reject::Reject;

pub const DOWNLOAD_LIMIT: Reject = Reject::new(
    503,
    "The node reached its limit of downloads, and closed this one because its client had read \
     nothing for at least 10 seconds.",
);

pub const VISITOR_LIMIT: Reject = Reject::new(
    503,
    "The node reached its limit of connections to websites, and closed this one for a new visitor.",
);

pub const CONNECTION_LIMIT: Reject = Reject::new(
    503,
    "The node reached the limit of connections to this port, and closed this one for a new client.",
);

pub const HEAD_TIMEOUT: Reject =
    Reject::new(408, "The node closed the connection because no complete request arrived in time.");

pub const WRITE_TIMEOUT: Reject = Reject::new(
    408,
    "The node closed the connection because its client had stopped reading the response.",
);

pub const STALLED_UPLOAD: Reject =
    Reject::new(408, "The node closed this stalled upload because others waited for its memory.");
