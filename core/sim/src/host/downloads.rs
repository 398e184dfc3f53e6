//! Loads of pieces, and downloads that must give their memory back.

use mews_core::{
    block::{
        LoadForm,
        disk::Disk,
        pieces::{LoadedRange, PIECE_LEN, PieceRange, Pieces},
    },
    effect::{PeerError, Unsent},
};

use super::Host;
use crate::{fault::PlantedFault, world::World};

/// A share of up to two pieces, and sometimes of less than one.
pub(super) fn draw_share(world: &mut World) -> u32 {
    world.rng.pick(&[PIECE_LEN / 4, PIECE_LEN, PIECE_LEN + 1, 2 * PIECE_LEN])
}

impl Host {
    pub(super) fn load_pieces(
        &mut self,
        range: PieceRange,
        form: LoadForm,
    ) -> Result<LoadedRange, PeerError> {
        if self.options.fault == Some(PlantedFault::UnverifiedPieces)
            && form == LoadForm::Plain
            && let Some(pieces) = self.read_unverified_pieces(range)
        {
            return Ok(LoadedRange::Pieces(pieces));
        }
        self.process().files.load_pieces(range, form)
    }

    fn read_unverified_pieces(&self, range: PieceRange) -> Option<Pieces> {
        let name = range.block().to_string();
        let file = self.disk.mem.list_files().into_iter().find(|path| path.ends_with(&name))?;
        let bytes = self.disk.read_range(&file, range.offset(), range.count_bytes()).ok()?;
        Some(Pieces::forge(range, bytes.into()))
    }

    /// The number of these bytes that the client takes, and the rest if its download must shrink
    /// before the end.
    pub(super) fn draw_shrinking(
        &self,
        world: &mut World,
        bytes: &[u8],
    ) -> (usize, Option<Unsent>) {
        // Short sends include the documents, which have no reservation.
        let may_shrink = self.options.shrinks_downloads && bytes.len() > PIECE_LEN as usize / 2;
        if !may_shrink || !world.rng.one_in(3) {
            return (bytes.len(), None);
        }
        let taken = 1 + world.rng.index(bytes.len());
        (taken, Unsent::copy_from(&bytes[taken..], draw_share(world) as usize))
    }
}
