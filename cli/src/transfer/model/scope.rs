//! Which objects of a bucket a restore copies. A restore names its scope in the alias that marks
//! the bucket as unfinished, so that a smaller restore does not end the warning about a larger one.

use std::fmt;

use mews_domain::digest;

const WHOLE: &str = "all";
const CHOSEN_RUN_SUFFIX: &str = "-at";

#[derive(Clone, Debug)]
pub struct RestoreScope {
    /// [`WHOLE`], or a hash of the selection. The hash has only two digits, which bounds the number
    /// of different marks: the record of a bucket keeps each alias that it has ever had.
    part: String,
    /// Whether the restore has `--at`. A restore without it does not finish such a one, because the
    /// last run may lack the objects of the chosen run.
    has_chosen_run: bool,
}

impl RestoreScope {
    /// `selection` describes the options that leave objects out, if there are any.
    pub fn new(selection: Option<&str>, has_chosen_run: bool) -> Self {
        let part = match selection {
            Some(text) => digest::sha256_hex(text.as_bytes())[..2].to_owned(),
            None => WHOLE.to_owned(),
        };
        Self { part, has_chosen_run }
    }

    /// Whether the restore whose scope is printed as `text` has `--at`.
    pub fn names_chosen_run(text: &str) -> bool {
        text.ends_with(CHOSEN_RUN_SUFFIX)
    }

    pub fn is_whole(&self) -> bool {
        self.part == WHOLE
    }

    /// Whether this restore also does the work of one whose scope is printed as `other`.
    pub fn covers(&self, other: &str) -> bool {
        let part = match other.strip_suffix(CHOSEN_RUN_SUFFIX) {
            Some(_) if !self.has_chosen_run => return false,
            Some(part) => part,
            None => other,
        };
        self.is_whole() || self.part == part
    }
}

impl fmt::Display for RestoreScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.part, if self.has_chosen_run { CHOSEN_RUN_SUFFIX } else { "" })
    }
}
