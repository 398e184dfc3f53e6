//! The questions about addresses of nodes. Nodes remember the answers and dial them, so each is
//! checked first.

use std::net::SocketAddr;

use mews_admin_api::{
    api::{LocalGetNodeInfoResponse, PerNode},
    call,
    node_names::NodeNames,
};
use mews_cluster::node::Contact;

use super::{Client, Failure, Output, confirm, fetch_status};
use crate::{page::Page, terminal};

/// The default port for other nodes.
const RPC_PORT: u16 = 3901;

/// An address of the node that answers.
#[derive(Debug, PartialEq, Eq)]
struct Proposal {
    address: String,
    /// The IDs of the nodes that know it there. None for an address in its own network.
    known_to: Vec<String>,
}

/// Asks for the address of the node that answers, for an invitation.
pub(super) fn ask_for_own_address(client: &Client) -> Result<String, Failure> {
    // They only help, and the token may lack these calls.
    let (proposals, names) = fetch_proposals(client).unwrap_or_default();
    if !confirm::can_ask() {
        let example = proposals.first().map(|it| format!(", such as {}", it.address));
        return Err(Failure::Unconfirmed(format!(
            "this node does not know the name or IP address at which a new machine reaches it; add \
             --address HOST{}",
            example.unwrap_or_default()
        )));
    }
    let mut question =
        "At which name or IP address does the new machine reach this one? ".to_owned();
    if !proposals.is_empty() {
        terminal::print_to_stderr(&show_proposals(&proposals, &names));
        question.insert_str(0, "Type a number, or another address. ");
    }
    loop {
        let answer = confirm::ask_for_line(&question).ok_or_else(confirm::abort)?;
        let index = answer.parse().ok().and_then(|number: usize| number.checked_sub(1));
        if let Some(chosen) = index.and_then(|index| proposals.get(index)) {
            return Ok(chosen.address.clone());
        }
        match check_address(&answer, RPC_PORT) {
            // The node adds its own port.
            Ok(_) => return Ok(answer),
            Err(reason) => terminal::print_message(&reason),
        }
    }
}

fn fetch_proposals(client: &Client) -> Result<(Vec<Proposal>, NodeNames), Failure> {
    let status = fetch_status(client)?;
    let answers = client.fetch(call::GetNodeInfo, &[("node", "*")])?;
    Ok((list_proposals(&status.node, &answers), NodeNames::from_answer(&status)))
}

/// The address that most other nodes know comes first.
fn list_proposals(own: &str, answers: &PerNode<LocalGetNodeInfoResponse>) -> Vec<Proposal> {
    let mut proposals: Vec<Proposal> = Vec::new();
    for (node, info) in &answers.success {
        for address in info.node_addresses.get(own).into_iter().flatten() {
            if address.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback()) {
                continue;
            }
            let known_to = if node == own { Vec::new() } else { vec![node.clone()] };
            match proposals.iter_mut().find(|it| it.address == *address) {
                Some(proposal) => proposal.known_to.extend(known_to),
                None => proposals.push(Proposal { address: address.clone(), known_to }),
            }
        }
    }
    proposals.sort_by_key(|it| std::cmp::Reverse(it.known_to.len()));
    proposals
}

fn show_proposals(proposals: &[Proposal], names: &NodeNames) -> Page {
    let lines = proposals.iter().zip(1..).map(|(Proposal { address, known_to }, number)| {
        let nodes: Vec<String> = known_to.iter().map(|id| names.get(id)).collect();
        if nodes.is_empty() {
            format!("  {number}  {address}, in its own network")
        } else {
            format!("  {number}  {address}, as known to {}", nodes.join(", "))
        }
    });
    Page::new().line("The addresses of this node:").lines(lines)
}

/// The `HOST:PORT` for an answer, with this port if it has none.
fn parse_address(text: &str, port: u16) -> Result<String, String> {
    // The answer to another question. The resolver would even take a number for an IP address.
    let is_slip = matches!(text.to_ascii_lowercase().as_str(), "y" | "yes" | "n" | "no")
        || text.bytes().all(|byte| byte.is_ascii_digit());
    match Contact::complete_address(text, port) {
        Some(address) if !is_slip => Ok(address),
        Some(_) | None => Err(format!(
            "{text:?} is not an address. Examples: home.example.org, 192.168.1.5, \
             home.example.org:4000"
        )),
    }
}

fn check_address(text: &str, port: u16) -> Result<String, String> {
    let address = parse_address(text, port)?;
    match mews_lookup::resolve(&address) {
        Ok(_) => Ok(address),
        Err(error) => Err(format!(
            "This machine cannot resolve {text}: {error}. To use it anyway, pass it with --address."
        )),
    }
}

/// Asks where a node is now, until it answers there. `None` if the operator gives up.
pub(super) fn ask_for_new_address(client: &Client, node: &str) -> Option<Output> {
    let question = client.name_nodes(&format!("New name or IP address of {node} (Enter skips): "));
    loop {
        let answer = confirm::ask_for_line(&question)?;
        let connected = check_address(&answer, RPC_PORT)
            .map_err(Failure::Failed)
            .and_then(|_| connect_at(client, node, &answer));
        match connected {
            Ok(output) => return Some(output),
            Err(failure) => terminal::print_message(&failure.to_string()),
        }
    }
}

/// Connects to a node at `HOST` or `HOST:PORT`. The default port is that of its old address.
pub(super) fn connect_at(client: &Client, node: &str, text: &str) -> Result<Output, Failure> {
    let status = fetch_status(client)?;
    let names = NodeNames::from_answer(&status);
    let old = status.nodes.iter().find(|it| it.id == node).and_then(|it| it.addr.as_deref());
    let port = old.and_then(|address| address.rsplit_once(':')?.1.parse().ok());
    let address = parse_address(text, port.unwrap_or(RPC_PORT)).map_err(Failure::Usage)?;
    // With the ID, this attempt would wait for one that is under way at the old address.
    let addresses = [address.clone()];
    let json = client.post(call::ConnectClusterNodes, &addresses)?;
    let answer = json.parse()?.into_iter().next();
    match answer.map_or_default(|it| (it.node, it.error)) {
        (Some(found), _) if found == node => {
            let line = format!("Connected to {} at {address}.", names.get(node));
            Ok(Output::with_line(json, line))
        }
        (Some(found), _) => Err(Failure::Failed(format!(
            "{} answers at {address}, not {}",
            names.get(&found),
            names.get(node)
        ))),
        (None, error) => Err(Failure::Failed(format!(
            "{}. Check that its router forwards the port",
            error.unwrap_or_else(|| format!("cannot connect to {address}"))
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn addresses_that_other_nodes_know_come_before_local_ones() {
        let answers = sample(&json!({ "success": {
            "aa": { "nodeAddresses": { "aa": ["192.168.1.5:3901"], "bb": ["office:3901"] } },
            "bb": { "nodeAddresses": { "aa": ["203.0.113.7:3901"] } },
            "cc": { "nodeAddresses": { "aa": ["203.0.113.7:3901"] } },
            "dd": { "nodeAddresses": { "aa": ["127.0.0.1:3901"] } },
            "ee": {},
        } }));
        let proposals = list_proposals("aa", &answers);
        let found = Vec::from_iter(proposals.iter().map(|it| (&*it.address, it.known_to.len())));
        assert_eq!(found, [("203.0.113.7:3901", 2), ("192.168.1.5:3901", 0)]);
    }

    #[test]
    fn answer_to_another_question_is_no_address() {
        for text in ["y", "No", "3", "http://home", "two words"] {
            assert!(parse_address(text, 9).unwrap_err().contains("not an address"), "{text}");
        }
        assert_eq!(parse_address("nas", 9).as_deref(), Ok("nas:9"));
    }
}
