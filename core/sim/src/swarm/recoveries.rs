//! The plans in which an operator recovers from a disaster, with the shipped undo.

use super::RunPlan;
use crate::{
    operator::{Move, set_client},
    rng::Rng,
};

/// The cluster that a story needs.
#[derive(Clone, Copy)]
enum Setting {
    /// One node, and two spare hosts.
    SingleNode,
    /// One copy on three nodes.
    OneCopy,
    /// Three copies on one of these numbers of nodes.
    Nodes(&'static [usize]),
}

/// Mostly three nodes, because only then does a single lost one have whole objects to bring back.
const MOSTLY_THREE: Setting = Setting::Nodes(&[3, 3, 3, 3, 4, 5]);

const RECOVERY_STORIES: [(Setting, &[Move]); 7] = {
    use Move::*;
    [
        (Setting::SingleNode, &[ImageUpload, Grow, Wait, RestoreImage]),
        (MOSTLY_THREE, &[ImageUpload, Replace, WaitWeek, RestoreImage]),
        (MOSTLY_THREE, &[Stop, WaitWeek, FollowAdvice, RestoreBackup, Start]),
        (
            MOSTLY_THREE,
            &[Burn, WaitWeek, RemoveNode, CreateBuckets, RestoreBackup, StartOne, WipeDrained],
        ),
        (MOSTLY_THREE, &[Burn, Recover, RestoreBackup, FollowAdvice, CreateBuckets, Wait, Start]),
        (MOSTLY_THREE, &[BurnBehindThinLine, Recover, DeleteLost, StartOne, FollowAdvice]),
        (MOSTLY_THREE, &[BurnBehindThinLine, Recover, RestoreBackup, WaitWeek, StartOne]),
    ]
};

/// No story cuts lines or wipes a node, because a node that cannot hear of a problem need not pause
/// its expiry.
const WRONG_DROP_STORIES: [(Setting, &[Move]); 9] = {
    use Move::*;
    [
        (MOSTLY_THREE, &[AdoptData]),
        (MOSTLY_THREE, &[RestoreSnapshot]),
        (MOSTLY_THREE, &[RestoreHost]),
        (Setting::OneCopy, &[RestoreSnapshot]),
        (MOSTLY_THREE, &[LoseAllMetadata]),
        // A new drop follows the acceptance of a loss.
        (MOSTLY_THREE, &[RestoreSnapshot, FollowAdvice, AdoptData]),
        (MOSTLY_THREE, &[StopOne, RemoveNode, FollowAdvice, StartOne]),
        (MOSTLY_THREE, &[Burn, Recover, FollowAdvice, StartOne]),
        // The recovery waits for a week. Some blocks have no file on the stopped node.
        (Setting::Nodes(&[5]), &[StopOne, AdoptData, WaitWeek, Start]),
    ]
};

impl RunPlan {
    /// Gives the careless operator a story of a recovery, with up to three other moves in it. Lets
    /// the careful operator sometimes wait for a week.
    pub(crate) fn enable_recoveries(&mut self, seed: u64) -> Result<(), String> {
        if self.moves.is_empty() && self.bad_day.is_none() {
            return Err("`recoveries` needs `operator` or `bad_day` before it".to_owned());
        }
        self.use_shipped_undo(seed)?;
        if self.bad_day.is_some() {
            self.waits_a_week = true;
            return Ok(());
        }
        let mut rng = Rng::new(seed ^ 0x7265_636f_7665);
        self.choose_story(&RECOVERY_STORIES, &mut rng);
        for _ in 0..rng.below(4) {
            self.moves.insert(1 + rng.index(self.moves.len()), Move::choose_any(&mut rng));
        }
        Ok(())
    }

    /// Gives the careless operator a story whose recoveries drop live data.
    pub(crate) fn enable_wrong_drops(&mut self, seed: u64) -> Result<(), String> {
        if self.moves.is_empty() {
            return Err("`wrong_drops` needs `operator` before it".to_owned());
        }
        self.use_shipped_undo(seed)?;
        self.options.drops_during_recovery = true;
        self.choose_story(&WRONG_DROP_STORIES, &mut Rng::new(seed ^ 0x0064_726f_7073));
        Ok(())
    }

    fn use_shipped_undo(&mut self, seed: u64) -> Result<(), String> {
        self.enable_holds();
        self.sleeps_long = true;
        // Only the full client keeps the lengths of a key's writes unique after a restore.
        set_client(self, seed, "full")
    }

    fn choose_story(&mut self, stories: &[(Setting, &[Move])], rng: &mut Rng) {
        let (setting, moves) = rng.pick(stories);
        let (nodes, spare_hosts, copies) = match setting {
            Setting::SingleNode => (1, 2, 1),
            Setting::OneCopy => (3, 0, 1),
            Setting::Nodes(counts) => (rng.pick(counts), 0, 3),
        };
        let zones = rng.pick(&[2, 3, 3]);
        self.zones = (0..nodes).map(|host| host % zones).collect();
        let may_replace = moves.contains(&Move::Replace);
        self.spare_hosts = if may_replace { rng.index(2) } else { spare_hosts };
        self.replication = copies;
        self.moves = [&[Move::BackUp], moves].concat();
    }
}
