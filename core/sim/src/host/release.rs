//! The release that a host runs: the current one, or the previous one, which is this code with a
//! lower level.

use mews_core::{level::Level, placement::lineage::Lineage};

use super::Host;
use crate::{fault::PlantedFault, level_check::LevelTooNew, world::World};

impl Host {
    pub fn level(&self) -> Level {
        self.options.level
    }

    /// Installs the release of this level.
    pub fn install_release(&mut self, world: &mut World, level: Level) {
        assert!(self.process.is_none(), "it is running");
        world.stats.upgrades += 1;
        world.trace.record(world.now, format_args!("host {} gets level {level}", self.number));
        self.options.level = level;
    }

    /// The lineage in the host's layout file.
    pub(crate) fn read_saved_lineage(&self) -> Result<Lineage, String> {
        Lineage::decode(self.state_files.layout.as_deref().ok_or("it has no layout")?)
    }

    /// Changes the layout file of a host that is off, as if its cluster had never passed this
    /// level.
    pub(crate) fn lower_saved_level(&mut self, level: Level) -> Result<(), String> {
        assert!(self.process.is_none(), "it is running");
        let mut lineage = self.read_saved_lineage()?;
        lineage.cap_levels(level);
        self.state_files.layout = Some(lineage.encode());
        Ok(())
    }

    /// The newest protocol version that the host offers.
    pub fn protocol(&self) -> u8 {
        let lies = self.options.fault == Some(PlantedFault::ForgedLevel);
        if lies { Level::CURRENT } else { self.level() }.protocol()
    }

    /// The level below which the running node refuses its peers, or will once its layout is saved.
    pub fn required_level(&self) -> Option<Level> {
        self.process.as_ref().map(|process| process.node.lineage().required_level())
    }

    /// The level of the cluster as the running node uses it.
    pub fn cluster_level(&self) -> Option<Level> {
        self.view().map(|view| view.level)
    }

    /// Runs a check of [`level_check`](crate::level_check) if this host has the previous release.
    pub(super) fn check_level(
        &self,
        world: &mut World,
        check: impl FnOnce(Level) -> Result<(), LevelTooNew>,
    ) {
        let level = self.level();
        if level < Level::CURRENT
            && let Err(item) = check(level)
        {
            world.errors.push(format!("host {} has level {level}, but {item}", self.number));
        }
    }
}
