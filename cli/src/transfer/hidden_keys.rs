//! Compares the keys that MinIO lists with its own count, because it serves some that it does not
//! list.

use super::model::{census::HiddenKeys, inventory::SourceBucket, notes::Notes};

/// Notes that MinIO may have more keys than the `listed` ones. Its count lags behind, so a
/// deviation is normal while applications run, and is a difference only if the command
/// `verifies`.
pub fn note_hidden_keys(notes: &mut Notes, bucket: &SourceBucket, listed: u64, verifies: bool) {
    let name = bucket.name();
    let note = match &bucket.hidden_keys {
        HiddenKeys::Counted { keys, time } if *keys > listed => format!(
            "MinIO lists {listed} of the {keys} keys that it counted at {time}. After deletions, \
             wait for its next count. Otherwise, it hides keys such as a/b below an object or \
             delete marker a: after your last import with --delete, remove those parents from \
             MinIO, and import again with --after-cutover, and without --delete"
        ),
        HiddenKeys::Counted { keys, time } if *keys < listed && verifies => format!(
            "MinIO lists {listed} keys, but counted only {keys} at {time}, so keys that it does \
             not list may go unnoticed. Wait for its next count"
        ),
        HiddenKeys::Uncounted(reason) if listed > 0 && verifies => format!(
            "keys that MinIO does not list would go unnoticed, because {reason}. To check that, \
             run `find DRIVE/{name} -name xl.meta | wc -l` for one drive of each erasure set: \
             the sum must be {listed}"
        ),
        HiddenKeys::Uncounted(reason) if listed > 0 => {
            let hint = format!("keys that MinIO does not list go unnoticed, because {reason}");
            return notes.hint(hint);
        }
        HiddenKeys::Impossible | HiddenKeys::Counted { .. } | HiddenKeys::Uncounted(_) => {
            return;
        }
    };
    if verifies {
        notes.report_omission(format!("bucket {name}: {note}"));
    } else {
        notes.hint(format!("bucket {name}: {note}"));
    }
}
