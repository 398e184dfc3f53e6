//! `mews restore --objects-only`: undoes an attack on objects, without giving anybody access.
//!
//! Such a restore changes no setting of an existing bucket. But the attacker may have added a
//! policy or a lifecycle rule, which would expose or delete the restored objects again. So each
//! such setting becomes an *omission*: a difference that is printed with `!`, and makes the exit
//! code 1.

use crate::transfer::{
    model::{
        cluster::ClusterBucket, inventory::SourceBucket, placement::Treatment, setting::POLICY,
        statement::has_deny,
    },
    plan::risks::list_risky_changes,
};

/// Describes each setting of the cluster's bucket, `existing`, that may be an attacker's. `bucket`
/// is the same bucket in the backup, and must still have all its settings.
pub fn describe_risky_settings(bucket: &SourceBucket, existing: &ClusterBucket) -> Vec<String> {
    let describe = |setting| {
        format!(
            "{setting}: changed since the backup, and may give access or delete objects. Check \
             that, because --objects-only changes no setting"
        )
    };
    list_risky_changes(existing, bucket).into_iter().map(describe).collect()
}

/// A bucket of the backup without its permissions and its public access. For a bucket that the
/// restore creates, the notes say what it lacks.
pub fn remove_access(mut bucket: SourceBucket, treatment: Treatment) -> SourceBucket {
    if treatment == Treatment::Create {
        bucket
            .notes
            .hint("it comes back private, and without permissions. See `mews bucket allow`");
        match bucket.find_setting(POLICY).map(has_deny) {
            Some(true) => bucket.notes.report_omission(
                "policy: not restored, so its Deny is not in force. Set the policy before you \
                 give any access",
            ),
            Some(false) => bucket.notes.hint("policy: not restored"),
            None => {}
        }
    }
    let has_acls = bucket.features.has_acls;
    bucket.withhold_all_grants();
    bucket.close_public_access();
    // The ACLs are still compared, to find the objects that an attacker has made public.
    bucket.features.has_acls = has_acls;
    bucket.features.gives_no_acls = true;
    bucket
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_bucket_reports_its_dropped_policy_and_fails_for_a_deny() {
        for (effect, omissions, hints) in [("Deny", 1, 1), ("Allow", 0, 2)] {
            let mut bucket = SourceBucket::default();
            let policy = format!(r#"{{"Statement": {{"Effect": "{effect}"}}}}"#);
            bucket.replace_setting(POLICY, Some(policy));
            let bucket = remove_access(bucket, Treatment::Create);
            assert_eq!(bucket.find_setting(POLICY), None);
            assert_eq!(
                (bucket.notes.omissions.len(), bucket.notes.hints.len()),
                (omissions, hints)
            );
        }
    }
}
