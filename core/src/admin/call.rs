//! The calls of the Admin API.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Only reads.
    Get,
    /// May change something.
    Post,
}

impl Method {
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
        }
    }
}

macro_rules! calls {
    ($($(#[doc = $doc:literal])* $name:ident: $method:ident $(($($parameter:literal),*))?,)*) => {
        /// A call of the Admin API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Call {
            $($(#[doc = $doc])* $name,)*
        }

        impl Call {
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// The name in the path.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// The documentation of the variant, for the OpenAPI document.
            pub fn summary(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($doc),*).trim_ascii(),)*
                }
            }

            pub fn method(self) -> Method {
                match self {
                    $(Self::$name => Method::$method,)*
                }
            }

            /// The names of its query parameters.
            pub fn parameters(self) -> &'static [&'static str] {
                match self {
                    $(Self::$name => &[$($($parameter),*)?],)*
                }
            }
        }
    };
}

calls! {
    /// List the nodes, their roles and status.
    GetClusterStatus: Get,
    /// Get the health of the cluster.
    GetClusterHealth: Get,
    /// Get the disk usage of the cluster.
    GetClusterStatistics: Get,
    /// Connect to nodes.
    ConnectClusterNodes: Post,
    /// Get the current layout and the staged changes.
    GetClusterLayout: Get,
    /// Stage changes of roles and parameters.
    UpdateClusterLayout: Post,
    /// Preview the staged changes.
    PreviewClusterLayoutChanges: Post,
    /// Apply the staged changes as a new version.
    ApplyClusterLayout: Post,
    /// Discard the staged changes.
    RevertClusterLayout: Post,
    /// List the layout versions and the progress of each node.
    GetClusterLayoutHistory: Get,
    /// Stop waiting for permanently lost nodes.
    ClusterLayoutSkipDeadNodes: Post,
    /// Remove permanently lost nodes, even without a quorum. Not in Garage.
    RecoverClusterLayout: Post,
    /// Stage the removal of a node. Not in Garage.
    DrainNode: Post,
    /// Stage the replacement of a node. Not in Garage.
    ReplaceNode: Post,
    /// Forget a node without a role. Not in Garage.
    ForgetNode: Post,
    /// List the admin tokens.
    ListAdminTokens: Get,
    /// Get an admin token.
    GetAdminTokenInfo: Get ("id", "search"),
    /// Get the admin token of this request.
    GetCurrentAdminTokenInfo: Get,
    /// Create an admin token.
    CreateAdminToken: Post,
    /// Update an admin token.
    UpdateAdminToken: Post ("id"),
    /// Delete an admin token.
    DeleteAdminToken: Post ("id"),
    /// Get the version and features of a node.
    GetNodeInfo: Get ("node"),
    /// Get the storage statistics of a node.
    GetNodeStatistics: Get ("node"),
    /// Start or cancel a repair.
    LaunchRepairOperation: Post ("node"),
    /// Get the requests, errors and latencies of a node in each minute of the last day. Not in Garage.
    GetNodeHistory: Get ("node"),
    /// List the background workers.
    ListWorkers: Post ("node"),
    /// Get a background worker.
    GetWorkerInfo: Post ("node"),
    /// Get the settings of background workers.
    GetWorkerVariable: Post ("node"),
    /// Change a setting of background workers.
    SetWorkerVariable: Post ("node"),
    /// Create a snapshot of the metadata database.
    CreateMetadataSnapshot: Post ("node"),
    /// Confirm the clock of a node, its known loss, or the deletion of the rows that it holds back. Not in Garage.
    ConfirmNodeWarning: Post ("node"),
    /// List a page of the objects that need another encryption key than the first one of a node. Not in Garage.
    ListObjectsWithOldKey: Post ("node"),
    /// List blocks with fetch errors.
    ListBlockErrors: Get ("node"),
    /// Get a block and its references.
    GetBlockInfo: Post ("node"),
    /// Retry fetching blocks now.
    RetryBlockResync: Post ("node"),
    /// Delete all objects and uploads that refer to these blocks.
    PurgeBlocks: Post ("node"),
    /// List the access keys.
    ListKeys: Get ("offset", "limit"),
    /// List the access keys with their permissions.
    ListKeysInfo: Get ("offset", "limit"),
    /// Get an access key and its permissions.
    GetKeyInfo: Get ("id", "search", "showSecretKey"),
    /// Create an access key.
    CreateKey: Post,
    /// Import an existing access key.
    ImportKey: Post,
    /// Update the name, expiry and permissions of an access key.
    UpdateKey: Post ("id"),
    /// Delete an access key.
    DeleteKey: Post ("id"),
    /// List the buckets.
    ListBuckets: Get ("offset", "limit"),
    /// List the buckets with their usage, permissions and settings.
    ListBucketsInfo: Get ("offset", "limit"),
    /// Get a bucket with its usage, permissions and settings.
    GetBucketInfo: Get ("id", "globalAlias", "search"),
    /// Create a bucket.
    CreateBucket: Post,
    /// Update the quotas, website, public access and CORS rules of a bucket.
    UpdateBucket: Post ("id"),
    /// Delete an empty bucket.
    DeleteBucket: Post ("id"),
    /// Grant permissions on a bucket to an access key.
    AllowBucketKey: Post,
    /// Revoke permissions on a bucket from an access key.
    DenyBucketKey: Post,
    /// Add an alias to a bucket.
    AddBucketAlias: Post,
    /// Remove an alias from a bucket.
    RemoveBucketAlias: Post,
    /// Abort incomplete multipart uploads.
    CleanupIncompleteUploads: Post,
    /// Get the versions and blocks of an object.
    InspectObject: Get ("bucketId", "key"),
    /// Create a ticket that allows to read one object for ten minutes, for URLs below `/s3/`. Not in Garage.
    CreateObjectTicket: Post,
    /// Create a link with which anybody can download an object for some time. Not in Garage.
    CreateShareLink: Post,
}

impl Call {
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|call| call.name() == name)
    }

    pub fn takes_body(self) -> bool {
        let bare = matches!(
            self,
            Self::PreviewClusterLayoutChanges
                | Self::RevertClusterLayout
                | Self::DeleteAdminToken
                | Self::CreateMetadataSnapshot
                | Self::DeleteKey
                | Self::DeleteBucket
        );
        self.method() == Method::Post && !bare
    }

    /// Whether it goes to the nodes that its parameter `node` selects.
    pub fn is_per_node(self) -> bool {
        self.parameters() == ["node"]
    }
}
