//! The form of a PostObject.

use core::ops::RangeInclusive;

use bytes::Bytes;
use mews_domain::limits::PUT_SIZE_MAX;

use crate::error::{Code, S3Error};

/// The fields of a form, the result of its policy, and the state for reading its file.
#[derive(Clone, Debug)]
pub struct FormUpload {
    /// Names in lower case.
    pub(crate) fields: Vec<(String, String)>,
    /// The allowed lengths of the file, or the reason why the policy refuses the form. Counts once
    /// the signature is verified.
    pub(crate) policy_result: Result<Option<RangeInclusive<u64>>, S3Error>,
    pub(crate) boundary: Vec<u8>,
    /// The beginning of the file, and of what follows it.
    pub(crate) unread: Bytes,
}

impl FormUpload {
    /// The value of a field. `name` is in lower case.
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    /// Fails if the policy does not allow the form.
    pub(crate) fn check_policy(&self) -> Result<(), S3Error> {
        self.policy_result.clone().map(drop)
    }

    pub(crate) fn len_max(&self) -> u64 {
        let lengths = self.policy_result.as_ref().ok().and_then(Option::as_ref);
        lengths.map_or(PUT_SIZE_MAX, |lengths| PUT_SIZE_MAX.min(*lengths.end()))
    }

    pub(crate) fn check_len(&self, len: u64) -> Result<(), S3Error> {
        match self.policy_result.clone()? {
            Some(lengths) if len < *lengths.start() => Err(S3Error::new(
                Code::EntityTooSmall,
                "Your proposed upload is smaller than the minimum allowed size",
            )
            .detail("ProposedSize", len.to_string())
            .detail("MinSizeAllowed", lengths.start().to_string())),
            Some(_) | None => Ok(()),
        }
    }
}
