//! `mewsd join`: its options, its messages, and the request for a role.

pub(crate) mod args;
mod origin;
mod progress;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use mews_admin_api::{
    api::JoinedNodeRequest,
    call::{AssignJoinedNode, TypedCall},
};
use mews_base::{id::NodeId, level::Level, seed::Seed};
use mews_cluster::{
    effect::PeerError,
    node::{Contact, control, status::Status},
    rpc::AdminCall,
    task::{Cx, Reason, Task},
    trust::{JoinToken, explain_unfinished_upgrade},
    view::View,
};
use mews_wire::WireError;
pub use origin::{Origin, explain_unknown_origin, find_origin};
pub use progress::JoinProgress;

use crate::{plan, setup::Setup, startup::StartupError};

/// The time for each of the two steps: getting the secrets, and getting a role.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(25);

pub const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The protocol versions of the request for the secrets. The handshake with a release that is too
/// old fails, so the join ends before it has used its token.
pub const PROTOCOL_VERSIONS: (u8, u8) = (Level::OLDEST_PEER.protocol(), Level::CURRENT.protocol());

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinOptions {
    pub token: Option<JoinToken>,
    pub name: Option<String>,
    pub zone: Option<String>,
    pub capacity: Option<u64>,
    /// `--address`, as typed.
    pub address: Option<String>,
    pub is_gateway: bool,
    /// `--no-serve`.
    pub exits: bool,
}

/// The `HOST:PORT` for the text of `--address`, at a node that listens on `port`.
pub fn complete_own_address(setup: &Setup, text: &str, port: u16) -> Result<String, StartupError> {
    let Some(address) = Contact::complete_address(text, port) else {
        return Err(StartupError::explained(format!(
            "invalid --address {text:?}; expected HOST or HOST:PORT, such as office.example.org"
        )));
    };
    match &setup.rpc_public {
        Some(configured) if *configured != address => Err(StartupError::explained(format!(
            "rpc_public_addr or MEWS_ADDRESS sets the address of this node to {configured}; change \
             that setting, and remove --address"
        ))),
        Some(_) | None => Ok(address),
    }
}

/// Why a node has not got the secrets of the cluster.
#[derive(Debug)]
pub enum JoinError {
    /// With the error of the system.
    Lookup(String),
    Connect(String),
    Wire(WireError),
    /// With the reason of the inviting node.
    Refused(String),
    /// The inviting node has not answered the request. With the error.
    Unanswered(String),
}

impl JoinError {
    /// Whether the inviting node may have counted this one as a guest. Only the same node key can
    /// then repeat the join.
    pub fn may_have_used_token(&self) -> bool {
        match self {
            Self::Lookup(_) | Self::Connect(_) | Self::Refused(_) => false,
            Self::Wire(error) => !matches!(
                error,
                WireError::NotMews
                    | WireError::Version { .. }
                    | WireError::Refused
                    | WireError::WrongPeer { .. }
                    | WireError::Myself
            ),
            Self::Unanswered(_) => true,
        }
    }

    /// `address` is that in the token.
    pub fn explain(&self, address: &str) -> String {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let forward = format!(
            "its router forwards TCP port {port} to its port for other nodes, usually 3901"
        );
        let reason = match self {
            Self::Lookup(error) => format!(
                "the name {host} does not resolve ({error}). Check this machine's DNS, or get a \
                 token with another `mews node invite --address`"
            ),
            Self::Connect(error) => format!(
                "port {port} of {host} is not reachable ({error}). Check that the inviting node \
                 runs, that no firewall blocks it, and that {forward}"
            ),
            Self::Wire(WireError::Refused) => "the inviting node does not know this token: it was \
                 revoked, has ended with a ban, or expired long ago. Get a new one with `mews node \
                 invite`"
                .to_owned(),
            Self::Wire(WireError::Myself) => {
                "this node has made the token; run the command on the new machine".to_owned()
            }
            Self::Wire(WireError::WrongPeer { .. }) => format!(
                "another node than the inviting one answers at {address}. Check the address, and \
                 that {forward}"
            ),
            Self::Wire(error @ WireError::Version { .. }) => error.to_string(),
            Self::Wire(error) => format!(
                "{address} does not answer like the inviting node ({error}). Check that {forward}"
            ),
            Self::Refused(reason) => reason.clone(),
            Self::Unanswered(error) => {
                format!("the inviting node has failed ({error}); see its log")
            }
        };
        format!("cannot join: {reason}")
    }
}

/// The refusal of `mewsd join` without `--dir` on a machine with a package. Its service would not
/// run that node.
pub const PACKAGE_JOINS_BY_SETUP: &str = "this machine has the node of a package. Join it with \
     `sudo mews-setup --join TOKEN`, which takes the same options. For another node, add --dir \
     or --config";

/// Decides whether a node starts although an interrupted join still gets no secrets. Returns the
/// warning if so.
pub fn judge_resumed_failure(setup: &Setup, error: &StartupError) -> Result<String, StartupError> {
    let advice = format!(
        "To end this interrupted join, delete {}/{}",
        setup.metadata_dir,
        plan::JOINING_FILE
    );
    // Such a node also runs without a cluster, and its service must come back.
    if setup.quickstart_dir.is_none() && setup.join.is_none() {
        return Ok(format!("{error} The node starts, and tries again at its next start. {advice}"));
    }
    Err(StartupError::explained(format!("{error} {advice}")))
}

/// Contains the message for the operator once the task is done.
pub type RoleSlot = Arc<OnceLock<Result<String, String>>>;

/// A task that asks the inviting node for the role of this one.
pub fn create_role_task(view: Arc<View>, join: &JoinProgress, seed: Seed) -> (Task, RoleSlot) {
    let inviter = join.token.node;
    let body: <AssignJoinedNode as TypedCall>::Body = JoinedNodeRequest {
        id: view.node.to_string(),
        zone: join.zone.clone(),
        capacity: join.capacity,
        is_gateway: join.is_gateway,
        has_blocks: join.has_blocks,
    };
    let call = AdminCall {
        call: AssignJoinedNode::CALL.name().to_owned(),
        parameters: serde_json::json!(body).to_string(),
        request: None,
    };
    let slot = RoleSlot::default();
    let result = Arc::clone(&slot);
    let task = Task::new("join", seed, view, |cx| async move {
        let text = match request_role(&cx, inviter, call).await {
            Ok(JoinOutcome::Joined(lines)) => {
                Ok(format!("This node has joined the cluster.\n{}\n\n", lines.join("\n")))
            }
            Ok(JoinOutcome::Returned) => Ok(RETURN_MESSAGE.to_owned()),
            Ok(JoinOutcome::UpgradeNeeded) => {
                Err(format!("cannot join: {}", explain_unfinished_upgrade()))
            }
            Err(reason) => Err(format!(
                "the inviting node has not confirmed a role for this one: {reason}. Run the same \
                 command again"
            )),
        };
        slot.set(text).expect("the flow ends once");
    });
    (task, result)
}

enum JoinOutcome {
    /// With the lines of the inviting node.
    Joined(Vec<String>),
    /// The cluster has gone on without this node, which must hand over its writes before it gets a
    /// role again.
    Returned,
    /// This node refuses the release of the inviting one, and has asked for no role.
    UpgradeNeeded,
}

const RETURN_MESSAGE: &str = "\
This directory belongs to a node that was declared gone for good. That node starts again, with its data.
Keep it running, and run `mews fix` at a node that has stayed. That command waits until this node
has handed over the writes that only it has, and then offers to use it again.
This counts as a use of the join command.

";

/// Whether a connected node has gone on without this one. Such a node refuses all calls, for longer
/// than a join waits.
fn is_declared_gone(status: &Status) -> bool {
    let mut sides = status.fork.iter().flat_map(|fork| &fork.sides);
    sides.any(|side| side.lineage.is_left_out(status.node))
}

/// Whether the inviting node is on another side of a fork. That can happen because a new node has
/// no layout, and takes that of the first node to connect. At the address of a predecessor, this
/// can be a node from which the inviting one has split.
pub fn is_split_from(status: &Status, inviter: NodeId) -> bool {
    let mut other_sides = status.fork.iter().flat_map(|fork| fork.sides.iter().skip(1));
    other_sides.any(|side| side.nodes.contains(&inviter))
}

const SPLIT_REASON: &str = "the two nodes are on different sides of a fork. Resolve the fork with \
                            `mews fix` at the inviting node";

async fn request_role(cx: &Cx, inviter: NodeId, call: AdminCall) -> Result<JoinOutcome, String> {
    let deadline = cx.now().mono.after(STEP_TIMEOUT);
    loop {
        // Only the layout tells the level of the cluster. Once this node has saved an outdated one,
        // it refuses the previous release, so the call cannot reach such an inviting node.
        let answer = if cx.ask(control::KnowsLayoutOf(inviter)).await {
            cx.call_admin(inviter, call.clone()).await
        } else {
            Err(PeerError::Unreachable)
        };
        let error = match answer {
            Ok(answer) => {
                let lines: Vec<String> =
                    serde_json::from_str(&answer?).map_err(|it| it.to_string())?;
                let lines = lines.iter().map(|line| line.replace(char::is_control, "?"));
                return Ok(JoinOutcome::Joined(lines.collect()));
            }
            Err(error) => error,
        };
        let status = cx.ask(control::ReadStatus).await;
        if is_declared_gone(&status) {
            return Ok(JoinOutcome::Returned);
        }
        if status.find_node(inviter).is_some_and(|node| node.refusal.is_some()) {
            return Ok(JoinOutcome::UpgradeNeeded);
        }
        if cx.now().mono > deadline {
            let is_split = is_split_from(&status, inviter);
            return Err(if is_split { SPLIT_REASON.to_owned() } else { error.to_string() });
        }
        cx.sleep(RETRY_DELAY, Reason("the inviting node")).await;
    }
}
