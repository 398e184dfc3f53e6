//! The command line and the environment of `mewsd join`.

use core::net::SocketAddr;

use argh::{ArgsInfo, FromArgs};
use mews_base::size;
use mews_cluster::{placement::layout::Role, trust::check_node_name};

use super::JoinOptions;
use crate::{
    args::{Invocation, Quickstart, read_switch},
    setup::parse_listen_address,
};

type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Join a cluster using a token from `mews node invite` or `mews node replace`, then run the node.
/// The command is idempotent: a node that has already joined starts unchanged.
#[derive(FromArgs, ArgsInfo, Debug, Default)]
#[argh(
    subcommand,
    name = "join",
    example = "  {command_name} mews1-... --dir /srv/mews --zone parents --capacity 1T"
)]
pub struct JoinArgs {
    /// join token; only needed on the first start (default: MEWS_JOIN)
    #[argh(positional)]
    token: Option<String>,
    /// name of the node (default: MEWS_NAME, the name of the node being replaced, or the host name)
    #[argh(option)]
    name: Option<String>,
    /// location of the machine (default: MEWS_ZONE, or the node's name)
    #[argh(option)]
    zone: Option<String>,
    /// relative share of the data, not a limit: 500G, 2T (default: MEWS_CAPACITY, or the size of
    /// the disk)
    #[argh(option)]
    capacity: Option<String>,
    /// HOST or HOST:PORT at which other nodes reach this one, if its router forwards a port; also
    /// for a node that has already joined (default: rpc_public_addr, or the address used last time)
    #[argh(option)]
    address: Option<String>,
    /// serve requests without storing copies, for example alongside an application (default:
    /// MEWS_GATEWAY)
    #[argh(switch)]
    gateway: bool,
    /// configuration file to use instead of --dir and the --*-addr options
    #[argh(option)]
    config: Option<String>,
    /// data directory (default: ./mews-data, then /var/lib/mews)
    #[argh(option)]
    dir: Option<String>,
    /// address of the S3 API (default: 127.0.0.1:3900)
    #[argh(option, from_str_fn(parse_listen_address))]
    s3_addr: Option<SocketAddr>,
    /// address for connections between nodes (default: port 3901 on all interfaces)
    #[argh(option, from_str_fn(parse_listen_address))]
    rpc_addr: Option<SocketAddr>,
    /// address for bucket websites (default: 127.0.0.1:3902, or none if that port is in use)
    #[argh(option, from_str_fn(parse_listen_address))]
    web_addr: Option<SocketAddr>,
    /// address of the Admin API (default: 127.0.0.1:3903)
    #[argh(option, from_str_fn(parse_listen_address))]
    admin_addr: Option<SocketAddr>,
    /// exit after joining, so that a service can run the node
    #[argh(switch)]
    no_serve: bool,
    /// adopt blocks left by another node or a lost metadata database; only needed once
    #[argh(switch)]
    adopt_data: bool,
}

impl JoinArgs {
    pub(crate) fn check(
        self,
        environment: Environment<'_>,
        default_dir: &str,
    ) -> Result<Invocation, String> {
        let options = self.read_options(environment)?;
        let Self { dir, s3_addr, rpc_addr, web_addr, admin_addr, adopt_data, .. } = self;
        if let Some(config) = self.config {
            if dir.is_some() || s3_addr.or(rpc_addr).or(web_addr).or(admin_addr).is_some() {
                return Err("with --config, set directories and addresses in that file".to_owned());
            }
            return Ok(Invocation::Serve { config, adopt_data, join: Some(options) });
        }
        let usual = Quickstart::with_dir(dir.unwrap_or_else(|| default_dir.to_owned()));
        let args = Quickstart { s3_addr, rpc_addr, web_addr, admin_addr, adopt_data, ..usual };
        join_in_dir(args.apply_environment(environment)?, options)
    }

    fn read_options(&self, environment: Environment<'_>) -> Result<Box<JoinOptions>, String> {
        let read = |given: &Option<String>, variable| {
            given.clone().or_else(|| environment(variable).filter(|value| !value.is_empty()))
        };
        let token = read(&self.token, "MEWS_JOIN").map(|text| text.parse()).transpose()?;
        let name = read(&self.name, "MEWS_NAME");
        let zone = read(&self.zone, "MEWS_ZONE");
        let capacity = read(&self.capacity, "MEWS_CAPACITY").map(|text| size::parse(&text));
        let capacity =
            capacity.transpose().map_err(|error| format!("invalid capacity: {error}"))?;
        if token.is_none() && (name.is_some() || zone.is_some() || capacity.is_some()) {
            return Err(
                "name, zone and capacity need a token; to change a node, see `mews node set`"
                    .to_owned(),
            );
        }
        let is_gateway = self.gateway || read_switch(environment, "MEWS_GATEWAY")? == Some(true);
        if is_gateway && capacity.is_some() {
            return Err("a gateway stores no copies; remove the capacity".to_owned());
        }
        if self.gateway && token.is_none() {
            return Err("--gateway needs a token".to_owned());
        }
        // A later refusal would have used up the token.
        name.as_deref().map(check_node_name).transpose()?;
        let role = Role {
            zone: zone.clone().unwrap_or_else(|| "guessed".to_owned()),
            capacity,
            tags: Vec::new(),
        };
        role.check().map_err(|error| error.to_string())?;
        let address = self.address.clone();
        let exits = self.no_serve;
        Ok(Box::new(JoinOptions { token, name, zone, capacity, address, is_gateway, exits }))
    }
}

/// With `MEWS_JOIN`, `quickstart` and `serve` join a cluster, so a container keeps the command of
/// its image.
pub(crate) fn read_environment(
    environment: Environment<'_>,
) -> Result<Option<Box<JoinOptions>>, String> {
    let token = environment("MEWS_JOIN").filter(|token| !token.is_empty());
    token.map(|_| JoinArgs::default().read_options(environment)).transpose()
}

pub(crate) fn join_in_dir(
    args: Quickstart,
    options: Box<JoinOptions>,
) -> Result<Invocation, String> {
    if args.access_key.is_some() || !args.bucket.is_empty() {
        return Err("a joining node gets keys and buckets from its cluster, and so does one with \
             MEWS_CREATE_STORE=false; remove MEWS_ACCESS_KEY, MEWS_SECRET_KEY, MEWS_BUCKETS and \
             their options"
            .to_owned());
    }
    Ok(Invocation::Join(args, options))
}

#[cfg(test)]
mod tests {
    use mews_base::id::NodeId;
    use mews_cluster::trust::{JoinToken, Secret};

    use super::*;

    #[test]
    fn zone_without_a_token_names_the_command_that_changes_it() {
        let args = JoinArgs { zone: Some("attic".to_owned()), ..JoinArgs::default() };
        assert!(args.check(&|_| None, "d").unwrap_err().contains("`mews node set`"));
    }

    #[test]
    fn gateway_has_no_capacity() {
        let token = JoinToken {
            node: NodeId([1; 32]),
            address: "home:1".to_owned(),
            secret: Secret([2; 32]),
        };
        let read = |name: &str| match name {
            "MEWS_JOIN" => Some(token.encode()),
            "MEWS_GATEWAY" => Some("true".to_owned()),
            _ => None,
        };
        assert!(read_environment(&read).unwrap().unwrap().is_gateway);
        let args = JoinArgs { capacity: Some("1T".to_owned()), ..JoinArgs::default() };
        assert!(args.check(&read, "d").unwrap_err().contains("remove the capacity"));
    }
}
