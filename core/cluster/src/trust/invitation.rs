//! Invitations, their tokens, and the messages of a join.

use std::{collections::BTreeMap, str::FromStr, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mews_base::{
    date,
    id::{ClusterId, NodeId},
    level::{FULL_STOP_ADVICE, Level},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};

use super::{Keyring, Secret};
use crate::{
    cbor::is_default, node::Contact, options::StoreOptions, placement::layout::Role,
    view::EncryptionKey,
};

const TOKEN_PREFIX: &str = mews_base::secret::INVITATION_PREFIX;
const CHECKSUM_LEN: usize = 4;

/// Clocks that differ by less are no reason for a refusal.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(1);

/// The longest host name of Linux.
const NAME_LEN_MAX: usize = 64;

/// All that a new node needs to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// The inviting node.
    pub node: NodeId,
    pub address: String,
    pub secret: Secret,
}

impl JoinToken {
    pub fn encode(&self) -> String {
        let mut bytes = [&self.node.0, &self.secret.0, self.address.as_bytes()].concat();
        let hash = blake3::hash(&bytes);
        bytes.extend(&hash.as_bytes()[..CHECKSUM_LEN]);
        format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// The [`Invitation::id`].
    pub fn id(&self) -> String {
        derive_id(self.secret)
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_LEN>()?;
        let (node, rest) = body.split_first_chunk()?;
        let (secret, address) = rest.split_first_chunk()?;
        let Contact { address, .. } = str::from_utf8(address).ok()?.parse().ok()?;
        let token = Self { node: NodeId(*node), address, secret: Secret(*secret) };
        blake3::hash(body).as_bytes().starts_with(checksum).then_some(token)
    }
}

impl FromStr for JoinToken {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Mail programs break long lines, and `docker --env-file` keeps quotes.
        let text = text.replace(|c: char| c.is_whitespace() || "\"'\u{feff}".contains(c), "");
        let encoded = text
            .strip_prefix(TOKEN_PREFIX)
            .ok_or("the token must begin with mews1-; get one with `mews node invite`")?;
        Self::decode(encoded).ok_or("the token is incomplete or mistyped; copy it again")
    }
}

fn derive_id(secret: Secret) -> String {
    hex::encode(&blake3::derive_key("Mews 2026 ID of an invitation", &secret.0)[..4])
}

/// Checks the name of a new node, which becomes part of messages and commands.
pub fn check_node_name(name: &str) -> Result<(), String> {
    let is_valid = name.len() <= NAME_LEN_MAX
        && name.starts_with(char::is_alphanumeric)
        && name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    is_valid.ok_or_else(|| {
        format!(
            "{name:?} cannot name a node; choose up to {NAME_LEN_MAX} letters, digits, dots and \
             hyphens with --name"
        )
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub secret: Secret,
    pub created: Timestamp,
    pub expires: Timestamp,
    pub nodes_max: u16,
    /// The nodes that it has admitted, with their names.
    pub guests: BTreeMap<NodeId, String>,
    /// The node whose place its guest takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Predecessor>,
}

/// A node that a new one replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub node: NodeId,
    /// `None` if the inviting node has never learned it.
    pub name: Option<String>,
    /// Its last one. The new node inherits all of it but the capacity.
    pub role: Role,
}

impl Invitation {
    /// Its name in commands, which does not reveal the token.
    pub fn id(&self) -> String {
        derive_id(self.secret)
    }

    /// Whether it admits a further node.
    pub fn is_open(&self, now: Timestamp) -> bool {
        self.check_open(now, now).is_ok()
    }

    /// The number of nodes that it still admits.
    pub fn count_open_places(&self, now: Timestamp) -> usize {
        if self.is_open(now) { usize::from(self.nodes_max) - self.guests.len() } else { 0 }
    }

    /// Fails with the message for a new node, whose clock shows `theirs`.
    pub(crate) fn check_open(&self, now: Timestamp, theirs: Timestamp) -> Result<(), String> {
        const REMEDY: &str = "Get a new one with `mews node invite`";
        // A board without a battery starts in the past, which must not prolong a token.
        let is_valid = |at| (self.created.before(CLOCK_TOLERANCE)..self.expires).contains(&at);
        let format_time = |at| format!("{:.16} UTC", date::to_iso8601(at).replace('T', " "));
        if self.guests.len() >= self.nodes_max.into() {
            let names = Vec::from_iter(self.guests.values().cloned()).join(", ");
            Err(format!("the token is used up by {names}. {REMEDY}"))
        } else if is_valid(now) {
            Ok(())
        } else if now < self.created || now.max(theirs) > now.min(theirs).after(CLOCK_TOLERANCE) {
            let [now, theirs] = [now, theirs].map(format_time);
            Err(format!(
                "the token is not valid by the clock of the inviting node, which shows {now}; this \
                 machine shows {theirs}. Correct the wrong clock, for example with NTP. {REMEDY} \
                 if this error remains"
            ))
        } else {
            Err(format!("the token expired at {}. {REMEDY}", format_time(self.expires)))
        }
    }
}

/// The only request of a node that has connected with the secret of an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub name: String,
    /// The operator has chosen the name, so it also counts for the successor of another node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_name_chosen: bool,
    pub clock: Timestamp,
    /// The cluster of its layout, or else of its database.
    pub cluster: Option<ClusterId>,
    /// It has no layout, and its database is a restored snapshot.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_restored: bool,
}

/// Why no node may join a cluster whose level is outdated. The new node would refuse the members
/// that are not upgraded, and the layout change that gives it its role would wait for ever.
pub fn explain_unfinished_upgrade() -> String {
    format!(
        "the cluster has yet to be upgraded to {}, which this node runs. First {FULL_STOP_ADVICE}. \
         Then run the same command again",
        Level::CURRENT.release()
    )
}

/// The secrets that a new node gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub first_secret: Secret,
    pub keyring: Keyring,
    /// The encryption keys in the inviting node's configuration and files.
    pub configured_keys: Vec<Secret>,
    /// The new node inherits its name, and may use its blocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Predecessor>,
    /// The inviting node's options of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<StoreOptions>,
}

impl Welcome {
    pub fn has_key(&self, key: &EncryptionKey) -> bool {
        self.configured_keys.iter().chain(self.keyring.keys.keys()).any(|it| it.0 == key.bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_survives_pasting_and_detects_each_typo() {
        let address = "home.example.org:3901".to_owned();
        let token = JoinToken { node: NodeId([1; 32]), address, secret: Secret([2; 32]) };
        let text = token.encode();
        assert_eq!(format!("\u{feff}\"{}\r\n  {}\" ", &text[..70], &text[70..]).parse(), Ok(token));
        for at in 0..text.len() {
            let typo = if &text[at..=at] == "x" { "y" } else { "x" };
            assert!(
                format!("{}{typo}{}", &text[..at], &text[at + 1..]).parse::<JoinToken>().is_err()
            );
            assert!(text[..at].parse::<JoinToken>().is_err());
        }
    }

    #[test]
    fn refusal_tells_an_expired_token_from_a_wrong_clock() {
        let hour = |count: u64| Timestamp(count * 3_600_000);
        let (secret, guests) = Default::default();
        let invitation = Invitation {
            secret,
            created: hour(10),
            expires: hour(12),
            nodes_max: 1,
            guests,
            predecessor: None,
        };
        assert_eq!(invitation.check_open(hour(11), hour(0)), Ok(()));
        for (ours, theirs, cause) in [(12, 12, "expired"), (99, 11, "clock"), (0, 0, "clock")] {
            let refusal = invitation.check_open(hour(ours), hour(theirs)).expect_err(cause);
            assert!(refusal.contains(cause), "{refusal}");
        }
    }
}
