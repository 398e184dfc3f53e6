//! The worlds of the [careful operator](crate::operator::careful).

use super::RunPlan;
use crate::{database::Engine, host::HostOptions, operator::careful::BadDay, rng::Rng};

/// The site of a rented gateway. The homes have lower numbers.
const GATEWAY_SITE: usize = 3;

fn parse_sites(letters: &str) -> Result<Vec<usize>, String> {
    let parse = |letter: char| "abcdef".find(letter.to_ascii_lowercase());
    let sites: Option<Vec<usize>> = letters.chars().map(parse).collect();
    sites
        .filter(|it| !it.is_empty())
        .ok_or_else(|| format!("`{letters}`: expected letters from a to f"))
}

impl RunPlan {
    /// Gives a careful operator one to six nodes, which have joined or were laid out by hand.
    pub fn enable_bad_day(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0x6261_6420_6461);
        let HostOptions { fault, keep_trace, .. } = self.options;
        *self = Self::base_plan(seed, 0);
        let nodes: u16 = rng.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 4, 5, 6]);
        let joins = rng.one_in(2).then_some(usize::from(nodes) - 1);
        let founders = if joins.is_some() { 1 } else { nodes };
        let gateways = u16::from(founders > 3 && rng.one_in(2));
        let zones = rng.pick(&[1, 2, 3, 3]);
        self.zones = (0..usize::from(founders)).map(|host| host % zones).collect();
        self.network.has_nat = rng.one_in(3);
        self.network.open_zones = if rng.one_in(3) { [0, 1].into() } else { [0].into() };
        if gateways > 0 && rng.one_in(2) {
            // No home accepts connections.
            self.zones[usize::from(founders) - 1] = GATEWAY_SITE;
            self.network.has_nat = true;
            self.network.open_zones = [GATEWAY_SITE].into();
        }
        self.spare_hosts = 0;
        self.gateways = gateways.into();
        self.replication = rng.pick(&[3, 3, 3, 3, 3, 2, 2, 1, 5]).min(founders - gateways);
        // Each broken connection would be a problem for a while.
        self.network.reset_every = 0;
        self.options = HostOptions {
            engine: Engine::Map,
            data_dirs: Some(1),
            has_failing_disks: true,
            fault,
            keep_trace,
            ..self.options.clone()
        };
        self.disasters = Vec::new();
        self.bad_day = Some(BadDay::choose(&mut rng, joins));
    }

    /// Gives the careful operator one node for each letter, at that site, and no NAT. Capitals at
    /// the end are gateways.
    pub(crate) fn set_sites(&mut self, letters: &str) -> Result<(), String> {
        let day = self.bad_day.as_mut().ok_or("`sites` needs `bad_day = yes` before it")?;
        day.joins = None;
        day.has_primary_zone = false;
        self.zones = parse_sites(letters)?;
        self.gateways = letters.chars().filter(char::is_ascii_uppercase).count();
        self.replication = match self.zones.len() - self.gateways {
            0 | 1 => 1,
            2 => 2,
            _ => 3,
        };
        self.network.has_nat = false;
        Ok(())
    }

    /// Puts all other sites behind NAT.
    pub(crate) fn open_sites(&mut self, letters: &str) -> Result<(), String> {
        self.network.has_nat = true;
        self.network.open_zones = parse_sites(letters)?.into_iter().collect();
        Ok(())
    }
}
