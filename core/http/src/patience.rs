//! Keeps boto3 and the AWS CLI waiting behind a slow uplink, or for memory.
//!
//! They send ten parts at once, and give up on each after a minute of silence. A thin line cannot
//! keep ten parts moving. But they send no body while the answer to `Expect: 100-continue` is
//! arriving, and each byte of an answer renews their timeout. All answers begin with `HTTP/1.1 `,
//! so the server sends that ahead, byte by byte, and then further spaces. RFC 9112 §4 lets a client
//! accept those, and Python does.
//!
//! Header fields of a `100 Continue` cannot serve for that: botocore loops for ever if the
//! connection ends among them.

use std::time::Duration;

use crate::{RequestHead, check::expects_continue};

const STATUS_PREFIX: &[u8] = b"HTTP/1.1 ";

/// botocore sends its body after a second without an answer.
pub const FIRST_HEARTBEAT: Duration = Duration::from_millis(300);
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);

/// An hour of heartbeats. After that, the client's own timeout applies again.
const HEARTBEATS_MAX: usize = 900;

/// Whether the request comes directly from botocore's own HTTP client, which waits for
/// `100 Continue`.
pub fn is_patient(head: &RequestHead) -> bool {
    let is_named = |name: &&str| {
        let agent = head.get("user-agent").unwrap_or_default();
        agent.windows(name.len()).any(|part| part.eq_ignore_ascii_case(name.as_bytes()))
    };
    expects_continue(head)
        && ["botocore/", "aws-cli/"].iter().any(is_named)
        && !["aiobotocore", "CRTS3NativeClient"].iter().any(is_named)
        && !head.is_proxied()
}

/// The bytes that were sent ahead of a connection's next status line.
#[derive(Debug, Default)]
pub struct Heartbeats {
    sent: usize,
}

impl Heartbeats {
    pub fn next_byte(&self) -> Option<u8> {
        (self.sent < HEARTBEATS_MAX).then(|| *STATUS_PREFIX.get(self.sent).unwrap_or(&b' '))
    }

    pub fn record_sent(&mut self, count: usize) {
        self.sent += count;
    }

    /// The number of bytes to omit from the status line that is now written, if any.
    pub fn take_overlap(&mut self) -> Option<usize> {
        (self.sent > 0).then(|| std::mem::take(&mut self.sent).min(STATUS_PREFIX.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{ParsedHead, Version, check_head};

    #[test]
    fn heartbeats_become_part_of_each_status_line() {
        let mut heartbeats = Heartbeats::default();
        for (count, spaces) in [(3, 1), (0, 1), (9, 1), (11, 3), (5000, HEARTBEATS_MAX - 8)] {
            let mut line = String::new();
            for _ in 0..count {
                let Some(byte) = heartbeats.next_byte() else { break };
                line.push(byte.into());
                heartbeats.record_sent(1);
            }
            line += &"HTTP/1.1 200 OK"[heartbeats.take_overlap().unwrap_or(0)..];
            assert_eq!(line, format!("HTTP/1.1{}200 OK", " ".repeat(spaces)));
        }
    }

    #[test]
    fn only_botocore_without_a_proxy_is_patient() {
        let boto = "Boto3/1.40.0 Botocore/1.40.0";
        let expect = ("expect", "100-continue");
        let cases: [(_, &[_], _); 6] = [
            (boto, &[expect], true),
            ("aws-cli/2.27.0 md/awscrt#0.26.1", &[expect], true),
            (boto, &[], false),
            (boto, &[expect, ("x-forwarded-for", "192.0.2.1")], false),
            ("aiobotocore/2.22.0 botocore/1.37.3", &[expect], false),
            ("rclone/v1.69.0", &[expect], false),
        ];
        for (agent, more, expected) in cases {
            let fields = [&[("host", "h"), ("user-agent", agent)], more].concat().into_iter();
            let checked = check_head(ParsedHead {
                method: "PUT",
                target: b"/",
                version: Version::Http11,
                headers: fields.map(|(name, value)| (name.to_owned(), value.into())).collect(),
                peer: String::new(),
                is_secure: false,
            });
            assert_eq!(is_patient(&checked.unwrap().0), expected, "{agent} {more:?}");
        }
    }
}
