//! What a node's directory decides about its start: all of it for `mewsd` without a command, and
//! the addresses and the configuration file for `quickstart` and `join`.

mod last_start;
#[cfg(test)]
mod tests;

use core::net::{Ipv6Addr, SocketAddr};

pub use last_start::LastStart;

use crate::{args::Quickstart, join::JoinOptions, plan, setup::Setup};

/// The options of `mewsd` without a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartArgs {
    pub dir: String,
    pub s3_addr: Option<SocketAddr>,
    pub rpc_addr: Option<SocketAddr>,
    pub web_addr: Option<SocketAddr>,
    pub admin_addr: Option<SocketAddr>,
    pub adopt_data: bool,
}

impl StartArgs {
    /// The same options of `quickstart` or `join`.
    pub fn from_command(args: &Quickstart) -> Self {
        let Quickstart { s3_addr, rpc_addr, web_addr, admin_addr, adopt_data, .. } = *args;
        Self { dir: args.dir.clone(), s3_addr, rpc_addr, web_addr, admin_addr, adopt_data }
    }

    /// Refuses an option that the configuration file has overridden in `setup`.
    pub fn check_addresses(&self, setup: &Setup) -> Result<(), String> {
        // The command of a container has this option, and a join may bring that setting.
        let web_addr = self.web_addr.filter(|_| setup.config.allow_public_access);
        if web_addr != self.web_addr {
            log::warn!("--web-addr has no effect, because allow_public_access is false");
        }
        let addresses = [
            ("--s3-addr", self.s3_addr, setup.s3),
            ("--rpc-addr", self.rpc_addr, Some(setup.rpc)),
            ("--web-addr", web_addr, setup.web),
            ("--admin-addr", self.admin_addr, setup.admin),
        ];
        for (option, wanted, listen) in addresses {
            if wanted.is_some() && wanted != listen.map(|listen| listen.address) {
                return Err(format!(
                    "remove {option}: the configuration file decides this address"
                ));
            }
        }
        Ok(())
    }
}

/// The files in a node's directory.
#[derive(Clone, Debug, Default)]
pub struct FolderFacts {
    /// `None` if the folder has no such record, as after a loss of the metadata.
    pub last_start: Option<LastStart>,
    /// The contents of [`plan::ADMIN_URL`].
    pub admin_url: Option<String>,
    /// The address in the node's latest invitation for other machines.
    pub public_address: Option<String>,
    /// Whether another node has admitted this one.
    pub has_inviter: bool,
    /// Whether [`plan::JOINING_FILE`] exists.
    pub is_joining: bool,
    pub has_layout: bool,
    pub has_peers: bool,
    /// Whether [`plan::ADMIN_TOKEN`] is where `quickstart` and `join` put it.
    pub has_admin_token: bool,
}

impl FolderFacts {
    /// The setup of `quickstart`, or with `join` that of this command.
    pub fn build_setup(&self, mut args: Quickstart, join: Option<JoinOptions>) -> Setup {
        // Without a layout, the record may be that of a failed join.
        if let Some(last) = &self.last_start
            && last.applies_to_commands
            && self.has_layout
        {
            last.fill_addresses(&mut args);
        }
        let is_invited = join.is_some() || self.has_inviter;
        let last = self.last_start.as_ref().and_then(|last| last.rpc_addr);
        let open = SocketAddr::from((Ipv6Addr::UNSPECIFIED, args.rpc_address().port()));
        // Other nodes know the last address.
        let known = last.filter(|_| self.has_peers || self.has_inviter);
        args.rpc_addr = args.rpc_addr.or(known).or(is_invited.then_some(open));
        let setup = Setup::from(args);
        if join.is_some() { Setup { quickstart: None, join, ..setup } } else { setup }
    }

    /// Whether `quickstart` or `join` leaves the directory's file aside if that has a
    /// `metadata_dir`. A node that has run without the file goes on doing so.
    pub fn ignores_complete_file(&self, is_join: bool) -> bool {
        let has_used_file = self.last_start.as_ref().is_some_and(|last| last.config.is_some());
        !is_join || (self.has_layout && self.has_admin_token && !has_used_file)
    }

    /// The setup of a start without a command. Fails with the reason for a usage error.
    pub fn recall_setup(
        &self,
        given: &StartArgs,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Setup, String> {
        let usual = Quickstart::with_dir(given.dir.clone());
        let last = self.last_start.clone().unwrap_or_else(|| self.guess_last_start(&usual));
        let args = Quickstart {
            s3_addr: given.s3_addr.or(last.s3_addr),
            rpc_addr: given.rpc_addr.or(last.rpc_addr),
            web_addr: given.web_addr.or(last.web_addr),
            admin_addr: given.admin_addr.or(last.admin_addr),
            adopt_data: given.adopt_data,
            ..usual
        };
        let mut setup = self.build_setup(args.apply_environment(environment)?, None);
        // Such a node gets its layout, keys and buckets from the others.
        if self.has_inviter || self.is_joining || (self.has_peers && !self.has_layout) {
            setup.quickstart = None;
        }
        if let Some(resources) = &mut setup.quickstart {
            resources.is_restart = resources.key.is_none() && resources.buckets.is_empty();
        }
        Ok(setup)
    }

    /// Whether the node of a package founds a store from what is left of its own, as the node of a
    /// folder does. Nodes with a common secret get their layout from the operator instead.
    pub fn founds_store_again(&self, setup: &Setup) -> bool {
        let has_common_secret = setup.rpc_secret.is_some() || !setup.bootstrap.is_empty();
        setup.adopt_data && !self.has_layout && !has_common_secret
    }

    /// For a folder that records no last start, but only how this machine reaches the Admin API.
    fn guess_last_start(&self, usual: &Quickstart) -> LastStart {
        let url = self.admin_url.as_deref().and_then(|url| url.trim().strip_prefix("http://"));
        let admin_addr = url.and_then(|address| address.parse::<SocketAddr>().ok());
        // With the default ports, another one in an invitation is that of a router.
        let has_own_ports = admin_addr.is_some_and(|it| it.port() != usual.admin_address().port());
        let invited_at = self.public_address.as_deref().filter(|_| has_own_ports);
        let port = invited_at.and_then(|address| address.rsplit_once(':')?.1.parse::<u16>().ok());
        let rpc_addr = port.map(|port| SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)));
        LastStart { admin_addr, rpc_addr, ..LastStart::default() }
    }

    /// Refuses a start without a command that would not be the same node, or would ignore an
    /// option.
    pub fn check_setup(&self, given: &StartArgs, setup: &Setup) -> Result<(), String> {
        given.check_addresses(setup)?;
        match &self.last_start {
            Some(last) => last.check_secrets(setup),
            None if setup.quickstart_dir.is_some() && self.has_layout && !self.has_admin_token => {
                Err(format!(
                    "the node in {} has a configuration file. Start it once with `mewsd serve \
                     --config FILE`",
                    given.dir
                ))
            }
            None => Ok(()),
        }
    }
}

/// The command line that starts the node in `dir` again.
pub fn format_start_command(dir: &str) -> String {
    match dir {
        plan::DEFAULT_DIR => "mewsd".to_owned(),
        _ => format!("mewsd --dir {}", mews_base::shell::quote(dir)),
    }
}

/// The refusal of a start without a command.
pub fn describe_no_store(dir: &str) -> String {
    format!(
        "{dir} has no store. If it should have one, check --dir and the mounts. Otherwise:\n  \
         mewsd quickstart            creates a store\n  \
         mewsd join TOKEN            joins a cluster, with a token of `mews node invite`\n  \
         mewsd serve --config FILE   starts the node of a configuration file"
    )
}

/// The refusal of a copied folder whose file `config` names `original` instead of its own `copy`. A
/// node may already have run in such a folder, so `original` may have blocks that `copy` lacks.
pub fn describe_copied_folder(config: &str, original: &str, copy: &str) -> String {
    // Without -n or -u, which would keep the truncated file of an interrupted run.
    format!(
        "this folder is a copy, but data_dir still names {original} in the original folder, which \
         may have newer data. To merge both, stop the original node, and run:\n  cp -a {} {}\n\
         Then replace {original} with {copy} in {config}, and start again. Never start the \
         original after that.\nIf you have used the original node since, and never this copy, copy \
         the whole folder again first.\nIf the data is in {original} on purpose, only rename the \
         unused {copy}",
        mews_base::shell::quote(&format!("{original}/.")),
        mews_base::shell::quote(copy)
    )
}

/// Logged at a start without a command and without a [`LastStart`].
pub const ADDRESSES_UNKNOWN: &str = "this directory has not recorded its addresses yet. If those \
     below are wrong, start once with --s3-addr, --rpc-addr, --web-addr or --admin-addr";
