//! Checks that every version in a listing can be read, whether or not a client knows of it.

use super::Stress;
use crate::{
    client::{ClientRequest, xml_texts},
    clients::EXPIRING_PREFIX,
};

impl Stress {
    pub(crate) fn read_listed_versions(&mut self) -> Result<(), String> {
        if !self.plan.workload.versions {
            return Ok(());
        }
        let listing = self.expect_status(self.members[0], &ClientRequest::ListVersions, 200)?;
        let listing = String::from_utf8_lossy(&listing.body);
        for version in xml_texts(&listing, "Version") {
            let [key, id, size, is_latest] = ["Key", "VersionId", "Size", "IsLatest"]
                .map(|tag| xml_texts(version, tag).concat());
            if key.starts_with(EXPIRING_PREFIX) {
                // A rule may remove it meanwhile.
                continue;
            }
            let current = (is_latest == "true").then(|| ClientRequest::Get(key.clone()));
            for ask in current.into_iter().chain([ClientRequest::GetVersion(key, id)]) {
                let host = self.rng.pick(&self.members);
                let len = self.expect_status(host, &ask, 200)?.body.len();
                if len.to_string() != size {
                    return Err(format!("{ask:?} gave {len} bytes, and is listed with {size}"));
                }
            }
        }
        Ok(())
    }
}
