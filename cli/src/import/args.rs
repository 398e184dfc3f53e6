//! The arguments of `mews import`.

use argh::{ArgsInfo, FromArgs};

use super::{glob, inventory::InventoryBucket};
use crate::failure::Failure;

/// Import keys, buckets and objects from another S3 store. Repeated, it copies only what has changed since.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "import",
    example = "Show what an import from Garage would do:\n  {command_name} garage \
               http://10.0.0.2:3903 --token TOKEN --diff",
    note = "The source is only read, and no object of the cluster is deleted. Lines that begin \
            with ! name what stays different from the source.",
    error_code(0, "Objects and access are as at the source."),
    error_code(
        1,
        "Failure, or something stays different. With --diff or --verify: also if there is \
         something to import."
    ),
    error_code(2, "Usage error, or a missing confirmation.")
)]
pub struct ImportArgs {
    #[argh(subcommand)]
    pub source: Source,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
pub enum Source {
    Garage(Garage),
    Minio(Minio),
    S3(S3),
}

impl Source {
    pub fn common(&self) -> CommonArgs {
        match self {
            Self::Garage(args) => args.common(),
            Self::Minio(args) => args.common(),
            Self::S3(args) => args.common(),
        }
    }
}

/// The options of all sources.
#[derive(Clone, Debug)]
pub struct CommonArgs {
    pub bucket: Vec<String>,
    pub exclude: Vec<String>,
    pub endpoint: Option<String>,
    pub connections: usize,
    pub diff: bool,
    pub verify: bool,
    pub overwrite: bool,
    pub ignore_etags: bool,
    pub yes: bool,
}

impl CommonArgs {
    pub fn check_usage(&self) -> Result<(), Failure> {
        if !(1..=1024).contains(&self.connections) {
            return Err(Failure::usage("--connections must be from 1 to 1024"));
        }
        if self.verify && (self.diff || self.overwrite) {
            return Err(Failure::usage("--verify cannot be used with --diff or --overwrite"));
        }
        Ok(())
    }

    /// Whether `--exclude` matches the name of a bucket, or `BUCKET/KEY`.
    pub fn excludes(&self, path: &str) -> bool {
        self.exclude.iter().any(|pattern| glob::matches(pattern, path))
    }

    /// Fails if `--bucket` has a name that is not among these.
    pub fn check_bucket_names(&self, names: &[String]) -> Result<(), Failure> {
        match self.bucket.iter().find(|name| !names.contains(name)) {
            Some(name) => Err(Failure::Failed(format!("the source has no bucket {name}"))),
            None => Ok(()),
        }
    }

    pub fn selects_name(&self, name: &str) -> bool {
        !self.excludes(name) && (self.bucket.is_empty() || self.bucket.iter().any(|it| it == name))
    }

    /// The same for a bucket with several names.
    pub fn selects_bucket(&self, bucket: &InventoryBucket) -> bool {
        !bucket.list_names().iter().any(|name| self.excludes(name))
            && bucket.list_names().iter().any(|name| self.selects_name(name))
    }
}

/// Defines the arguments of a source, followed by those of all sources.
macro_rules! source {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $type:ident $(<$inner:ident>)?,)* }) => {
        #[derive(FromArgs, ArgsInfo, Debug)]
        $(#[$about])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type $(<$inner>)?,)*
            /// bucket to import; can be repeated (default: all buckets)
            #[argh(option)]
            pub bucket: Vec<String>,
            /// skip the buckets, or the objects as BUCKET/KEY, that match this pattern with * and ?; can be repeated
            #[argh(option, arg_name = "pattern")]
            pub exclude: Vec<String>,
            /// S3 endpoint of the cluster (default: that of the node with the Admin API)
            #[argh(option)]
            pub endpoint: Option<String>,
            /// number of objects copied at the same time (default 16)
            #[argh(option, default = "16")]
            pub connections: usize,
            /// show what an import would do, without changing anything; exit code 1 if there is something to import
            #[argh(switch)]
            pub diff: bool,
            /// compare both stores without copying, and read the content of every object from both; exit code 1 if they differ
            #[argh(switch)]
            pub verify: bool,
            /// let the source win over the cluster: replace newer objects and different settings, and revoke what the source does not allow
            #[argh(switch)]
            pub overwrite: bool,
            /// do not verify objects against the ETags of the source, for stores whose ETags are no MD5 sums
            #[argh(switch)]
            pub ignore_etags: bool,
            /// skip the confirmation
            #[argh(switch)]
            pub yes: bool,
        }

        impl $name {
            pub fn common(&self) -> CommonArgs {
                CommonArgs {
                    exclude: self.exclude.clone(),
                    verify: self.verify,
                    bucket: self.bucket.clone(),
                    endpoint: self.endpoint.clone(),
                    connections: self.connections,
                    diff: self.diff,
                    overwrite: self.overwrite,
                    ignore_etags: self.ignore_etags,
                    yes: self.yes,
                }
            }
        }
    };
}

source! {
    /// Import from Garage 2.0 or later: access keys with their secrets, buckets with aliases, permissions, quotas and settings, and all objects.
    #[argh(
        subcommand,
        name = "garage",
        example = "  GARAGE_ADMIN_TOKEN=... {command_name} http://10.0.0.2:3903 --diff\n  \
                   GARAGE_ADMIN_TOKEN=... {command_name} http://10.0.0.2:3903",
        note = "--token is the token of Garage. For the token of the cluster, use MEWS_ADMIN_TOKEN \
                or --dir."
    )]
    Garage {
        /// URL of Garage's Admin API
        #[argh(positional)]
        url: String,
        /// admin token of Garage (default GARAGE_ADMIN_TOKEN)
        #[argh(option)]
        token: Option<String>,
        /// S3 endpoint of Garage (default: port 3900 on the same host)
        #[argh(option)]
        s3: Option<String>,
    }
}

source! {
    /// Import from MinIO: users and service accounts with their secrets, policies, buckets with quotas and settings, and all objects with their versions.
    #[argh(
        subcommand,
        name = "minio",
        example = "  AWS_ACCESS_KEY_ID=minioadmin AWS_SECRET_ACCESS_KEY=... \\\n    {command_name} \
                   http://10.0.0.2:9000 --import-key --diff"
    )]
    Minio {
        /// URL of MinIO
        #[argh(positional)]
        url: String,
        /// access key ID of the root user, or of another administrator (default AWS_ACCESS_KEY_ID)
        #[argh(option)]
        access_key: Option<String>,
        /// secret key (default AWS_SECRET_ACCESS_KEY)
        #[argh(option)]
        secret_key: Option<String>,
        /// import this access key, too, with all permissions for the buckets
        #[argh(switch)]
        import_key: bool,
    }
}

source! {
    /// Import buckets with their settings and all objects with their versions from any S3 store.
    #[argh(
        subcommand,
        name = "s3",
        example = "  AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... \\\n    {command_name} \
                   https://s3.eu-central-1.amazonaws.com --region eu-central-1 --bucket photos"
    )]
    S3 {
        /// S3 endpoint
        #[argh(positional)]
        url: String,
        /// access key ID (default AWS_ACCESS_KEY_ID)
        #[argh(option)]
        access_key: Option<String>,
        /// secret key (default AWS_SECRET_ACCESS_KEY)
        #[argh(option)]
        secret_key: Option<String>,
        /// session token of temporary credentials (default AWS_SESSION_TOKEN)
        #[argh(option)]
        session_token: Option<String>,
        /// region (default AWS_REGION, or as the store demands)
        #[argh(option)]
        region: Option<String>,
        /// import this access key, too, with all permissions for the buckets
        #[argh(switch)]
        import_key: bool,
    }
}
