//! The table of what a transfer may do. Nothing else reads the flags that allow a step.
//!
//! A *step* is something that would happen, and a *stance* tells which side has the later decisions
//! about a bucket. A flag only ever allows steps, and only `--allow-access` allows those that give
//! access.

use crate::transfer::model::{
    options::{AccessConsent, Flags},
    placement::Stance,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    CreateBucket,
    /// Continue a bucket whose imported objects may come from another source.
    AdoptBucket,
    /// Copy a version or a delete marker.
    CopyObject,
    /// Hide or replace a version that a client has written.
    ReplaceClientObject,
    /// Give a copy a new tag or tag value, a longer lock, or a private ACL.
    AddAttribute,
    /// Remove a tag from a copy, weaken its lock, or give it another ACL.
    RemoveAttribute,
    /// Replace or remove a setting, a quota, a permission or the expiry of a key.
    ReplaceSetting,
    /// Add a key, a permission, a global alias, or anything else by which somebody gains.
    GiveAccess,
    /// The same for access that an import has given before, and that the cluster lacks now.
    GiveAccessAgain,
    /// Restore an object that would be more public than it was in the backup.
    ExceedBackup,
    /// Destroy a copy whose original the source has deleted.
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    AfterCutover,
    AllowAccess,
    Delete,
    Overwrite,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    ClientsWrite,
    MayBeAnotherSource,
    ClusterMayHaveDecided,
    WasWithdrawn,
    WasPrivate,
    DestroysData,
    OnlyObjects,
    RestoreOnlyAdds,
    UnknownVersioning,
    IncompleteListing,
    NoCommonObject,
}

impl Reason {
    /// Continues a sentence after "because".
    pub fn describe(self) -> &'static str {
        match self {
            Self::ClientsWrite => "clients may already write to the cluster",
            Self::MayBeAnotherSource => {
                "the cluster's bucket of this name has imported objects, and none in common with it"
            }
            Self::ClusterMayHaveDecided => "the cluster may have been changed on purpose",
            Self::WasWithdrawn => "an import has given this access before",
            Self::WasPrivate => "it was less public in the backup",
            Self::DestroysData => "the cluster may have the last copy",
            Self::OnlyObjects => "--objects-only changes no setting, and gives no access",
            Self::RestoreOnlyAdds => "a restore deletes nothing",
            Self::UnknownVersioning => "the bucket's versioning at the source is unknown",
            Self::IncompleteListing => "a listing is incomplete",
            Self::NoCommonObject => {
                "it has no object in common with the source, which may be emptied or wrong"
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Do,
    Needs(Flag, Reason),
    Never(Reason),
}

/// The verdict without any flag.
fn look_up_rule(step: Step, stance: Stance) -> Verdict {
    use Stance::{AfterCutover, Following, Fresh, ObjectsOnly, Restoring};
    use Verdict::{Do, Needs, Never};
    match (step, stance) {
        // The source is the truth, or the user has asked for its past.
        (Step::CreateBucket | Step::CopyObject, Fresh | Following | Restoring | ObjectsOnly) => Do,
        // Clients may have deleted the bucket or the object on purpose, which leaves no trace.
        (Step::CreateBucket | Step::CopyObject, AfterCutover) => {
            Needs(Flag::AfterCutover, Reason::ClientsWrite)
        }

        // All objects may have been replaced since the last import, or the name is a coincidence.
        (Step::AdoptBucket, _) => Needs(Flag::Overwrite, Reason::MayBeAnotherSource),

        (Step::ReplaceClientObject | Step::RemoveAttribute, _) => {
            Needs(Flag::Overwrite, Reason::ClusterMayHaveDecided)
        }

        // Applications still change their objects at the source.
        (Step::AddAttribute, Fresh | Following) => Do,
        (Step::AddAttribute, AfterCutover | Restoring | ObjectsOnly) => {
            Needs(Flag::Overwrite, Reason::ClusterMayHaveDecided)
        }

        (Step::ReplaceSetting, Fresh | Following | AfterCutover | Restoring) => {
            Needs(Flag::Overwrite, Reason::ClusterMayHaveDecided)
        }
        (Step::ReplaceSetting, ObjectsOnly) => Never(Reason::OnlyObjects),

        // The source gives this access today, and nobody has withdrawn it in the cluster.
        (Step::GiveAccess, Fresh | Following) => Do,
        (Step::GiveAccess, AfterCutover | Restoring) => {
            Needs(Flag::AllowAccess, Reason::ClusterMayHaveDecided)
        }
        // This also protects a store that clients only read, which shows no sign of its cutover.
        (Step::GiveAccessAgain, Fresh | Following | AfterCutover | Restoring) => {
            Needs(Flag::AllowAccess, Reason::WasWithdrawn)
        }
        (Step::ExceedBackup, Fresh | Following | AfterCutover | Restoring) => {
            Needs(Flag::AllowAccess, Reason::WasPrivate)
        }
        (Step::GiveAccess | Step::GiveAccessAgain | Step::ExceedBackup, ObjectsOnly) => {
            Never(Reason::OnlyObjects)
        }

        (Step::Delete, Fresh | Following) => Needs(Flag::Delete, Reason::DestroysData),
        // The old store may have expired objects since, or its owner is emptying it.
        (Step::Delete, AfterCutover) => Never(Reason::ClientsWrite),
        (Step::Delete, Restoring | ObjectsOnly) => Never(Reason::RestoreOnlyAdds),
    }
}

/// The decisions about one bucket, or about the access keys of a transfer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Verdicts {
    stance: Stance,
    flags: Flags,
    /// Why the source cannot prove any deletion in this bucket.
    deletion_bar: Option<Reason>,
}

impl Verdicts {
    pub fn new(stance: Stance, flags: Flags) -> Self {
        Self { stance, flags, deletion_bar: None }
    }

    #[must_use]
    pub fn forbid_deletions(self, reason: Reason) -> Self {
        Self { deletion_bar: Some(reason), ..self }
    }

    pub fn decide(self, step: Step) -> Verdict {
        let rule = look_up_rule(step, self.stance);
        let Verdict::Needs(flag, _) = rule else { return rule };
        let Flags { overwrite, delete, after_cutover, consent } = self.flags;
        let is_set = match flag {
            Flag::AfterCutover => after_cutover,
            Flag::Delete => delete,
            Flag::Overwrite => overwrite,
            // Implied consent covers only the access that the source is known to give.
            Flag::AllowAccess if step == Step::GiveAccess => consent != AccessConsent::Missing,
            Flag::AllowAccess => consent == AccessConsent::Given,
        };
        match self.deletion_bar {
            Some(reason) if step == Step::Delete => Verdict::Never(reason),
            Some(_) | None if is_set => Verdict::Do,
            Some(_) | None => rule,
        }
    }

    pub fn allows(self, step: Step) -> bool {
        self.decide(step) == Verdict::Do
    }

    /// Whether clients may have changed the bucket since an import.
    pub fn is_after_cutover(self) -> bool {
        self.stance == Stance::AfterCutover
    }

    /// Whether the step is not free in this stance, whatever the flags are.
    pub fn guards(self, step: Step) -> bool {
        look_up_rule(step, self.stance) != Verdict::Do
    }
}

#[cfg(test)]
mod tests {
    use super::{Stance::*, Step::*, *};

    const STANCES: [Stance; 5] = [Fresh, Following, AfterCutover, Restoring, ObjectsOnly];

    const ACCESS_STEPS: [Step; 3] = [GiveAccess, GiveAccessAgain, ExceedBackup];

    const OTHER_STEPS: [Step; 8] = [
        CreateBucket,
        AdoptBucket,
        CopyObject,
        ReplaceClientObject,
        AddAttribute,
        RemoveAttribute,
        ReplaceSetting,
        Delete,
    ];

    fn list_flags() -> impl Iterator<Item = Flags> {
        let consents = [AccessConsent::Missing, AccessConsent::Implied, AccessConsent::Given];
        (0..8).flat_map(move |bits| {
            let [overwrite, delete, after_cutover] = [1, 2, 4].map(|bit| bits & bit != 0);
            consents.map(|consent| Flags { overwrite, delete, after_cutover, consent })
        })
    }

    fn list_cells(steps: &[Step]) -> Vec<(Step, Stance, Flags)> {
        let mut cells = Vec::new();
        for step in steps {
            for stance in STANCES {
                cells.extend(list_flags().map(|flags| (*step, stance, flags)));
            }
        }
        cells
    }

    fn allows(step: Step, stance: Stance, flags: Flags) -> bool {
        Verdicts::new(stance, flags).allows(step)
    }

    #[test]
    fn no_flag_removes_a_step() {
        for (step, stance, flags) in list_cells(&[&ACCESS_STEPS[..], &OTHER_STEPS].concat()) {
            for more in [
                Flags { overwrite: true, ..flags },
                Flags { delete: true, ..flags },
                Flags { after_cutover: true, ..flags },
                Flags { consent: AccessConsent::Given, ..flags },
            ] {
                let is_removed = allows(step, stance, flags) && !allows(step, stance, more);
                assert!(!is_removed, "{step:?} {stance:?} {flags:?} {more:?}");
            }
        }
    }

    #[test]
    fn only_consent_allows_access_and_it_allows_nothing_else() {
        for (step, stance, flags) in list_cells(&ACCESS_STEPS) {
            let only_consent = Flags { consent: flags.consent, ..Flags::default() };
            assert_eq!(allows(step, stance, flags), allows(step, stance, only_consent));
        }
        for (step, stance, flags) in list_cells(&OTHER_STEPS) {
            let without_consent = Flags { consent: AccessConsent::Missing, ..flags };
            assert_eq!(allows(step, stance, flags), allows(step, stance, without_consent));
        }
    }

    #[test]
    fn after_the_cutover_nothing_happens_unasked_and_nothing_is_deleted() {
        for step in [&ACCESS_STEPS[..], &OTHER_STEPS].concat() {
            assert!(!allows(step, AfterCutover, Flags::default()), "{step:?}");
        }
        for (_, stance, flags) in list_cells(&[Delete]) {
            let is_asked_for = flags.delete && matches!(stance, Fresh | Following);
            assert_eq!(allows(Delete, stance, flags), is_asked_for, "{stance:?} {flags:?}");
            let barred = Verdicts::new(stance, flags).forbid_deletions(Reason::IncompleteListing);
            assert!(!barred.allows(Delete));
        }
    }

    #[test]
    fn before_the_cutover_an_import_follows_its_source_unasked() {
        for stance in [Fresh, Following] {
            for step in [CreateBucket, CopyObject, AddAttribute, GiveAccess] {
                assert!(allows(step, stance, Flags::default()), "{step:?} {stance:?}");
            }
            assert!(!allows(GiveAccessAgain, stance, Flags::default()));
        }
    }
}
