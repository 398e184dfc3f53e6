//! The record of each key: the objects that it had, and what has happened to it since.

pub(super) type Headers = Vec<(&'static str, &'static str)>;

/// The key consists of 32 bytes with the value 5.
const CUSTOMER_KEY: [(&str, &str); 3] = [
    ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
    ("x-amz-server-side-encryption-customer-key", "BQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQU="),
    ("x-amz-server-side-encryption-customer-key-md5", "AySEl1S2wPAexPw5yRqWMQ=="),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encryption {
    Plain,
    /// SSE-S3.
    Cluster,
    /// SSE-C.
    Customer,
}

impl Encryption {
    pub(super) const ALL: [Self; 3] = [Self::Plain, Self::Cluster, Self::Customer];

    /// The header fields of a PUT, and of the creation of an upload.
    pub(super) fn list_creation_headers(self) -> Headers {
        match self {
            Self::Cluster => vec![("x-amz-server-side-encryption", "AES256")],
            Self::Plain | Self::Customer => self.list_key_headers(),
        }
    }

    /// The header fields of a read, and of a part.
    pub(super) fn list_key_headers(self) -> Headers {
        match self {
            Self::Plain | Self::Cluster => Vec::new(),
            Self::Customer => CUSTOMER_KEY.to_vec(),
        }
    }
}

/// An object, as S3 shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Object {
    pub bytes: Vec<u8>,
    pub etag: String,
    pub part_count: Option<String>,
    /// The answer of GetObjectTagging.
    pub tags: Vec<u8>,
}

/// The state of a key before the accident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    /// Its object is older than a day, or versioning keeps it.
    Old,
    /// It was written an hour before, or during the accident.
    Young,
    /// It was deleted on purpose an hour before.
    Purged,
}

/// The effect of the accident on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    Spared,
    Deleted,
    /// With these bytes.
    Overwritten(Vec<u8>),
}

/// A deliberate change after the operator's `until`, of a key that the accident has spared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaterChange {
    /// Its object from before the accident was deleted or overwritten.
    Replaced,
    CreatedAndDeleted,
}

#[derive(Clone, Debug)]
pub(super) struct KeyRecord {
    pub name: String,
    /// All writes of a key use the same encryption, so a reader knows which header fields to send.
    pub encryption: Encryption,
    /// Whether its objects from before the accident have a public ACL.
    pub is_public: bool,
    /// Its objects from before the accident, oldest first.
    pub objects: Vec<Object>,
    pub age: Age,
    pub harm: Harm,
    pub later_change: Option<LaterChange>,
    /// The bytes of an acknowledged PUT after the accident, mostly during the undo.
    pub concurrent_write: Option<Vec<u8>>,
    /// The result of the last read.
    pub current: Option<Object>,
}

impl KeyRecord {
    pub(super) fn new(name: String, encryption: Encryption, age: Age) -> Self {
        Self {
            name,
            encryption,
            is_public: false,
            objects: Vec::new(),
            age,
            harm: Harm::Spared,
            later_change: None,
            concurrent_write: None,
            current: None,
        }
    }

    /// The bytes of the last acknowledged write since the beginning of the accident.
    pub(super) fn find_last_write(&self) -> Option<&Vec<u8>> {
        match (&self.concurrent_write, &self.harm) {
            (Some(bytes), _) | (None, Harm::Overwritten(bytes)) => Some(bytes),
            (None, Harm::Spared | Harm::Deleted) => None,
        }
    }

    /// Whether the current object has the bytes of that write.
    pub(super) fn has_last_write(&self) -> bool {
        let current = self.current.as_ref().map(|object| &object.bytes);
        current.is_some() && current == self.find_last_write()
    }

    /// Whether the current object is any of those from before the accident.
    pub(super) fn has_former_object(&self) -> bool {
        self.current.as_ref().is_some_and(|current| self.objects.contains(current))
    }

    /// Whether the current object is the last one from before the accident.
    pub(super) fn has_last_object(&self) -> bool {
        self.current.as_ref() == self.objects.last()
    }

    pub(super) fn describe(&self) -> String {
        let harm = match self.harm {
            Harm::Spared => "spared",
            Harm::Deleted => "deleted",
            Harm::Overwritten(_) => "overwritten",
        };
        let Self { name, age, encryption, .. } = self;
        format!("{name} ({age:?}, {encryption:?}, {harm}) {}", self.describe_current())
    }

    fn describe_current(&self) -> String {
        let Some(current) = &self.current else { return "is missing".to_owned() };
        if self.has_last_write() {
            return "has its last write".to_owned();
        }
        if let Some(index) = self.objects.iter().position(|object| object == current) {
            return format!("has object {} of its {}", index + 1, self.objects.len());
        }
        if self.objects.iter().any(|object| object.bytes == current.bytes) {
            return "has former bytes with another ETag, other parts or other tags".to_owned();
        }
        format!("has {} other bytes", current.bytes.len())
    }
}
