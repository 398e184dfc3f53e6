//! The *marks* of a restore: global aliases that a bucket has until `mews restore` has filled it.
//!
//! | mark | alias | says that |
//! |---|---|---|
//! | access mark | `unfinished-restore-NAME-access` | a new bucket lacks its first settings |
//! | creation mark | `unfinished-restore-NAME` | a new bucket lacks its last settings |
//! | copy mark | `unfinished-restore-ID-SCOPE` | a bucket, new or in use, may lack objects |
//!
//! `NAME` is a hash of the bucket's name in the backup, and `ID` one of its ID in the cluster. The
//! first two marks let a repeated restore write settings, so a bucket in use only gets the third.
//! No mark stands for the user's consent to access.

use mews_base::id::BucketId;
use mews_store::table::access::{BucketRow, RESTORE_MARK_PREFIX};

use crate::digest;

const HASH_DIGITS: usize = 16;
const ACCESS_SUFFIX: &str = "-access";

fn build_stem(text: &str) -> String {
    format!("{RESTORE_MARK_PREFIX}{}", &digest::sha256_hex(text.as_bytes())[..HASH_DIGITS])
}

pub fn build_creation_mark(name: &str) -> String {
    build_stem(name)
}

pub fn build_access_mark(name: &str) -> String {
    format!("{}{ACCESS_SUFFIX}", build_stem(name))
}

/// `scope` tells restores of different parts of the bucket apart.
pub fn build_copy_mark(bucket_id: &str, scope: &str) -> String {
    format!("{}-{scope}", build_stem(bucket_id))
}

/// The scope of a copy mark of this bucket; `None` for any other alias.
pub fn parse_copy_mark<'a>(bucket_id: &str, alias: &'a str) -> Option<&'a str> {
    alias.strip_prefix(&build_copy_mark(bucket_id, ""))
}

pub fn is_access_mark(alias: &str) -> bool {
    alias.strip_suffix(ACCESS_SUFFIX).is_some_and(is_creation_mark)
}

pub fn is_creation_mark(alias: &str) -> bool {
    let is_hash =
        |text: &str| text.len() == HASH_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    alias.strip_prefix(RESTORE_MARK_PREFIX).is_some_and(is_hash)
}

/// The marks among the global aliases of a bucket.
///
/// An S3 client may create a bucket whose name looks like a mark, which must not raise a warning
/// or hold up a backup. Such a bucket has a creator and no other name, whereas a restore creates
/// its buckets without a creator.
pub fn list_marks<'a>(bucket_id: &str, aliases: &[&'a str], has_creator: bool) -> Vec<&'a str> {
    let mut candidates = aliases.to_vec();
    candidates.retain(|alias| alias.starts_with(RESTORE_MARK_PREFIX));
    let is_copy_mark = |alias: &str| parse_copy_mark(bucket_id, alias).is_some();
    let copy_marks = candidates.iter().filter(|alias| is_copy_mark(alias)).count();
    let is_named_by_client = has_creator && aliases.len() - copy_marks == 1;
    candidates.retain(|alias| {
        let is_of_new_bucket = is_creation_mark(alias) || is_access_mark(alias);
        is_copy_mark(alias) || (is_of_new_bucket && !is_named_by_client)
    });
    candidates
}

pub fn list_row_marks(id: BucketId, row: &BucketRow) -> Vec<&str> {
    list_marks(&id.to_string(), &Vec::from_iter(row.global_aliases()), row.owner.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_a_client_has_chosen_is_no_mark() {
        let creation = &*build_creation_mark("photos");
        let access = &*build_access_mark("photos");
        let copy = &*build_copy_mark("1", "all");
        let foreign_copy = &*build_copy_mark("2", "all");
        for (aliases, has_creator, marks) in [
            (vec!["photos", creation, access, copy], false, vec![creation, access, copy]),
            (vec!["photos", creation], true, vec![creation]),
            (vec![access], false, vec![access]),
            (vec![access], true, vec![]),
            (vec![creation, copy], true, vec![copy]),
            (vec!["photos", foreign_copy, "unfinished-restore-notes"], false, vec![]),
        ] {
            assert_eq!(list_marks("1", &aliases, has_creator), marks, "{aliases:?}");
        }
    }
}
