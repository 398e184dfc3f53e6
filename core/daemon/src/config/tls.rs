//! The section `[tls]`, and the addresses for HTTPS.

use core::net::IpAddr;

use mews_cluster::{
    acme::{Authority, ExternalAccount, LETS_ENCRYPT_DIRECTORY},
    node::Api,
};

use super::{
    keys::{ACME, TLS},
    read_path,
    reader::{ConfigReader, Located, Table},
    secrets::SecretReader,
};
use crate::setup::{Certificate, Listen, Tls};

/// TLS, for the APIs whose sections have an address for it. Also the authority, for ACME.
pub(super) fn read_tls(
    reader: &mut ConfigReader<'_>,
    top: Table<'_, '_>,
    secrets: &SecretReader<'_>,
    sections: [(Api, Option<Table<'_, '_>>); 3],
) -> (Option<Tls>, Option<Authority>) {
    let before = reader.errors.len();
    let listen = read_listeners(reader, sections);
    let table = reader.section(top, &TLS);
    let acme = table.and_then(|table| reader.section(table, &ACME));
    let authority = acme.map(|table| read_authority(reader, secrets, table));
    let certificate = table.and_then(|table| read_path(reader, table, "certificate_file"));
    let key = table.and_then(|table| reader.string(table, "key_file"));
    if let Some(Located { line, value }) = &key
        && let Err(error) = secrets.read_file(value)
    {
        reader.error_at(*line, format!("[tls] key_file: {error}"));
    }
    let files = (certificate, key.map(|key| key.value));
    let self_signed = table.and_then(|table| reader.bool(table, "self_signed")).unwrap_or(false);
    let certificate = match (files, self_signed, &authority) {
        ((Some(certificate), Some(key)), false, None) => Certificate::Files { certificate, key },
        ((None, None), true, None) => Certificate::SelfSigned,
        ((None, None), false, Some(_)) => Certificate::Acme,
        ((None, None), false, None) if table.is_none() && listen.is_empty() => return (None, None),
        _ => {
            if reader.errors.len() == before {
                reader.error(
                    "[tls] needs one of: certificate_file and key_file, self_signed = true, or the \
                     section [tls.acme]",
                );
            }
            return (None, None);
        }
    };
    if listen.is_empty() && reader.errors.len() == before {
        reader.error("[tls] is not used; set tls_bind_addr in [s3_api], [s3_web] or [admin]");
    }
    (Some(Tls { certificate, listen }), authority)
}

fn read_listeners(
    reader: &mut ConfigReader<'_>,
    sections: [(Api, Option<Table<'_, '_>>); 3],
) -> Vec<(Api, Listen)> {
    let mut listen = Vec::new();
    for (api, table) in sections {
        let option = match api {
            Api::S3 => "[s3_api] tls_bind_addr",
            Api::Web => "[s3_web] tls_bind_addr",
            Api::Admin => "[admin] tls_bind_addr",
        };
        let address = table.and_then(|table| reader.address(table, "tls_bind_addr"));
        listen.extend(address.map(|Located { value: address, .. }| {
            (api, Listen { option, address, is_optional: false })
        }));
    }
    listen
}

fn read_authority(
    reader: &mut ConfigReader<'_>,
    secrets: &SecretReader<'_>,
    table: Table<'_, '_>,
) -> Authority {
    let directory = reader.string(table, "directory").map(|Located { line, value }| {
        if !value.starts_with("https://") {
            let expected = "must be the URL of an ACME directory, such as";
            reader.error_at(
                line,
                format!("[tls.acme] directory {expected} \"{LETS_ENCRYPT_DIRECTORY}\""),
            );
        }
        value
    });
    let email = reader.string(table, "email").map(|Located { line, value }| {
        if !value.contains('@') || value.contains(char::is_whitespace) {
            let expected = "must be an address such as \"me@example.org\"";
            reader.error_at(line, format!("[tls.acme] email {expected}, not \"{value}\""));
        }
        value
    });
    let mut domains = Vec::new();
    for Located { line, value } in reader.strings(table, "domains") {
        let domain = value.to_ascii_lowercase();
        match find_domain_error(&domain) {
            Some(error) => {
                reader.error_at(line, format!("[tls.acme] domains: \"{value}\" {error}"))
            }
            None if domains.contains(&domain) => {}
            None => domains.push(domain),
        }
    }
    let id = reader.string(table, "external_account_id").map(|found| found.value);
    let key = secrets.read(reader, Some(table), "external_account_key");
    if id.is_some() != key.is_some() {
        reader.error(
            "[tls.acme] needs both external_account_id and external_account_key, or neither",
        );
    }
    let external_account = id.zip(key).map(|(id, key)| ExternalAccount { id, key });
    let directory = directory.unwrap_or_else(|| LETS_ENCRYPT_DIRECTORY.to_owned());
    Authority { directory, email, external_account, domains }
}

/// Why an authority would not sign a certificate for this domain, if it is clear beforehand.
fn find_domain_error(domain: &str) -> Option<&'static str> {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_label = |label: &str| !label.is_empty() && label.len() < 64 && label.bytes().all(letter);
    if domain.starts_with("*.") {
        Some(
            "is a wildcard, which needs access to your DNS server. Remove it: public buckets and \
             websites get certificates of their own. For private buckets, use certificate_file, or \
             path-style requests",
        )
    } else if domain.parse::<IpAddr>().is_ok() {
        Some("is an address; use a domain, or self_signed = true")
    } else if !domain.contains('.') || domain.len() > 253 || !domain.split('.').all(is_label) {
        Some("is not a public domain such as \"s3.example.org\"")
    } else {
        None
    }
}
