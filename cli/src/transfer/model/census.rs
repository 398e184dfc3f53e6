//! The facts about a whole bucket that a comparison collects on its way.

/// It covers excluded keys, too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Whether both sides have the same content under some key. Empty objects do not count, because
    /// unrelated buckets often share a folder marker.
    pub has_common_object: bool,
    /// The first key with a version in the cluster that is not known to come from an import. Delete
    /// markers do not count, because those of an import have no mark either.
    pub client_write: Option<String>,
}
