//! The manual's steps after the loss of all metadata: each host restores its snapshot, one founds a
//! cluster, and the others join it.

use mews_core::{
    admin_api::call::Call,
    daemon::join::{JoinProgress, Origin, RETRY_DELAY, STEP_TIMEOUT},
    trust::{JoinToken, Welcome},
};
use serde_json::json;

use super::{DISK_SIZE, MINUTE, Operator, ending::Queues, moves::Move};
use crate::{host::Installation, stress::Stress};

/// The hosts join in a random order, while clients write. No object of any snapshot may be lost,
/// and no write to the new cluster.
pub(super) fn restore_before_joining(stress: &mut Stress) -> Result<(), String> {
    stress.waits_for_days = true;
    for host in &stress.cluster.hosts {
        // Each disk needs a size, because a joining node derives its capacity from it.
        host.disk().mem.set_capacity(DISK_SIZE);
    }
    let mut operator = Operator::new(stress);
    operator.write_objects(16)?;
    operator.wait(MINUTE)?;
    operator.back_up()?;
    let mut hosts = operator.list_hosts();
    operator.wipe_all_metadata(&hosts, false)?;
    operator.replace_databases(&hosts)?;
    for host in &hosts {
        let cluster = &mut operator.stress.cluster;
        cluster.hosts[*host].record_restore(&cluster.world)?;
    }
    let founder = hosts.remove(operator.rng.index(hosts.len()));
    let origin = operator.stress.cluster.hosts[founder].read_origin()?;
    operator.stress.cluster.hosts[founder].install(Installation::Quickstart(DISK_SIZE));
    operator.stress.cluster.hosts[founder].adopt_data_once();
    operator.start(founder)?;
    operator.wait(MINUTE)?;
    while !hosts.is_empty() {
        let count = operator.rng.below(4);
        operator.write_objects(count)?;
        let host = hosts.remove(operator.rng.index(hosts.len()));
        operator.join_with_snapshot(host, founder)?;
        operator.wait_at_random()?;
    }
    operator.set_everything_right()?;
    operator.ledger.withdraw_silent_excuses();
    operator.check_objects()?;
    operator.check_late_snapshot_is_refused(founder, origin)?;

    operator.make_move(Move::AdoptData)?;
    operator.set_everything_right()?;
    operator.check_objects()?;
    operator.converge_with_advice(Queues::Ignored)
}

impl Operator<'_> {
    /// `mews node invite`, and `mewsd join --adopt-data`.
    fn join_with_snapshot(&mut self, host: usize, inviter: usize) -> Result<(), String> {
        self.record(&format!("joins host {host} with its snapshot"));
        let origin = self.stress.cluster.hosts[host].read_origin()?;
        let token = self.invite_host(inviter)?;
        let welcome = self.fetch_welcome(host, inviter, &token, origin)?;
        let machine = &mut self.stress.cluster.hosts[host];
        machine.save_welcome(&token, &welcome, None);
        machine.install(Installation::Join(None));
        machine.adopt_data_once();
        self.start(host)?;
        let progress = JoinProgress {
            token,
            name: None,
            zone: Some(format!("zone-{}", self.stress.cluster.net.zone(host))),
            capacity: None,
            address: None,
            is_gateway: false,
            is_admitted: true,
            predecessor: None,
            has_blocks: false,
        };
        let seed = self.rng.seed();
        let answer = self.stress.request_role(host, &progress, seed)?;
        self.record(&format!("reads: {}", answer.replace('\n', " ")));
        Ok(())
    }

    /// The operator has accepted the loss, so the earlier cluster is another store from now on.
    fn check_late_snapshot_is_refused(
        &mut self,
        inviter: usize,
        origin: Origin,
    ) -> Result<(), String> {
        let token = self.invite_host(inviter)?;
        let host = (inviter + 1) % self.list_hosts().len();
        match self.fetch_welcome(host, inviter, &token, origin) {
            Err(refusal) if refusal.contains("already accepted that loss") => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err("a snapshot was admitted after the acceptance of the loss".to_owned()),
        }
    }

    fn invite_host(&mut self, inviter: usize) -> Result<JoinToken, String> {
        let request = json!({ "nodes": 1 });
        let answer = self.stress.call_admin(inviter, Call::CreateInvitation, "", &request)?;
        Ok(answer["token"].as_str().unwrap_or_default().parse()?)
    }

    fn fetch_welcome(
        &mut self,
        host: usize,
        inviter: usize,
        token: &JoinToken,
        origin: Origin,
    ) -> Result<Welcome, String> {
        let guest = self.stress.cluster.hosts[host].node;
        let name = format!("host-{host}");
        let end = self.stress.cluster.world.now.after(STEP_TIMEOUT);
        while self.stress.cluster.world.now < end {
            let cluster = &mut self.stress.cluster;
            let machine = &mut cluster.hosts[inviter];
            let answer = machine.serve_join_from(&mut cluster.world, guest, &name, token, origin);
            cluster.flush();
            match answer? {
                Some(welcome) => return Ok(welcome),
                None => self.wait(RETRY_DELAY)?,
            }
        }
        Err(format!("host {host} cannot join: the inviting node stays busy"))
    }
}
