//! What an access key may do in a bucket: in the whole bucket, and below certain prefixes.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    pub read: bool,
    pub write: bool,
    pub owner: bool,
}

impl Permissions {
    pub const NONE: Self = Self { read: false, write: false, owner: false };
    pub const ALL: Self = Self { read: true, write: true, owner: true };

    /// The permissions that `self` has and `other` lacks.
    pub fn subtract(self, other: Self) -> Self {
        Self {
            read: self.read && !other.read,
            write: self.write && !other.write,
            owner: self.owner && !other.owner,
        }
    }
}

/// The permissions as an array, in the order read, write, owner. The commands that change a
/// cluster take this form.
impl From<Permissions> for [bool; 3] {
    fn from(Permissions { read, write, owner }: Permissions) -> Self {
        [read, write, owner]
    }
}

/// All permissions and names that one access key has for one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The ID of the access key.
    pub key: String,
    /// The permissions for the whole bucket.
    pub permissions: Permissions,
    /// Further permissions for the objects with a prefix. They never include `owner`.
    pub prefixes: Vec<(String, Permissions)>,
    /// The local aliases: names by which only this key knows the bucket.
    pub aliases: Vec<String>,
}

impl Grant {
    /// A grant of all permissions for the whole bucket.
    pub fn full(key: &str) -> Self {
        Self { key: key.to_owned(), permissions: Permissions::ALL, ..Self::default() }
    }

    /// Whether the access key may do anything at all. A grant may consist of local aliases alone.
    pub fn has_permissions(&self) -> bool {
        self.list_scopes().any(|(_, permissions)| permissions != Permissions::NONE)
    }

    /// The permissions for the whole bucket, with the prefix `None`, and then those for each
    /// prefix.
    pub fn list_scopes(&self) -> impl Iterator<Item = (Option<&str>, Permissions)> {
        let prefixes = self.prefixes.iter();
        let prefixes = prefixes.map(|(prefix, permissions)| (Some(&**prefix), *permissions));
        [(None, self.permissions)].into_iter().chain(prefixes)
    }
}

/// What `grant` allows beyond `other`, each with its prefix; `None` is the whole bucket.
///
/// A permission also covers longer prefixes. So reading `a/b/` is not beyond reading `a/`.
pub fn subtract_grant(grant: &Grant, other: Option<&Grant>) -> Vec<(Permissions, Option<String>)> {
    let mut excess = Vec::new();
    for (prefix, mut rest) in grant.list_scopes() {
        for (other_prefix, given) in other.into_iter().flat_map(Grant::list_scopes) {
            if prefix.unwrap_or_default().starts_with(other_prefix.unwrap_or_default()) {
                rest = rest.subtract(given);
            }
        }
        if rest != Permissions::NONE {
            excess.push((rest, prefix.map(str::to_owned)));
        }
    }
    excess
}
