//! The arguments of `mews import`.

use argh::{ArgsInfo, FromArgs};

use crate::{
    failure::Failure,
    transfer::model::{
        exclusion::Exclusions,
        options::{AccessConsent, Flags, TransferOptions},
    },
};

/// Import keys, buckets and objects from another S3 store. Later runs are incremental and copy only
/// changes.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "import",
    example = "Show what an import from Garage would do:\n  {command_name} garage \
               http://10.0.0.2:3903 --token TOKEN --diff",
    note = "An import never modifies the source, and deletes objects from the cluster only with \
            --delete. Output lines starting with ! report remaining differences from the source.",
    error_code(0, "Objects and access rights match the source."),
    error_code(
        1,
        "Failure, or differences remain. With --diff or --verify: also if there is something to \
         import."
    ),
    error_code(2, "Usage error, a missing confirmation, or copies that need --after-cutover.")
)]
pub struct ImportArgs {
    #[argh(subcommand)]
    pub source: Source,
}

#[derive(FromArgs, ArgsInfo, Clone, Debug)]
#[argh(subcommand)]
pub enum Source {
    Garage(Garage),
    Minio(Minio),
    S3(S3),
}

impl Source {
    /// The options that all kinds of sources have.
    pub fn to_options(&self) -> TransferOptions {
        match self {
            Self::Garage(args) => args.to_options(),
            Self::Minio(args) => args.to_options(),
            Self::S3(args) => args.to_options(),
        }
    }
}

/// Refuses options that are out of range, or contradict each other.
pub fn check_usage(options: &TransferOptions) -> Result<(), Failure> {
    if !(1..=1024).contains(&options.connections) {
        return Err(Failure::usage("--connections must be from 1 to 1024"));
    }
    if options.verify && (options.diff || options.flags.overwrite || options.flags.delete) {
        return Err(Failure::usage("--verify cannot be used with --diff, --overwrite or --delete"));
    }
    Ok(())
}

/// Defines the arguments for one kind of source: its own fields, followed by those that all sources
/// have. A macro is needed, because `argh` cannot include one struct of arguments in another.
macro_rules! source {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $type:ident $(<$inner:ident>)?,)* }) => {
        #[derive(FromArgs, ArgsInfo, Clone, Debug)]
        $(#[$about])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type $(<$inner>)?,)*
            /// bucket to import; can be repeated (default: all buckets)
            #[argh(option)]
            pub bucket: Vec<String>,
            /// skip buckets or objects (BUCKET/KEY) matching this pattern, with * and ? as
            /// wildcards and a final / for a folder; can be repeated
            #[argh(option, arg_name = "pattern")]
            pub exclude: Vec<String>,
            /// S3 endpoint of the cluster (default: that of the node serving the Admin API)
            #[argh(option)]
            pub endpoint: Option<String>,
            /// number of objects to copy in parallel (default: 16)
            #[argh(option, default = "16")]
            pub connections: usize,
            /// show what an import would do, without changing anything; exit code 1 if there is
            /// something to import
            #[argh(switch)]
            pub diff: bool,
            /// compare the two stores without copying, reading every object's content from both;
            /// exit code 1 if they differ
            #[argh(switch)]
            pub verify: bool,
            /// resolve conflicts in favour of the source: overwrite newer objects and differing
            /// settings, and revoke access that the source does not grant
            #[argh(switch)]
            pub overwrite: bool,
            /// delete the imported objects that the source no longer has; deletes nothing once
            /// clients write to the cluster
            #[argh(switch)]
            pub delete: bool,
            /// copy buckets and objects although clients write to the cluster, and may have deleted
            /// them on purpose
            #[argh(switch)]
            pub after_cutover: bool,
            /// also give access that may have been withdrawn in the cluster on purpose: any after
            /// the cutover, and that of earlier imports
            #[argh(switch)]
            pub allow_access: bool,
            /// do not verify objects against the source's ETags; for stores whose ETags are not MD5
            /// checksums
            #[argh(switch)]
            pub ignore_etags: bool,
            /// skip the confirmation
            #[argh(switch)]
            pub yes: bool,
        }

        impl $name {
            /// The options that all kinds of sources have.
            pub fn to_options(&self) -> TransferOptions {
                TransferOptions {
                    exclude: Exclusions::new(&self.exclude).into(),
                    verify: self.verify,
                    bucket: self.bucket.clone(),
                    endpoint: self.endpoint.clone(),
                    connections: self.connections,
                    diff: self.diff,
                    flags: Flags {
                        overwrite: self.overwrite,
                        delete: self.delete,
                        after_cutover: self.after_cutover,
                        consent: match self.allow_access {
                            true => AccessConsent::Given,
                            false => AccessConsent::Missing,
                        },
                    },
                    only_missing: false,
                    ignore_etags: self.ignore_etags,
                    yes: self.yes,
                }
            }
        }
    };
}

source! {
    /// Import from Garage 2.0 or later. Copies access keys and their secrets, buckets with their
    /// aliases, permissions, quotas and settings, and all objects.
    #[argh(
        subcommand,
        name = "garage",
        example = "  GARAGE_ADMIN_TOKEN=... {command_name} http://10.0.0.2:3903 --diff\n  \
                   GARAGE_ADMIN_TOKEN=... {command_name} http://10.0.0.2:3903",
        note = "Here, --token is Garage's admin token. To supply the token for the Mews cluster, \
                use MEWS_ADMIN_TOKEN or --dir."
    )]
    Garage {
        /// URL of Garage's Admin API
        #[argh(positional)]
        url: String,
        /// admin token for Garage (default: GARAGE_ADMIN_TOKEN)
        #[argh(option)]
        token: Option<String>,
        /// S3 endpoint of Garage (default: port 3900 on the same host)
        #[argh(option)]
        s3: Option<String>,
    }
}

source! {
    /// Import from MinIO. Copies users and service accounts with their secrets, policies, buckets
    /// with their quotas and settings, and all objects and their versions.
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
        /// access key ID of the root user or another administrator (default: AWS_ACCESS_KEY_ID)
        #[argh(option)]
        access_key: Option<String>,
        /// secret key (default: AWS_SECRET_ACCESS_KEY)
        #[argh(option)]
        secret_key: Option<String>,
        /// also import this access key, with full permissions on the buckets
        #[argh(switch)]
        import_key: bool,
    }
}

source! {
    /// Import from any S3 store. Copies buckets with their settings, and all objects and their
    /// versions.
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
        /// access key ID (default: AWS_ACCESS_KEY_ID)
        #[argh(option)]
        access_key: Option<String>,
        /// secret key (default: AWS_SECRET_ACCESS_KEY)
        #[argh(option)]
        secret_key: Option<String>,
        /// session token for temporary credentials (default: AWS_SESSION_TOKEN)
        #[argh(option)]
        session_token: Option<String>,
        /// region (default: AWS_REGION, or the region that the store requires)
        #[argh(option)]
        region: Option<String>,
        /// also import this access key, with full permissions on the buckets
        #[argh(switch)]
        import_key: bool,
    }
}
