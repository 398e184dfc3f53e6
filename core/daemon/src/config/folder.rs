//! The optional `mews.toml` in a node's directory, which needs only the options that it changes.

use mews_base::shell::quote;
use mews_cluster::node::Api;

use crate::{
    args::Quickstart,
    setup::{Listen, Setup},
};

/// Takes all that the file leaves open from `base`.
pub(super) fn fill_defaults(setup: &mut Setup, base: &Setup, has_rpc_address: bool) {
    // An API with only a TLS address gets no plain port.
    if !setup.has_api(Api::S3) {
        setup.s3 = base.s3;
    }
    if !setup.has_api(Api::Web) && setup.config.allow_public_access {
        setup.web = base.web;
    }
    if !setup.has_api(Api::Admin) {
        setup.admin = base.admin;
    }
    if !has_rpc_address {
        setup.rpc = base.rpc;
        setup.opens_rpc_on_invitation = base.opens_rpc_on_invitation;
    }
    let config = &mut setup.config;
    config.root_domain = config.root_domain.take().or_else(|| base.config.root_domain.clone());
    let web = &mut config.web;
    web.root_domain = web.root_domain.take().or_else(|| base.config.web.root_domain.clone());
    setup.quickstart_dir.clone_from(&base.quickstart_dir);
    setup.quickstart.clone_from(&base.quickstart);
    setup.last_start.clone_from(&base.last_start);
}

/// A warning for each API whose plain port the file has closed without naming it.
pub(super) fn list_closed_ports(setup: &Setup) -> impl Iterator<Item = String> {
    let apis = [
        (Api::S3, setup.s3, "[s3_api]", "api_bind_addr", 3900),
        (Api::Web, setup.web, "[s3_web]", "bind_addr", 3902),
        (Api::Admin, setup.admin, "[admin]", "api_bind_addr", 3903),
    ];
    let closed = apis.into_iter().filter(|(api, plain, ..)| plain.is_none() && setup.has_api(*api));
    closed.map(|(_, _, section, option, port)| {
        format!(
            "{section} has only tls_bind_addr, so its port for plain HTTP, usually {port}, is \
             closed. To keep that port, also set {option}"
        )
    })
}

/// A warning for each address of a flag, given now or remembered, that the file replaces or closes.
pub(super) fn list_overridden_flags(setup: &Setup) -> Vec<String> {
    let flags = &setup.last_start;
    let defaults = Quickstart::with_dir(String::new());
    // A node opens this port to all addresses without a flag, when it joins.
    let rpc_addr = flags.rpc_addr.filter(|address| !address.ip().is_unspecified());
    let all = [
        ("--s3-addr", flags.s3_addr, defaults.s3_address(), setup.s3),
        ("--rpc-addr", rpc_addr, defaults.rpc_address(), Some(setup.rpc)),
        ("--web-addr", flags.web_addr, defaults.web_address(), setup.web),
        ("--admin-addr", flags.admin_addr, defaults.admin_address(), setup.admin),
    ];
    let mut warnings = Vec::new();
    for (flag, wanted, default, listen) in all {
        // Port 0 selects any free port, so no client relies on it.
        let Some(wanted) = wanted.filter(|it| *it != default && it.port() != 0) else { continue };
        match listen {
            Some(listen) if listen.address == wanted => {}
            Some(Listen { option, address, .. }) => warnings.push(format!(
                "{option} = \"{address}\" overrides {flag} {wanted}. If clients use that address, \
                 set the option to \"{wanted}\". Otherwise, a start with {flag} {} ends this \
                 warning",
                quote(&address.to_string())
            )),
            None => warnings.push(format!("this file closes the port of {flag} {wanted}")),
        }
    }
    warnings
}
