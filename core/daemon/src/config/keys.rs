//! The table of all configuration keys, used by the parser and the reference.

/// A table of the configuration file.
pub(super) struct Section {
    /// Empty for the top level.
    pub name: &'static str,
    /// An introduction for the reference.
    pub introduction: &'static str,
    pub keys: &'static [ConfigKey],
}

pub(super) struct ConfigKey {
    pub name: &'static str,
    /// Applies if the key is missing.
    pub default: KeyDefault,
    pub description: &'static str,
    /// A valid value; empty if the value is a table.
    pub example: &'static str,
    /// Another source of the value.
    pub source: ExtraSource,
}

/// The default of a missing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyDefault {
    /// This value.
    Value(&'static str),
    /// No value can express it, so this text describes it.
    Described(&'static str),
    /// The key is required.
    Required,
}

/// An alternative source of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtraSource {
    None,
    /// The value is a secret. It may also come from the file named by `KEY_file`, from `MEWS_KEY`
    /// in the environment, or from the file named by `MEWS_KEY_FILE`.
    Secret,
    /// The value is a secret of one of several tables. It may also come from the file named by
    /// `KEY_file`.
    File,
    /// This environment variable.
    Environment(&'static str),
}

impl Section {
    /// All valid names in the table.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.keys.iter().flat_map(|key| {
            let file = matches!(key.source, ExtraSource::Secret | ExtraSource::File)
                .then(|| format!("{}_file", key.name));
            [key.name.to_owned()].into_iter().chain(file)
        })
    }

    pub fn has(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }
}

const fn key(
    name: &'static str,
    default: KeyDefault,
    example: &'static str,
    description: &'static str,
) -> ConfigKey {
    ConfigKey { name, default, description, example, source: ExtraSource::None }
}

const fn secret_key(
    name: &'static str,
    default: &'static str,
    example: &'static str,
    description: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        default: KeyDefault::Described(default),
        description,
        example,
        source: ExtraSource::Secret,
    }
}

/// A key whose value is a table.
const fn table_key(name: &'static str) -> ConfigKey {
    key(name, KeyDefault::Described("no such table"), "", "")
}

use KeyDefault::{Described, Required, Value};

/// The top level, including the names of the tables.
pub(super) const TOP_LEVEL: Section = Section {
    name: "",
    introduction: "These options must come first in the file, before any `[table]`.",
    keys: &[
        key(
            "metadata_dir",
            Required,
            "\"/var/lib/mews/meta\"",
            "Directory for the metadata database, the node key and the cluster state. Created if \
             missing. An SSD is recommended.",
        ),
        key(
            "data_dir",
            Required,
            "\"/var/lib/mews/data\"",
            "Directory for data blocks, or a list of tables with the `data_dir` options described \
             below.",
        ),
        key(
            "replication_factor",
            Value("3"),
            "1",
            "Number of copies of each object in the initial layout, from 1 to 16. To change it \
             later, use `mews settings copies N`.",
        ),
        key(
            "consistency_mode",
            Value("\"consistent\""),
            "\"consistent\"",
            "`\"consistent\"`: reads return all acknowledged writes. `\"degraded\"`: reads consult \
             a single copy and may return stale data. `\"dangerous\"`: writes also require only \
             one copy, and may be lost if that copy is lost.",
        ),
        key(
            "metadata_fsync",
            Value("true"),
            "true",
            "Sync metadata to disk before acknowledging a write. If `false`, metadata is synced \
             every second: a crash of the daemon loses nothing, but a crash of the machine can \
             lose the last second of writes.",
        ),
        key(
            "metadata_auto_snapshot_interval",
            Described("only the daily snapshot and those from `mews meta snapshot`"),
            "\"6h\"",
            "Interval between additional snapshots of the metadata database, from 10s to 366d. The \
             newest two are kept; to change that, use `mews worker set metadata-snapshots-kept N`. \
             If `metadata_snapshots_dir` is also set, these snapshots replace the daily one, and \
             the trash is therefore disabled.",
        ),
        key(
            "metadata_snapshots_dir",
            Described(
                "`snapshots` in `metadata_dir`; for the daily snapshot, `metadata-snapshots` in a \
                 data directory",
            ),
            "\"/mnt/other-disk/mews-snapshots\"",
            "Directory for all snapshots, each of which is as large as the database. Created if \
             missing.",
        ),
        key(
            "adopt_data_of",
            Described("none"),
            "\"563e1ac825ee3323aa441e72c26d1030d6d4414aeb3dd25287c531e7fc2bc95d\"",
            "ID of a node that has lost its metadata directory. A new node that finds that node's \
             data directories starts as if `--adopt-data` were given; all other nodes ignore this \
             option. Intended for Kubernetes, where all pods share the same command line.",
        ),
        key(
            "data_fsync",
            Value("\"batch\""),
            "\"batch\"",
            "Sync data blocks to disk before acknowledging a write: `\"batch\"` syncs concurrent \
             writes together, and blocks of up to 64 KiB with the metadata. `\"each\"` syncs every \
             file separately. `\"off\"` disables syncing: a power failure can lose acknowledged \
             data on this node.",
        ),
        key(
            "block_size",
            Value("\"1MiB\""),
            "\"4MiB\"",
            "Block size for new objects, from 64KiB to 64MiB.",
        ),
        key(
            "block_cache_size",
            Value("\"256MiB\""),
            "\"1GiB\"",
            "Disk space for caching blocks that were fetched for clients from other nodes over a \
             slow connection. `0` disables the cache.",
        ),
        ConfigKey {
            name: "memory_limit",
            default: KeyDefault::Described(
                "the machine's memory, or the memory limit of the container or service",
            ),
            example: "\"512MiB\"",
            description: "Size buffers and caches for a machine with this much memory (at least \
                 64MiB). This is not a hard limit.",
            source: ExtraSource::Environment("MEWS_MEMORY_LIMIT"),
        },
        key(
            "compression_level",
            Value("1"),
            "\"none\"",
            "The zstd compression level for data blocks, from -99 to 22, or `\"none\"`. \
             Incompressible blocks are stored uncompressed.",
        ),
        key(
            "abort_idle_uploads_after",
            Value("\"7d\""),
            "\"30d\"",
            "Abort incomplete multipart uploads that have received no new part for this long: from \
             1h to 366d, or `\"never\"`. Lifecycle rules can abort them earlier. In a cluster, the \
             shortest value set on any node applies.",
        ),
        key(
            "max_retention_days",
            Described("no limit"),
            "365",
            "Maximum object lock retention period that a client may set, from 0 to 36500 days. \
             Existing locks are not affected. Use the same value on all nodes.",
        ),
        key(
            "allow_public_access",
            Value("true"),
            "false",
            "Allow anonymous (unsigned) requests where a bucket permits them through an ACL, a \
             policy or `mews bucket public`. If `false`, configuring `[s3_web]` is an error. Use \
             the same value on all nodes.",
        ),
        key(
            "trusted_proxies",
            Described(
                "this node accepts no bucket policy with `aws:SourceIp` or `aws:SecureTransport`. \
                 In a policy that another node has accepted, a condition on `aws:SourceIp` never \
                 allows and always denies",
            ),
            "[\"127.0.0.1\", \"10.0.0.0/8\"]",
            "Addresses and networks of the reverse proxies in front of this node. \
             `X-Forwarded-For` and `X-Forwarded-Proto` headers are trusted only from these. Use \
             `[]` if there are no proxies.",
        ),
        secret_key(
            "rpc_secret",
            "the secret in `metadata_dir`, generated on first start",
            "\"00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff\"",
            "Secret shared by all nodes in the cluster: 64 hexadecimal digits. Create one with \
             `openssl rand -hex 32`. Nodes added with `mewsd join` do not need this option. `mews \
             node ban` replaces the secret, after which new nodes need an invitation.",
        ),
        secret_key(
            "encryption_key",
            "the key in `metadata_dir`, if `quickstart`, a join or `mews encryption rotate` has \
             stored one there; otherwise, uploads that request this encryption are refused",
            "\"ffeeddccbbaa99887766554433221100ffeeddccbbaa99887766554433221100\"",
            "Encryption key for objects uploaded with `x-amz-server-side-encryption: AES256`: 64 \
             hexadecimal digits, the same on all nodes. Create one with `openssl rand -hex 32` and \
             keep a copy, because these objects are lost without it. Additional keys, separated by \
             spaces, are used only for decryption. After `mews encryption rotate`, all keys listed \
             here are used only for decryption.",
        ),
        key(
            "rpc_bind_addr",
            Value("\"[::]:3901\""),
            "\"[::]:3901\"",
            "Listen address for connections between nodes: IP:PORT.",
        ),
        ConfigKey {
            name: "rpc_public_addr",
            default: Described("`rpc_bind_addr`"),
            example: "\"node1.example.org:3901\"",
            description: "Public address at which other nodes reach this node: HOST:PORT.",
            source: ExtraSource::Environment("MEWS_ADDRESS"),
        },
        key(
            "bootstrap_peers",
            Value("[]"),
            "[\"node2.example.org:3901\"]",
            "Nodes to connect to on startup: HOST:PORT, or ID@HOST:PORT to verify the node ID. One \
             reachable node is enough to discover the others.",
        ),
        ConfigKey {
            name: "allow_world_readable_secrets",
            default: Value("false"),
            example: "false",
            description: "Accept secrets in world-readable files.",
            source: ExtraSource::Environment("MEWS_ALLOW_WORLD_READABLE_SECRETS"),
        },
        table_key("s3_api"),
        table_key("s3_web"),
        table_key("admin"),
        table_key("tls"),
        table_key("webhook"),
        key(
            "alert_command",
            Described("no command"),
            "[\"/etc/mews/send-mail\", \"me@example.org\"]",
            "Program to run for each [alert](docs/alerts.md#mail), with its arguments. It receives \
             the alert on standard input and the title in `MEWS_ALERT_TITLE`. Use the same command \
             on all nodes.",
        ),
    ],
};

pub(super) const S3_API: Section = Section {
    name: "s3_api",
    introduction: "S3 API.",
    keys: &[
        key(
            "api_bind_addr",
            Described("the S3 API is disabled"),
            "\"[::]:3900\"",
            "Listen address: IP:PORT.",
        ),
        TLS_ADDRESS,
        key("s3_region", Value("\"mews\""), "\"eu-west-1\"", "Region name."),
        key(
            "s3_region_strict",
            Value("false"),
            "true",
            "Reject requests that are signed for another region.",
        ),
        key(
            "s3_signature_v2",
            Value("true"),
            "false",
            "Accept Signature Version 2 in the `Authorization` header, in presigned URLs and in \
             forms. Some clients still use it by default, including boto3 (for presigned URLs) and \
             backup software on NAS devices.",
        ),
        key(
            "root_domain",
            Described("path-style requests only"),
            "\"s3.example.org\"",
            "Domain for virtual-hosted-style requests: BUCKET.s3.example.org. A leading dot is \
             ignored.",
        ),
        key(
            "public_url",
            Described("the console's host with the S3 API's port"),
            "\"https://s3.example.org\"",
            "URL at which clients reach the S3 API, without a path. The web console uses it in \
             links and settings.",
        ),
    ],
};

pub(super) const S3_WEB: Section = Section {
    name: "s3_web",
    introduction: "Website hosting for buckets. Enable a website with `mews bucket website`. If \
         you use the same addresses as in `[s3_api]`, the two \
         [share a port](docs/ports.md#one-public-port).",
    keys: &[
        key(
            "bind_addr",
            Described("no plain HTTP, in which case `tls_bind_addr` is required"),
            "\"[::]:3902\"",
            "Listen address: IP:PORT.",
        ),
        TLS_ADDRESS,
        key(
            "root_domain",
            Described("a website's host name is its bucket name"),
            "\"web.example.org\"",
            "Parent domain for websites: BUCKET.web.example.org. A leading dot is ignored. For any \
             other host, such as `www.example.com`, the bucket of that name is served.",
        ),
        key(
            "index",
            Value("\"index.html\""),
            "\"index.html\"",
            "Default index document for websites.",
        ),
        key(
            "redirect_to_https",
            Value("false"),
            "true",
            "Redirect visitors from plain HTTP to HTTPS. Requires `tls_bind_addr` or a proxy that \
             sets `X-Forwarded-Proto`.",
        ),
        key(
            "serve_stale",
            Value("false"),
            "true",
            "When there is no quorum, serve websites from the copies that are still reachable. \
             These pages may be outdated or already deleted, and carry the header `x-mews-stale: \
             true`.",
        ),
    ],
};

pub(super) const ADMIN: Section = Section {
    name: "admin",
    introduction: "The Admin API, used by `mews`, and metrics.",
    keys: &[
        key(
            "api_bind_addr",
            Described("the Admin API is disabled"),
            "\"127.0.0.1:3903\"",
            "Listen address: IP:PORT.",
        ),
        TLS_ADDRESS,
        secret_key(
            "admin_token",
            "a random token in the file `admin.token`",
            "\"6f8a1c0e5b7d93244ac15e08b2f7d960\"",
            "Admin token with full access, except for metrics: at least 16 visible ASCII \
             characters.",
        ),
        secret_key(
            "metrics_token",
            "none",
            "\"b2f7d9606f8a1c0e5b7d93244ac15e08\"",
            "Token for reading metrics only. If unset, metrics require no authentication.",
        ),
        key(
            "metrics_require_token",
            Value("false"),
            "true",
            "Require a token for metrics even without a `metrics_token`.",
        ),
        key("console", Value("true"), "false", "Serve the web console at `/console/`."),
    ],
};

pub(super) const DATA_DIR: Section = Section {
    name: "data_dir",
    introduction: "Options for each data directory: `data_dir = [{ path = \"/mnt/disk1\", capacity \
         = \"4T\" }, ...]`.",
    keys: &[
        key(
            "path",
            Described(
                "`data` in the node's folder, even if that folder is moved; required if the file \
                 sets `metadata_dir`",
            ),
            "\"/mnt/disk1\"",
            "Path of the directory. Created if missing, unless it is read-only.",
        ),
        key(
            "capacity",
            Described("required for each writable directory if there are several"),
            "\"4T\"",
            "Determines this directory's share of the data relative to the others: a number of \
             bytes, or a size such as `\"4T\"` or `\"500GiB\"`.",
        ),
        key(
            "read_only",
            Value("false"),
            "true",
            "Reject new blocks, and move existing ones to the other directories.",
        ),
    ],
};

pub(super) const TLS: Section = Section {
    name: "tls",
    introduction: "The certificate used on every `tls_bind_addr`. Configure either certificate and \
         key files, `self_signed = true`, or `[tls.acme]`.",
    keys: &[
        key(
            "certificate_file",
            Described("none"),
            "\"/etc/mews/tls/fullchain.pem\"",
            "PEM file containing the certificate and its chain. It is reloaded automatically \
             within 10 seconds of a change.",
        ),
        key(
            "key_file",
            Described("none"),
            "\"/etc/mews/tls/privkey.pem\"",
            "PEM file containing the certificate's private key.",
        ),
        key(
            "self_signed",
            Value("false"),
            "true",
            "Use a self-signed certificate, generated in `metadata_dir` on first start. Its \
             fingerprint is logged for clients that can verify it.",
        ),
        table_key("acme"),
    ],
};

pub(super) const ACME: Section = Section {
    name: "tls.acme",
    introduction: "Automatically obtain and renew certificates from Let's Encrypt or another ACME \
         certificate authority. By adding this section, you accept the authority's terms of \
         service. All nodes share the certificates, so use the same options on all of them. Port \
         443 or port 80 of each domain must reach `tls_bind_addr` or a plain HTTP port of \
         `[s3_api]` or `[s3_web]`.",
    keys: &[
        key(
            "domains",
            Value("[]"),
            "[\"s3.example.org\"]",
            "Domains that always need a certificate. The first one is also used for clients that \
             do not specify a domain. Certificates for the domains of websites and public buckets \
             are obtained on the first visit.",
        ),
        key("email", Described("none"), "\"me@example.org\"", "Contact address for the authority."),
        key(
            "directory",
            Value("\"https://acme-v02.api.letsencrypt.org/directory\""),
            "\"https://acme-staging-v02.api.letsencrypt.org/directory\"",
            "URL of the authority's ACME directory. The system must trust the certificate served \
             at this URL; for a private authority, set the environment variable `SSL_CERT_FILE`.",
        ),
        key(
            "external_account_id",
            Described("none"),
            "\"kid-1\"",
            "Your account ID, if the authority requires external account binding. Must be set \
             together with `external_account_key`.",
        ),
        secret_key(
            "external_account_key",
            "none",
            "\"zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W\"",
            "HMAC key for that account, as provided by the authority.",
        ),
    ],
};

pub(super) const WEBHOOK: Section = Section {
    name: "webhook",
    introduction: "Webhooks for event notifications. Buckets can send events only to the webhooks \
         defined here. Define the same webhooks on all nodes.",
    keys: &[
        key(
            "name",
            Required,
            "\"photos\"",
            "Name used in the ARN that buckets refer to, such as `arn:mews:webhook:::photos`. It \
             may contain letters, digits, `-` and `_`. MinIO's format is also accepted: \
             `arn:minio:sqs::photos:webhook`.",
        ),
        key(
            "url",
            Required,
            "\"https://hooks.example.org/mews\"",
            "URL that receives one POST request per event. For `https://`, the system must trust \
             the server's certificate. Redirects are not followed.",
        ),
        ConfigKey {
            name: "token",
            default: KeyDefault::Described("no `Authorization` header"),
            example: "\"6f8a1c0e5b7d93244ac15e08b2f7d960\"",
            description: "Token for the header `Authorization: Bearer TOKEN`. A value that \
                 contains a space is sent as the entire header, such as `\"Basic YTpi\"`.",
            source: ExtraSource::File,
        },
    ],
};

/// `tls_bind_addr`, which three sections have.
const TLS_ADDRESS: ConfigKey = key(
    "tls_bind_addr",
    Described("no TLS"),
    "\"[::]:443\"",
    "Listen address for HTTPS: IP:PORT. Requires a `[tls]` section.",
);

pub(super) const SECTIONS: [&Section; 7] =
    [&TOP_LEVEL, &S3_API, &S3_WEB, &ADMIN, &TLS, &ACME, &WEBHOOK];

/// The key's name in messages.
pub(super) fn qualify_key(section: &Section, key: &str) -> String {
    if section.name.is_empty() { key.to_owned() } else { format!("[{}] {key}", section.name) }
}
