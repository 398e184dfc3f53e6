//! The things that happen to the operator's cluster, and that the operator does.

use mews_core::{daemon::startup::StartupError, trust::Secret};

use super::{DAY, MINUTE, Operator, SECOND, recoveries::Line, remains::HostRemains};
use crate::{
    host::{Crash, FailedStart},
    rng::Rng,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// The lines between two groups of hosts fail.
    Cut,
    Mend,
    /// Nobody looks for days, so all rows are older than the life of a tombstone.
    Wait,
    /// Some hosts lose power.
    Stop,
    /// One stopped host starts, or all of them.
    Start,
    /// `mews layout recover` at any host, for the nodes that it cannot reach.
    Recover,
    /// `mews layout skip-dead-nodes` at any host.
    Skip,
    /// Replaces a node or removes it, whether it is up or not.
    Replace,
    /// Gives a role to every node that a host can reach, and raises the number of copies.
    Grow,
    /// Makes the zone of two hosts the primary one.
    ChoosePrimary,
    /// Gives any answer to the remedies of any host, except one that deletes restorable data.
    FollowAdvice,
    /// Wipes the nodes that the status calls drained.
    WipeDrained,
    /// `mews node confirm deletion` at any host.
    Discard,
    /// Takes a snapshot of each database, and a backup of each whole host.
    BackUp,
    /// `mewsd restore` on one host, or on all.
    RestoreSnapshot,
    /// Puts the backup of a whole host back.
    RestoreHost,
    /// A host loses its database, and starts with `--adopt-data`.
    AdoptData,
    /// All hosts lose their metadata directories. Some get their snapshots, before or after a new
    /// first layout.
    LoseAllMetadata,
    /// `mews node remove --destroyed` at any host, for the nodes that it cannot reach. If there are
    /// none, for any other.
    RemoveNode,
    /// Wants one to three copies.
    SetCopies,
    /// Nobody looks for a week, so daily holds and the trash are overdue.
    WaitWeek,
    StopOne,
    /// One stopped host starts, and gets the time for its hand-over.
    StartOne,
    /// Takes a backup of a whole host in the middle of an upload.
    ImageUpload,
    /// Puts that backup back. The host usually runs alone for a while.
    RestoreImage,
    /// All serving hosts but one lose power, just after writes that the survivor has missed.
    Burn,
    /// The same, but the survivor has the rows of these writes, and only lacks their blocks.
    BurnBehindThinLine,
    /// Creates a bucket again that the survivor of a fire has missed, and deletes one that looks
    /// empty.
    CreateBuckets,
    /// Writes the older contents of keys again, as `mews restore` does.
    RestoreBackup,
    /// Deletes the objects that the status calls lost.
    DeleteLost,
}

const NAMES: [(Move, &str); 20] = [
    (Move::Cut, "cut"),
    (Move::Mend, "mend"),
    (Move::Wait, "wait"),
    (Move::Stop, "stop"),
    (Move::Start, "start"),
    (Move::Recover, "recover"),
    (Move::Skip, "skip"),
    (Move::Replace, "replace"),
    (Move::Grow, "grow"),
    (Move::ChoosePrimary, "choose-primary"),
    (Move::FollowAdvice, "follow-advice"),
    (Move::WipeDrained, "wipe-drained"),
    (Move::Discard, "discard"),
    (Move::BackUp, "back-up"),
    (Move::RestoreSnapshot, "restore-snapshot"),
    (Move::RestoreHost, "restore-host"),
    (Move::AdoptData, "adopt-data"),
    (Move::LoseAllMetadata, "lose-all-metadata"),
    (Move::RemoveNode, "remove-node"),
    (Move::SetCopies, "set-copies"),
];

/// Apart from [`NAMES`], because more moves there would change the meaning of recorded seeds.
const RECOVERY_NAMES: [(Move, &str); 10] = [
    (Move::WaitWeek, "wait-week"),
    (Move::StopOne, "stop-one"),
    (Move::StartOne, "start-one"),
    (Move::ImageUpload, "image-upload"),
    (Move::RestoreImage, "restore-image"),
    (Move::Burn, "burn"),
    (Move::BurnBehindThinLine, "burn-behind-thin-line"),
    (Move::CreateBuckets, "create-buckets"),
    (Move::RestoreBackup, "restore-backup"),
    (Move::DeleteLost, "delete-lost"),
];

fn list_names() -> Vec<(Move, &'static str)> {
    [NAMES.as_slice(), &RECOVERY_NAMES].concat()
}

/// Orders of moves that operators are likely to make. Single random moves rarely get that far.
const STORIES: [&[Move]; 11] = {
    use Move::*;
    [
        &[Cut, Recover, Mend, FollowAdvice],
        &[Cut, FollowAdvice, FollowAdvice, Mend, WipeDrained],
        &[Stop, Recover, Start, WipeDrained, Grow],
        &[Cut, Replace, Skip, Mend, WipeDrained],
        &[Stop, Replace, FollowAdvice, Start, Grow],
        &[Grow, Stop, FollowAdvice, Start],
        &[BackUp, Replace, RestoreSnapshot, FollowAdvice],
        &[BackUp, Wait, LoseAllMetadata],
        &[Cut, RemoveNode, RemoveNode, Mend, WipeDrained],
        &[Stop, RemoveNode, Start, FollowAdvice, WipeDrained],
        &[Cut, SetCopies, RemoveNode, Wait, Mend],
    ]
};

impl Move {
    /// The name in scenarios.
    pub fn name(self) -> &'static str {
        list_names().into_iter().find(|(each, _)| *each == self).map_or("", |(_, name)| name)
    }

    pub fn from_name(name: &str) -> Option<Self> {
        list_names().into_iter().find(|(_, each)| *each == name).map(|(found, _)| found)
    }

    /// Any move, including those for recoveries.
    pub(crate) fn choose_any(rng: &mut Rng) -> Self {
        rng.pick(&list_names()).0
    }

    /// One or two stories, with other moves anywhere among theirs.
    pub fn choose_moves(rng: &mut Rng) -> Vec<Self> {
        let mut moves = vec![Self::BackUp];
        for _ in 0..rng.range(1, 2) {
            moves.extend(rng.pick(&STORIES));
        }
        for _ in 0..rng.range(1, 5) {
            moves.insert(1 + rng.index(moves.len()), rng.pick(&NAMES).0);
        }
        moves
    }
}

/// The details of [`Move::LoseAllMetadata`].
pub(super) struct MetadataLoss {
    /// The hosts that get their snapshots.
    pub restored: Vec<usize>,
    /// Whether the restore comes before the new first layout.
    pub is_restored_first: bool,
    pub keeps_keys: bool,
}

impl Operator<'_> {
    pub(super) fn make_move(&mut self, next: Move) -> Result<(), String> {
        self.record(next.name());
        self.perform_move(next).map_err(|error| format!("{}: {error}", next.name()))?;
        self.follow_fire()
    }

    fn perform_move(&mut self, next: Move) -> Result<(), String> {
        let Some(host) = self.pick_running() else { return self.start_all() };
        match next {
            Move::Cut => self.cut_lines()?,
            Move::Mend => self.stress.cluster.net.heal(&mut self.stress.cluster.world),
            Move::Wait => self.wait(2 * DAY)?,
            Move::Stop => self.pick_group().into_iter().for_each(|host| self.stop(host)),
            Move::Start if self.rng.one_in(3) => {
                let stopped = self.stress.cluster.hosts.iter().position(|host| !host.is_up());
                stopped.map_or(Ok(()), |host| self.start(host))?;
            }
            Move::Start => self.start_all()?,
            Move::Recover => _ = self.recover_layout(host)?,
            Move::Skip => self.skip_dead_nodes(host),
            // A first layout at a wiped node would create a second store, which shares nothing.
            Move::Replace | Move::Grow if !self.has_layout(host) => {}
            Move::Replace => self.replace_node(host),
            Move::Grow => _ = self.assign_all(host),
            Move::ChoosePrimary => self.choose_primary_zone(host),
            Move::FollowAdvice => self.follow_advice(host)?,
            Move::WipeDrained => self.wipe_drained(host)?,
            Move::Discard => self.discard_held_rows(host)?,
            Move::BackUp => self.back_up()?,
            Move::RestoreSnapshot => {
                let hosts = if self.rng.one_in(3) { self.list_hosts() } else { vec![host] };
                self.restore_snapshots(&hosts)?;
            }
            Move::RestoreHost => self.restore_host(host)?,
            Move::AdoptData => {
                self.lose_disks(&[host], |operator| {
                    operator.stop(host);
                    let cluster = &mut operator.stress.cluster;
                    cluster.hosts[host].lose_database(&mut cluster.world);
                    Ok(())
                })?;
                self.start(host)?;
            }
            Move::LoseAllMetadata => {
                let loss = self.choose_metadata_loss();
                self.lose_all_metadata(loss)?;
            }
            Move::RemoveNode => self.remove_nodes(host)?,
            Move::SetCopies => self.set_copies(host),
            Move::WaitWeek => self.pass_days(7 * DAY)?,
            Move::StopOne => self.stop(host),
            Move::StartOne => self.start_one()?,
            Move::ImageUpload => self.image_upload()?,
            Move::RestoreImage => self.restore_image()?,
            Move::Burn => self.burn(Line::Down)?,
            Move::BurnBehindThinLine => self.burn(Line::Thin)?,
            Move::CreateBuckets => self.create_buckets()?,
            Move::RestoreBackup => self.restore_backup()?,
            Move::DeleteLost => self.delete_lost_objects()?,
        }
        Ok(())
    }

    fn has_layout(&self, host: usize) -> bool {
        self.stress.cluster.hosts[host].view().is_some_and(|view| view.ring.version() > 0)
    }

    /// Some hosts, but not all of them.
    fn pick_group(&mut self) -> Vec<usize> {
        let mut hosts = self.list_hosts();
        for _ in 0..self.rng.range(1, hosts.len() as u64 - 1) {
            hosts.remove(self.rng.index(hosts.len()));
        }
        hosts
    }

    fn cut_lines(&mut self) -> Result<(), String> {
        let side = self.pick_group();
        let mut rest = self.list_hosts();
        rest.retain(|host| !side.contains(host));
        self.record(&format!("hosts {side:?} are cut off from {rest:?}"));
        let cluster = &mut self.stress.cluster;
        cluster.net.cut(&mut cluster.world, &side, &rest);
        cluster.net.cut(&mut cluster.world, &rest, &side);
        cluster.world.stats.partitions += 1;
        // Until the connections have timed out, commands refuse to do anything about it.
        self.wait(20 * SECOND)
    }

    pub(super) fn stop(&mut self, host: usize) {
        if self.stress.cluster.hosts[host].is_up() {
            self.stress.cluster.crash(host, Crash::Power);
        }
    }

    /// Starts a host, and does what its refusals ask for.
    pub(super) fn start(&mut self, host: usize) -> Result<(), String> {
        self.note_return(host)?;
        let mut started = self.start_or_adopt(host);
        let lacks_ban = started.as_ref().is_err_and(|failed| failed.error == StartupError::LostBan);
        if lacks_ban && self.has_lost_all_metadata {
            self.replace_rpc_secret()?;
            started = self.start_or_adopt(host);
        }
        started.map_err(|error| format!("host {host} does not start again: {error}"))
    }

    fn start_or_adopt(&mut self, host: usize) -> Result<(), FailedStart> {
        match self.stress.try_boot(host) {
            Err(failed) if failed.asks_for_adoption() => {
                self.stress.cluster.hosts[host].adopt_data_once();
                self.stress.try_boot(host)
            }
            started => started,
        }
    }

    /// Gives all hosts a new `rpc_secret`, and restarts the running ones.
    fn replace_rpc_secret(&mut self) -> Result<(), String> {
        self.record("sets a new rpc_secret");
        let secret = Secret(*blake3::hash(&self.rng.next_u64().to_le_bytes()).as_bytes());
        let running = self.list_running();
        for host in self.list_hosts() {
            self.stop(host);
            self.stress.cluster.hosts[host].set_rpc_secret(secret);
        }
        running.into_iter().try_for_each(|host| self.stress.boot(host))
    }

    pub(super) fn start_all(&mut self) -> Result<(), String> {
        let mut stopped = self.list_hosts();
        let running = self.list_running();
        stopped.retain(|host| !running.contains(host));
        stopped.into_iter().try_for_each(|host| self.start(host))
    }

    pub(super) fn back_up(&mut self) -> Result<(), String> {
        for host in self.list_running() {
            let machine = &self.stress.cluster.hosts[host];
            self.snapshots[host] =
                Some((machine.take_snapshot()?, HostRemains::inspect_rows(machine)?));
            self.images[host] = Some(machine.snapshot_disks());
        }
        self.back_up_objects();
        // A host does not notice a restore to a state of the same process that is younger than 30
        // s.
        self.wait(MINUTE)
    }

    /// The replaced databases stay beside the restored ones, but this operator never goes back to
    /// them.
    fn restore_snapshots(&mut self, hosts: &[usize]) -> Result<(), String> {
        self.record(&format!("restores the snapshots of hosts {hosts:?}"));
        self.replace_databases(hosts)?;
        hosts.iter().try_for_each(|host| self.start(*host))
    }

    pub(super) fn replace_databases(&mut self, hosts: &[usize]) -> Result<(), String> {
        let mut restored = hosts.to_vec();
        restored.retain(|host| self.snapshots[*host].is_some());
        self.lose_disks(&restored, |operator| {
            hosts.iter().for_each(|host| operator.stop(*host));
            operator.last_copies().snapshots.clear();
            hosts.iter().try_for_each(|host| operator.restore_snapshot(*host))
        })
    }

    fn restore_snapshot(&mut self, host: usize) -> Result<(), String> {
        let Some((snapshot, _)) = &self.snapshots[host] else { return Ok(()) };
        let cluster = &mut self.stress.cluster;
        cluster.hosts[host].restore_snapshot(&mut cluster.world, snapshot).map(drop)
    }

    pub(super) fn restore_host(&mut self, host: usize) -> Result<(), String> {
        let Some(image) = self.images[host].take() else { return Ok(()) };
        self.lose_disks(&[host], |operator| {
            operator.stop(host);
            let cluster = &mut operator.stress.cluster;
            cluster.hosts[host].roll_back(&mut cluster.world, image);
            Ok(())
        })?;
        self.start(host)
    }

    fn choose_metadata_loss(&mut self) -> MetadataLoss {
        let restored = if self.rng.one_in(3) { self.list_hosts() } else { self.pick_group() };
        let is_restored_first = self.rng.one_in(3);
        let keeps_keys = self.rng.one_in(2);
        MetadataLoss { restored, is_restored_first, keeps_keys }
    }

    /// The snapshots of the `restored` hosts count as copies.
    pub(super) fn wipe_all_metadata(
        &mut self,
        restored: &[usize],
        keeps_keys: bool,
    ) -> Result<(), String> {
        self.stress.cluster.net.heal(&mut self.stress.cluster.world);
        self.lose_disks(&self.list_hosts(), |operator| {
            for host in operator.list_hosts() {
                operator.stop(host);
                let cluster = &mut operator.stress.cluster;
                cluster.hosts[host].lose_metadata(&mut cluster.world, keeps_keys);
                // Its layout would make it a node of the lost cluster, which the others refuse.
                operator.images[host] = None;
            }
            // The new cluster must not delete the blocks that these snapshots list.
            let snapshots = restored.iter().filter_map(|host| operator.snapshots[*host].as_ref());
            let snapshots = snapshots.map(|(_, rows)| rows.clone()).collect();
            operator.last_copies().snapshots = snapshots;
            Ok(())
        })?;
        self.has_lost_all_metadata = true;
        let has_banned =
            self.stress.cluster.hosts.iter().any(|host| host.disk().read_ban_mark().is_some());
        // Members that have kept their keys start without a refusal, so only the manual names this
        // step.
        if has_banned && keeps_keys {
            self.replace_rpc_secret()?;
        }
        Ok(())
    }

    pub(super) fn lose_all_metadata(&mut self, loss: MetadataLoss) -> Result<(), String> {
        let MetadataLoss { restored, is_restored_first, keeps_keys } = loss;
        self.wipe_all_metadata(&restored, keeps_keys)?;
        if is_restored_first {
            self.replace_databases(&restored)?;
        }
        self.start_all()?;
        self.wait(MINUTE)?;
        if !self.assign_all(0) {
            return Err("the new cluster gets no layout".to_owned());
        }
        if !is_restored_first {
            self.wait(MINUTE)?;
            self.restore_snapshots(&restored)?;
        }
        Ok(())
    }
}
