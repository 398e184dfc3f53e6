//! Tells where clients and visitors reach a node, as the console does.

use mews_admin_api::{
    api::{GetBucketInfoResponse, GetKeyInfoResponse, LocalGetNodeInfoResponse, NodeEndpoint},
    call,
};
use mews_base::shell::quote;

use super::{
    Client,
    value::{labelled_row, shorten_id},
};
use crate::page::Page;

const IPV6_CAUTION: &str = "[::] includes IPv6, which NAT does not shield: only a firewall keeps \
     the internet from that port.";

/// `None` if the token may not ask. The command has succeeded by then, and this is only a hint.
fn fetch_own_info(client: &Client) -> Option<LocalGetNodeInfoResponse> {
    client.fetch(call::GetNodeInfo, &[("node", "self")]).ok()?.success.into_values().next()
}

/// `None` if the node does not listen.
fn format_url(endpoint: &NodeEndpoint, host: &str, prefers_tls: bool) -> Option<String> {
    let (scheme, port, usual) = match (endpoint.port, endpoint.tls_port) {
        (Some(_), Some(port)) if prefers_tls => ("https", port, 443),
        (Some(port), _) => ("http", port, 80),
        (None, port) => ("https", port?, 443),
    };
    let port = if port == usual { String::new() } else { format!(":{port}") };
    Some(format!("{scheme}://{host}{port}"))
}

/// The settings with which an application uses a new key.
pub(super) fn show_client_settings(client: &Client, key: &GetKeyInfoResponse) -> Page {
    let Some(info) = fetch_own_info(client) else { return Page::new() };
    let admin = client.url();
    let public = info.s3_api.public_url.clone().flatten();
    match public.or_else(|| format_url(&info.s3_api, &admin.host, admin.scheme == "https")) {
        Some(endpoint) => format_settings(&endpoint, &info, key),
        None => {
            Page::new().blank_line().line("This node has no S3 API. Use another one's address.")
        }
    }
}

fn format_settings(
    endpoint: &str,
    info: &LocalGetNodeInfoResponse,
    key: &GetKeyInfoResponse,
) -> Page {
    let region = info.region.as_str();
    let rows = vec![
        labelled_row("endpoint", endpoint),
        labelled_row("region", region),
        labelled_row("addressing", "path style"),
    ];
    let mut page = Page::new().blank_line().line("Settings for applications:").pairs(rows);
    if ["://127.", "://[::1]", "://localhost"].iter().any(|host| endpoint.contains(host)) {
        page = page.line(advise_other_machines(&info.s3_api));
    }
    let id = quote(&key.access_key_id);
    let secret = quote(key.secret_access_key.as_deref().unwrap_or("SECRET_KEY"));
    let repository = quote(&format!("s3:{endpoint}/BUCKET"));
    let endpoint = quote(endpoint);
    let region = quote(region);
    page.blank_line()
        .line("With aws-cli or restic:")
        .line(format!("  export AWS_ACCESS_KEY_ID={id} AWS_DEFAULT_REGION={region}"))
        .line(format!("  export AWS_SECRET_ACCESS_KEY={secret}"))
        .line(format!("  aws --endpoint-url {endpoint} s3 ls s3://BUCKET"))
        .line(format!("  restic -r {repository} init"))
        .line("With rclone:")
        .line(format!(
            "  rclone config create mews s3 provider=Other endpoint={endpoint} region={region} \\"
        ))
        .line(format!("    access_key_id={id} secret_access_key={secret}"))
}

/// With TLS, the configuration file decides the addresses, and the daemon refuses `--s3-addr`.
fn advise_other_machines(s3: &NodeEndpoint) -> String {
    match (s3.port, s3.tls_port) {
        (Some(port), None) => format!(
            "Other machines and containers use the name or address of this machine instead. The \
             node of a folder needs --s3-addr :{port} for that, unless its mews.toml sets the \
             address."
        ),
        (None, _) | (_, Some(_)) => {
            "Other machines use this node's HTTPS address instead. Set it as public_url in \
             [s3_api], so that it appears here and in shared links."
                .to_owned()
        }
    }
}

/// The URL of a bucket's website, or what it lacks.
pub(super) fn show_website(client: &Client, bucket: &GetBucketInfoResponse) -> Page {
    let Some(own) = fetch_own_info(client) else { return Page::new() };
    if is_listening(&own.s3_web) {
        return describe_website(&own.s3_web, bucket);
    }
    let all = client.fetch(call::GetNodeInfo, &[("node", "*")]);
    let mut nodes = all.into_iter().flat_map(|all| all.success.into_values());
    match nodes.find(|node| is_listening(&node.s3_web)) {
        Some(other) => {
            let line =
                format!("This node serves no websites, but {} does.", shorten_id(&other.node_id));
            Page::new()
                .line(client.name_nodes(&line))
                .append(describe_website(&other.s3_web, bucket))
        }
        None => Page::new()
            .warning(
                "No running node serves websites. Add this to a node's mews.toml, and restart it:",
            )
            .line("  [s3_web]")
            .line("  bind_addr = \"[::]:3902\"")
            .line(IPV6_CAUTION),
    }
}

fn is_listening(web: &NodeEndpoint) -> bool {
    web.port.or(web.tls_port).is_some()
}

fn describe_website(web: &NodeEndpoint, bucket: &GetBucketInfoResponse) -> Page {
    let names = &bucket.global_aliases;
    let domain = names.iter().find(|name| name.contains('.'));
    let below_root = names.first().zip(web.root_domain.as_ref());
    let below_root = below_root.map(|(name, root)| format!("{name}.{root}"));
    let is_local = |host: &str| host.ends_with(".localhost");
    let mut page = Page::new();
    for host in domain.into_iter().chain(&below_root) {
        let condition = if is_local(host) {
            "on the node's own machine"
        } else {
            "once that name leads to the node"
        };
        let url = format_url(web, host, !is_local(host));
        page = page.lines(url.map(|url| format!("URL, {condition}: {url}/")));
    }
    if domain.is_none() && below_root.as_deref().is_none_or(is_local) {
        let name = quote(names.first().unwrap_or(&bucket.id));
        page = page.line(format!(
            "Visitors need a domain. Give the bucket its name: mews bucket alias {name} \
             www.example.org"
        ));
    }
    match web.port {
        Some(port) if web.tls_port.is_none() && port != 80 => page
            .line(format!(
                "For visitors, forward port 80 to port {port}. The node of a folder also needs \
             --web-addr '[::]:{port}', unless its mews.toml sets the address."
            ))
            .line(IPV6_CAUTION),
        Some(_) | None => page,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    #[test]
    fn node_with_tls_gets_no_flag_that_it_would_refuse() {
        let plain = advise_other_machines(&sample(&json!({ "port": 9000 })));
        assert!(plain.contains("--s3-addr :9000"), "{plain}");
        let secure = advise_other_machines(&sample(&json!({ "port": 3900, "tlsPort": 443 })));
        assert!(secure.contains("public_url") && !secure.contains("--s3-addr"), "{secure}");
    }

    #[test]
    fn website_has_its_urls_or_asks_for_a_domain() {
        let describe = |web: Value, name: &str| {
            let bucket = sample(&json!({ "globalAliases": [name] }));
            describe_website(&sample(&web), &bucket).render(Screen::default())
        };
        let text = describe(json!({ "port": 3902, "rootDomain": "web.localhost" }), "blog");
        assert!(text.contains("machine: http://blog.web.localhost:3902/\n"), "{text}");
        assert!(text.contains("mews bucket alias blog www.example.org"), "{text}");
        assert!(text.contains("--web-addr '[::]:3902'") && text.contains("NAT"), "{text}");
        let secure = json!({ "port": 80, "tlsPort": 443 });
        let expected = "URL, once that name leads to the node: https://www.example.org/\n";
        assert_eq!(describe(secure.clone(), "www.example.org"), expected);
        assert!(describe(secure, "blog").starts_with("Visitors need a domain"));
    }
}
