//! An object with a number that clients increment by conditional writes. Each acknowledged write
//! must count exactly once, whatever else happens.

use std::collections::BTreeMap;

use crate::{client::ClientRequest, rng::Rng};

/// The key of the object.
pub const KEY: &str = "counter";

/// Every fifth value is padded to this length, so that it is stored in blocks. The others are
/// stored inline.
const LONG_VALUE_LEN: usize = 9000;

/// The bounds on the counter's value, from the increments that were sent, acknowledged and refused.
#[derive(Debug, Default)]
pub struct CounterModel {
    /// The number that a client has read last and not incremented yet.
    last_read: BTreeMap<u64, u64>,
    sent: u64,
    acknowledged: u64,
    refused: u64,
}

/// The bytes of the object with this number.
pub fn encode_value(number: u64) -> Vec<u8> {
    let len = if number.is_multiple_of(5) { LONG_VALUE_LEN } else { 1 };
    format!("{number:0len$}").into_bytes()
}

impl CounterModel {
    /// A client's next request: to read the number, or to increment the one that it has read.
    pub fn choose_request(&mut self, client: u64, rng: &mut Rng) -> ClientRequest {
        match self.last_read.remove(&client) {
            Some(number) if !rng.one_in(8) => {
                self.sent += 1;
                ClientRequest::Increment(number)
            }
            Some(_) | None => ClientRequest::ReadCounter,
        }
    }

    /// Records that an increment is sent once more.
    pub fn count_duplicate(&mut self) {
        self.sent += 1;
    }

    /// Records the answer to an increment.
    pub fn record_increment(&mut self, is_acknowledged: bool) {
        if is_acknowledged {
            self.acknowledged += 1;
        } else {
            self.refused += 1;
        }
    }

    /// The least number that a read may show from now on.
    pub fn lower_bound(&self) -> u64 {
        self.acknowledged
    }

    /// Checks a read that began when the lower bound was `least`. `body` is `None` if there is no
    /// object.
    pub fn check_read(
        &mut self,
        client: u64,
        least: u64,
        body: Option<&[u8]>,
    ) -> Result<(), String> {
        let number = match body {
            None => 0,
            Some(body) => {
                let text = std::str::from_utf8(body).map_err(|error| error.to_string())?;
                text.parse().map_err(|_| format!("the counter has {} wrong bytes", body.len()))?
            }
        };
        let most = self.sent - self.refused;
        if !(least..=most).contains(&number) {
            return Err(format!(
                "the counter is {number}, after {least} acknowledged increments and {most} at most"
            ));
        }
        self.last_read.insert(client, number);
        Ok(())
    }
}
