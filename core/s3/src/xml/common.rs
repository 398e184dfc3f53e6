//! Elements that the documents of several operations share.

use mews_base::checksum::{Algorithm, Checksum, Scope};
use serde::{Serialize, Serializer};

/// An additional checksum as XML elements; empty without one.
#[derive(Default)]
pub(crate) struct ChecksumXml {
    value: Option<(Algorithm, String)>,
    scope: Option<Scope>,
}

impl ChecksumXml {
    /// The checksum of an object, with its type. `parts` is the number of parts of a multipart
    /// object.
    pub fn of_object(checksum: Option<&Checksum>, parts: Option<u16>) -> Self {
        let value = checksum.map(|checksum| (checksum.algorithm, checksum.to_base64(parts)));
        Self { value, scope: checksum.map(|checksum| checksum.scope) }
    }

    pub fn of_part(checksum: Option<&Checksum>) -> Self {
        Self { scope: None, ..Self::of_object(checksum, None) }
    }
}

impl Serialize for ChecksumXml {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value =
            self.value.iter().map(|(algorithm, text)| (algorithm.element_name(), text.as_str()));
        let scope = self.scope.iter().map(|scope| ("ChecksumType", scope.name()));
        serializer.collect_map(value.chain(scope))
    }
}
