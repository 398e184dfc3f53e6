//! Calls about invitations.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use mews_admin_api::api::{self, ErrorCode, InvitationRequest, RevokeInvitationRequest};
use mews_base::{date, time::Timestamp};
use mews_cluster::{
    address::{is_local, is_loopback},
    node::{Contact, TrustCommand, status::Status},
    problem::format_id,
    task::Cx,
    trust::{Invitation, JoinToken, Predecessor, Secret},
};

use crate::{
    cluster,
    error::AdminError,
    keyring::{control_trust, save_change},
};

const DAY_SECS: u64 = 24 * 3600;
const DAYS_MAX: u64 = 30;
const NODES_MAX: u16 = 100;

const STORE_CREATION_ADVICE: &str = "If this container ever starts with an empty volume, it creates \
    a second, empty store instead of rejoining the cluster. In its Compose file, set \
    `MEWS_CREATE_STORE: \"false\"` under `environment`, remove MEWS_ACCESS_KEY, MEWS_SECRET_KEY and \
    MEWS_BUCKETS, and run `docker compose up -d`. Existing keys and buckets stay.";

pub(super) async fn create(
    cx: &Cx,
    request: Option<InvitationRequest>,
) -> Result<api::CreateInvitationResponse, AdminError> {
    let InvitationRequest { address, nodes, expires_in_secs } = request.unwrap_or_default();
    let status = cluster::read_status(cx).await;
    let nodes_max = nodes.unwrap_or(if status.nodes.len() == 1 { 2 } else { 1 });
    let seconds = expires_in_secs.unwrap_or(DAY_SECS);
    if !(1..=NODES_MAX).contains(&nodes_max) || !(1..=DAYS_MAX * DAY_SECS).contains(&seconds) {
        return Err(AdminError::invalid(format!(
            "an invitation admits 1 to {NODES_MAX} nodes, and lasts from a second to {DAYS_MAX} \
             days"
        )));
    }
    // Only a single node refuses. A cluster, even its last survivor, only gets a warning, because
    // the invited node may be a replacement that it needs.
    let is_single_node = status.lineage.members().len() == 1 && !status.lineage.has_recovery();
    if is_single_node && control_trust(cx, TrustCommand::Read).await?.creates_store {
        return Err(AdminError::invalid(format!(
            "cannot invite nodes while MEWS_CREATE_STORE is true. {STORE_CREATION_ADVICE} Then \
             repeat the invitation"
        )));
    }
    let address = choose_address(cx, &status, address).await?;
    save_invitation(cx, address, nodes_max, seconds, None).await
}

/// The `HOST:PORT` for a token: that of the request, or else the public one of this node.
pub(super) async fn choose_address(
    cx: &Cx,
    status: &Status,
    address: Option<String>,
) -> Result<String, AdminError> {
    let trust = control_trust(cx, TrustCommand::Read).await?;
    let listening = status.find_node(status.node).and_then(|it| it.address.clone());
    let own = trust.configured_address.or(trust.file.public_address).or(listening);
    let own = own.filter(|it| !it.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback()));
    let address = address.or(own).ok_or_else(|| {
        let message = "this node does not know its address; give the name or IP address at which \
                       the new nodes reach it, with --address";
        AdminError::invalid(message).with_refusal(api::Refusal::NoAddress)
    })?;
    let port = trust.port.unwrap_or_default();
    let address = Contact::complete_address(address.trim(), port).ok_or_else(|| {
        AdminError::invalid(format!(
            "invalid address {address:?}; expected HOST or HOST:PORT, such as home.example.org"
        ))
    })?;
    // A remedy invites last, after steps that cannot be undone.
    control_trust(cx, TrustCommand::CheckAddress(address.clone())).await?;
    Ok(address)
}

/// The invitation of a remedy. The new machine may have to be bought first.
pub(super) async fn invite_for_week(
    cx: &Cx,
    address: &str,
    nodes_max: u16,
    predecessor: Option<Predecessor>,
) -> Result<api::CreateInvitationResponse, AdminError> {
    save_invitation(cx, address.to_owned(), nodes_max, 7 * DAY_SECS, predecessor).await
}

async fn save_invitation(
    cx: &Cx,
    address: String,
    nodes_max: u16,
    seconds: u64,
    predecessor: Option<Predecessor>,
) -> Result<api::CreateInvitationResponse, AdminError> {
    let secret = Secret(cx.random());
    let created = cx.now().wall;
    let expires = created.after(Duration::from_secs(seconds));
    let guests = BTreeMap::new();
    let replaces = predecessor.as_ref().map(|old| api::ReplacedNodeResp {
        id: old.node.to_string(),
        name: old.name.clone().unwrap_or_else(|| format_id(old.node)),
    });
    let invitation = Invitation { secret, created, expires, nodes_max, guests, predecessor };
    save_change(cx, TrustCommand::Invite(invitation.clone(), address.clone())).await?;
    let token = JoinToken { node: cx.view().node, address: address.clone(), secret }.encode();
    let trust = control_trust(cx, TrustCommand::Read).await?;
    let outside = trust.file.outside_address.as_deref();
    let local = warn_of_local_address(&address, trust.configured_address.as_deref(), outside);
    let creation = trust.creates_store.then(|| STORE_CREATION_ADVICE.to_owned());
    Ok(api::CreateInvitationResponse {
        token,
        warning: local.into_iter().chain(creation).reduce(|first, next| format!("{first} {next}")),
        address,
        invitation: describe_invitation(&invitation, created),
        replaces,
    })
}

/// A joined machine knows two addresses of this node: the one in its token, and the announced one,
/// which is `configured`, or else `outside`.
fn warn_of_local_address(
    address: &str,
    configured: Option<&str>,
    outside: Option<&str>,
) -> Option<String> {
    if !is_local(address) || is_loopback(address) {
        return None;
    }
    if let Some(announced) = configured.or(outside).filter(|announced| !is_local(announced)) {
        return Some(format!(
            "{address} is a local address. A machine that moves elsewhere will connect to \
             {announced} instead, so check that address before the move."
        ));
    }
    let step = match configured {
        Some(_) => "set `rpc_public_addr` of this node to HOST:PORT, and restart it",
        None => "run `mews node invite --address HOST` here; you need not use that token",
    };
    Some(format!(
        "{address} is a local address, so the new machine will not connect from elsewhere, except \
         through a VPN. Before you move it, {step}. HOST is the public name or fixed IP address \
         of this site."
    ))
}

fn describe_invitation(invitation: &Invitation, now: Timestamp) -> api::InvitationResp {
    api::InvitationResp {
        id: invitation.id(),
        expiration: date::to_iso8601(invitation.expires),
        nodes: invitation.nodes_max,
        joined: invitation.guests.values().cloned().collect(),
        open: invitation.is_open(now),
    }
}

pub(super) async fn list(cx: &Cx) -> Result<Vec<api::InvitationResp>, AdminError> {
    let invitations = control_trust(cx, TrustCommand::Read).await?.file.invitations;
    Ok(invitations.iter().map(|it| describe_invitation(it, cx.now().wall)).collect())
}

pub(super) async fn revoke(
    cx: &Cx,
    request: RevokeInvitationRequest,
) -> Result<api::Nothing, AdminError> {
    if list(cx).await?.iter().all(|it| it.id != request.id) {
        let message = "this node has no such invitation; see `mews node invitations`";
        return Err(AdminError::not_found(ErrorCode::NoSuchInvitation, message));
    }
    save_change(cx, TrustCommand::Revoke(request.id)).await.map(|()| api::Nothing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invitation_with_a_local_address_says_how_to_connect_from_elsewhere() {
        let name = Some("home.example.org:1");
        for (configured, outside, expected) in [
            (None, None, "Before you move it, run `mews node invite --address HOST`"),
            (Some("10.0.0.1:1"), name, "Before you move it, set `rpc_public_addr`"),
            (None, name, "will connect to home.example.org:1"),
            (name, None, "will connect to home.example.org:1"),
        ] {
            let warning = warn_of_local_address("192.168.1.5:1", configured, outside).unwrap();
            assert!(warning.contains(expected), "{warning}");
        }
        for address in ["home.example.org:1", "203.0.113.1:1", "100.64.0.1:1", "127.0.0.1:1"] {
            assert_eq!(warn_of_local_address(address, None, None), None);
        }
    }

    #[test]
    fn address_of_an_invitation_gets_the_port_of_the_node() {
        for (text, address) in [
            ("home", "home:9"),
            ("home:1", "home:1"),
            ("::1", "[::1]:9"),
            ("[::1]", "[::1]:9"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(Contact::complete_address(text, 9).as_deref(), Some(address));
        }
        for text in ["", "http://home", "http://home:1", "0.0.0.0", "a b", "home:0"] {
            assert_eq!(Contact::complete_address(text, 9), None, "{text}");
        }
    }
}
