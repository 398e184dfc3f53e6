//! The faults between the accident and the undo.

use std::time::Duration;

use mews_core::block::disk::Disk;

use super::{
    BLOCK_SIZE, HOUR, MINUTE,
    gaps::GapCause,
    story::{BucketState, Story},
};
use crate::{
    host::Crash,
    scripts::{SECOND, replace_host},
};

/// Less than the 15 minutes after which a node refuses signatures.
const SKEW_MS: i64 = 10 * 60 * 1000;

const DAY_MS: i64 = 24 * 3600 * 1000;

/// The capacity of a disk that is not tight.
const AMPLE_CAPACITY: u64 = 1 << 40;

#[derive(Clone, Copy, Debug)]
enum Mishap {
    PowerCut,
    WrongClock,
    LayoutChange,
    LostDisks,
    LostSnapshots,
    TightDisks,
    FullMetadataDisks,
    Flood,
}

impl Story<'_> {
    pub(super) fn skew_clock_at_random(&mut self) {
        if !self.stress.rng.one_in(3) {
            return;
        }
        let host = self.pick_host();
        let skew = self.stress.rng.pick(&[-SKEW_MS, SKEW_MS]);
        self.skewed_clock = Some((host, skew));
        self.set_skew(host, skew);
    }

    fn set_skew(&mut self, host: usize, skew: i64) {
        self.stress.cluster.world.stats.skews += 1;
        self.stress.add_trace_line(&format!("the clock of host {host} is off by {skew} ms"));
        self.stress.cluster.hosts[host].set_skew(skew);
    }

    /// Never both losses: together with an absent host, they could take all three copies of a row.
    fn pick_loss(&mut self) -> Mishap {
        // A draw would change the stories of the seeds that `undo.txt` pins.
        if self.until.is_none() {
            return Mishap::LostDisks;
        }
        self.stress.rng.pick(&[Mishap::LostDisks, Mishap::LostSnapshots])
    }

    /// Lets this time since the accident pass, with up to two mishaps. A member may then be off, or
    /// have a tight disk.
    pub(super) fn suffer_mishaps(&mut self, delay: Duration) -> Result<(), String> {
        let mut mishaps = vec![
            Mishap::PowerCut,
            Mishap::WrongClock,
            Mishap::LayoutChange,
            self.pick_loss(),
            Mishap::TightDisks,
            Mishap::FullMetadataDisks,
        ];
        if self.bucket != BucketState::Deleted {
            mishaps.push(Mishap::Flood);
        }
        let count: u32 = self.stress.rng.pick(&[0, 1, 2, 2, 2]);
        for turn in 1..=count {
            self.pass_until(self.accident_at.after(delay * turn / 3))?;
            let index = self.stress.rng.index(mishaps.len());
            self.suffer(mishaps.swap_remove(index))?;
        }
        // Never the first member, which changes the layout, or the last one, which that change may
        // replace.
        let inner = 1 + self.stress.rng.index(self.stress.members.len() - 2);
        let host = self.stress.members[inner];
        let trouble = self.stress.rng.below(6);
        if trouble < 2 {
            self.stress.stop_host(host, Crash::Power);
            self.absent_host = Some(host);
        }
        self.pass_until(self.accident_at.after(delay))?;
        if trouble == 1 {
            // Its rows and snapshots are old.
            self.end_absence()?;
        }
        if trouble == 2 {
            self.tighten_disk(host)?;
        }
        self.wait_awake(10 * SECOND)
    }

    fn suffer(&mut self, mishap: Mishap) -> Result<(), String> {
        self.stress.add_trace_line(&format!("mishap: {mishap:?}"));
        match mishap {
            Mishap::PowerCut => self.restart_hosts(Crash::Power, MINUTE)?,
            Mishap::WrongClock => self.run_with_wrong_clock()?,
            Mishap::LayoutChange => {
                self.begin_layout_change()?;
                self.stress.wait_for_one_layout()?;
            }
            Mishap::LostDisks => self.replace_disks()?,
            Mishap::LostSnapshots => self.lose_snapshots()?,
            Mishap::TightDisks => self.run_with_tight_disks()?,
            Mishap::FullMetadataDisks => self.run_with_full_metadata_disks()?,
            Mishap::Flood => self.flood_trash()?,
        }
        self.settle()
    }

    pub(super) fn restart_hosts(&mut self, how: Crash, downtime: Duration) -> Result<(), String> {
        let count = self.stress.cluster.hosts.len();
        (0..count).for_each(|host| self.stress.stop_host(host, how));
        self.stress.cluster.stay_down(downtime);
        (0..count).try_for_each(|host| self.stress.boot(host))
    }

    fn run_with_wrong_clock(&mut self) -> Result<(), String> {
        let host = self.pick_host();
        self.gap_causes.insert(GapCause::WrongClock);
        let days: i64 = self.stress.rng.pick(&[-400, -5, -2, 2, 5, 400]);
        self.set_skew(host, days * DAY_MS);
        self.settle()?;
        let usual_skew = match self.skewed_clock {
            Some((skewed, skew)) if skewed == host => skew,
            Some(_) | None => 0,
        };
        self.set_skew(host, usual_skew);
        Ok(())
    }

    /// The spare host joins, or replaces the last member. Does nothing if it has a role, or the
    /// first host is down.
    pub(super) fn begin_layout_change(&mut self) -> Result<(), String> {
        let stress = &mut *self.stress;
        let spare = stress.cluster.hosts.len() - 1;
        if stress.members.contains(&spare) || !stress.cluster.hosts[0].is_up() {
            return Ok(());
        }
        if stress.rng.one_in(2) {
            let leaving = stress.members.pop().ok_or("there is no member")?;
            replace_host(stress, leaving, spare)?;
        } else {
            let node = stress.cluster.hosts[spare].node;
            let role = stress.random_role(spare, false);
            stress.apply_roles(0, vec![(node, Some(role))], false)?;
        }
        stress.members.push(spare);
        stress.cluster.world.stats.layouts += 1;
        self.has_moved_rows = true;
        self.gap_causes.insert(GapCause::ChangedNodes);
        Ok(())
    }

    /// A member loses its snapshots and its held blocks. The other two holders still have theirs,
    /// so this excuses nothing.
    fn replace_disks(&mut self) -> Result<(), String> {
        self.has_moved_rows = true;
        self.gap_causes.insert(GapCause::ChangedNodes);
        let stress = &mut *self.stress;
        // Not the first, through which a host with empty disks finds the others.
        let index = 1 + stress.rng.index(stress.members.len() - 1);
        let host = stress.members[index];
        stress.stop_host(host, Crash::Power);
        stress.cluster.hosts[host].wipe(&mut stress.cluster.world);
        stress.boot(host)?;
        stress.wait_until("a host has not recovered its rows", HOUR, 20 * SECOND, |stress| {
            let view = stress.cluster.hosts[host].view().ok_or("it is down")?;
            let version = view.ring.version();
            if version > 0 && !view.recovering && view.vouches_for(version) {
                return Ok(());
            }
            Err(format!("host {host}"))
        })
    }

    /// A member restarts without its daily snapshots, and must take exactly one new one.
    fn lose_snapshots(&mut self) -> Result<(), String> {
        self.gap_causes.insert(GapCause::LostSnapshots);
        let stress = &mut *self.stress;
        let host = stress.rng.pick(&stress.members);
        stress.stop_host(host, Crash::Power);
        stress.cluster.hosts[host].lose_daily_snapshots(&mut stress.cluster.world);
        stress.boot(host)?;
        self.wait_awake(3 * MINUTE)?;
        match self.stress.cluster.hosts[host].list_snapshots().len() {
            1 => Ok(()),
            count => Err(format!("host {host} has replaced its lost snapshots by {count}")),
        }
    }

    /// The disks of all members are tight for a while, so some objects lose their data.
    fn run_with_tight_disks(&mut self) -> Result<(), String> {
        for host in self.stress.members.clone() {
            self.tighten_disk(host)?;
        }
        self.settle()?;
        self.widen_disks();
        Ok(())
    }

    fn tighten_disk(&mut self, host: usize) -> Result<(), String> {
        self.gap_causes.insert(GapCause::TightDisk);
        let disk = self.stress.cluster.hosts[host].disk();
        disk.mem.set_capacity(AMPLE_CAPACITY);
        let space = disk.space("data").map_err(|error| error.to_string())?;
        let used = space.total - space.available;
        let percent = self.stress.rng.range(90, 95);
        // A disk that refuses blocks may lose snapshots, and with them the names of objects.
        disk.mem.set_capacity(used * 100 / percent + u64::from(BLOCK_SIZE));
        self.stress.add_trace_line(&format!("the disk of host {host} is nearly full"));
        Ok(())
    }

    fn widen_disks(&mut self) {
        for host in &self.stress.cluster.hosts {
            host.disk().mem.set_capacity(AMPLE_CAPACITY);
        }
    }

    fn end_absence(&mut self) -> Result<(), String> {
        match self.absent_host.take() {
            Some(host) => self.stress.boot(host),
            None => Ok(()),
        }
    }

    /// Ends all faults but the skew of a clock.
    pub(super) fn heal_faults(&mut self) -> Result<(), String> {
        self.widen_disks();
        self.end_absence()?;
        self.stress.wait_for_one_layout()
    }
}
