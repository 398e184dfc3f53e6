//! The calls of the Admin API. `call/table.rs` lists them.

use serde::Serialize;
use serde_json::Value;

/// Reading and listing objects by this API, in the scope of a token.
pub const READ_OBJECTS: &str = "ReadObjects";

/// Reading objects below `/backup/`, and the calls of a backup, in the scope of a token.
pub const BACKUP_SCOPE: &str = "Backup";

/// One call as a type, such as [`RotateKey`]. It ties the server's handler and each client to the
/// same body and answer.
pub trait TypedCall: Copy {
    const CALL: Call;
    type Body;
    type Answer: Serialize;
}

/// The body of a call that takes none.
#[derive(Debug, Serialize)]
pub struct NoBody {}

/// Who answers a call.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    Cluster(ClusterCall),
    Nodes(NodeCall),
}

/// What a call does, and thus what the history records of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Changes nothing in the cluster, and is not recorded.
    Reads,
    Changes,
    /// Its body has no secret, so all its texts are recorded.
    ChangesWithoutSecret,
    /// Only shows a plan, unless its body has a `version`.
    ChangesWithVersion,
    /// Only shows a plan, unless its body has the plan's `state`.
    ChangesAfterPlan,
    /// Changes the bucket that its parameter `id` names.
    ChangesBucket,
    /// The ID in its answer is recorded.
    Creates,
    /// Its body names the new bucket, and its answer has the ID.
    CreatesBucket,
}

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

macro_rules! body_type {
    () => {
        NoBody
    };
    ($body:ty) => {
        $body
    };
}

/// The value. A repetition of `calls!` that mentions an optional column is skipped for the rows
/// without it.
macro_rules! if_given {
    ($column:ty, $value:expr) => {
        $value
    };
}

macro_rules! calls {
    ($(
        $(#[doc = $doc:literal])*
        $name:ident($($body:ty)?) $(-> $answer:ty)? $(=> $node_answer:ty)?:
            $tag:literal, $method:ident $(($($parameter:literal),*))?,
            $effect:ident $(($check:literal))?
            $(, [$($scope:expr),*])? $(, level $level:literal)?;
    )*) => {
        /// Any call of the Admin API. Each also has a type of the same name: see [`TypedCall`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Call {
            $($(#[doc = $doc])* $name,)*
        }

        $(
            $(#[doc = $doc])*
            #[derive(Clone, Copy, Debug)]
            pub struct $name;

            const _: () = assert!(
                matches!(Effect::$effect, Effect::Reads) == stringify!($($check)?).is_empty(),
                "each call that changes something names its check, as in Changes(\"key list\")"
            );

            impl TypedCall for $name {
                const CALL: Call = Call::$name;
                type Body = body_type!($($body)?);
                type Answer = $($answer)? $(PerNode<$node_answer>)?;
            }
        )*

        /// A call that the receiving node answers for the whole cluster.
        #[derive(Clone, Copy, Debug)]
        pub enum ClusterCall {
            $($(#[doc = concat!("Answers `", stringify!($answer), "`.")] $name($name),)?)*
        }

        /// A call that goes to the nodes that its parameter `node` selects.
        #[derive(Clone, Copy, Debug)]
        pub enum NodeCall {
            $($(#[doc = concat!("Answers `", stringify!($node_answer), "`.")] $name($name),)?)*
        }

        impl From<NodeCall> for Call {
            fn from(call: NodeCall) -> Self {
                match call {
                    $($(NodeCall::$name(_) => if_given!($node_answer, Self::$name),)?)*
                }
            }
        }

        impl Call {
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// The name in the path.
            pub const fn name(self) -> &'static str {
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

            pub fn effect(self) -> Effect {
                match self {
                    $(Self::$name => Effect::$effect,)*
                }
            }

            /// The arguments of `mews` that show whether its change has taken effect.
            pub fn check_command(self) -> Option<&'static str> {
                let commands: &[&'static str] = match self {
                    $(Self::$name => &[$($check)?],)*
                };
                commands.first().copied().filter(|command| !command.is_empty())
            }

            /// The lowest level of a cluster that may answer it; `None` if every cluster may.
            pub fn level(self) -> Option<Level> {
                let levels: &[Level] = match self {
                    $(Self::$name => &[$(Level($level))?],)*
                };
                levels.first().copied()
            }

            /// The names in the scope of a token that permit it, besides its own.
            pub fn other_scopes(self) -> &'static [&'static str] {
                match self {
                    $(Self::$name => const { &[$($($scope),*)?] },)*
                }
            }

            pub fn target(self) -> Target {
                match self {
                    $(Self::$name =>
                        $(if_given!($answer, Target::Cluster(ClusterCall::$name($name))))?
                        $(if_given!($node_answer, Target::Nodes(NodeCall::$name($name))))?,)*
                }
            }

            /// Its section in the OpenAPI document.
            #[cfg(test)]
            pub(crate) fn tag(self) -> &'static str {
                match self {
                    $(Self::$name => $tag,)*
                }
            }

            pub fn takes_body(self) -> bool {
                match self {
                    $(Self::$name => !matches!(stringify!($($body)?), ""),)*
                }
            }

            #[cfg(test)]
            pub(crate) fn body_schema(self, generator: &mut SchemaGenerator) -> Option<Schema> {
                match self {
                    $(Self::$name => [$(generator.subschema_for::<$body>())?].into_iter().next(),)*
                }
            }

            /// For a call about nodes, the answer of one node.
            #[cfg(test)]
            pub(crate) fn answer_schema(self, generator: &mut SchemaGenerator) -> Schema {
                match self {
                    $(Self::$name => generator.subschema_for::<$($answer)? $($node_answer)?>(),)*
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

mod table;

pub use self::table::*;

impl Call {
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|call| call.name() == name)
    }

    /// Whether a request with this body asks for a change, and not for a plan.
    pub fn is_change(self, body: &Value) -> bool {
        let is_dry_run = body["dryRun"] == true
            || (self.effect() == Effect::ChangesWithVersion && body["version"].is_null())
            || (self.effect() == Effect::ChangesAfterPlan && body["state"].is_null());
        self.effect() != Effect::Reads && !is_dry_run
    }

    /// Whether it goes to the nodes that its parameter `node` selects.
    pub fn is_per_node(self) -> bool {
        matches!(self.target(), Target::Nodes(_))
    }
}
