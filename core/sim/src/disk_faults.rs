//! The faults of failing disks. They have a generator of their own, so a seed without them runs as
//! it always has.

use std::time::Duration;

use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    DataHangs,
    /// A data disk answers every call with EIO for a while.
    DataFails,
    DataVanishes,
    /// A data disk refuses new files for a while, although it reports room.
    DataRefuses,
    MetadataHangs,
    /// The metadata disk answers every call with EIO for a while.
    MetadataFails,
    /// A data disk vanishes, and an incomplete copy of it returns.
    PartialReturn,
    /// Bits flip in block files.
    BlockRot,
    /// Block files answer EIO until they are replaced.
    BlockSector,
    /// A bit flips in the value of a row.
    RowRot,
    /// A page of the database reads as zeros until it is written again.
    ZeroedPage,
    /// A page of the database answers EIO until it is written again.
    PageSector,
    /// In the end, block files rot, and the operator lowers the number of copies to one.
    FewerCopies,
}

impl DiskFault {
    /// The faults that a seed draws from. Only a scenario's list can name [`Self::DataRefuses`],
    /// because a further fault here would change the run of each seed.
    pub const ALL: [Self; 12] = [
        Self::DataHangs,
        Self::DataFails,
        Self::DataVanishes,
        Self::MetadataHangs,
        Self::MetadataFails,
        Self::PartialReturn,
        Self::BlockRot,
        Self::BlockSector,
        Self::RowRot,
        Self::ZeroedPage,
        Self::PageSector,
        Self::FewerCopies,
    ];

    /// The name in scenarios.
    pub fn name(self) -> &'static str {
        match self {
            Self::DataHangs => "data-hangs",
            Self::DataFails => "data-fails",
            Self::DataVanishes => "data-vanishes",
            Self::DataRefuses => "data-refuses",
            Self::MetadataHangs => "metadata-hangs",
            Self::MetadataFails => "metadata-fails",
            Self::PartialReturn => "partial-return",
            Self::BlockRot => "block-rot",
            Self::BlockSector => "block-sector",
            Self::RowRot => "row-rot",
            Self::ZeroedPage => "zeroed-page",
            Self::PageSector => "page-sector",
            Self::FewerCopies => "fewer-copies",
        }
    }

    /// Whether the disk has all its data afterwards.
    pub fn is_outage(self) -> bool {
        self <= Self::MetadataFails
    }

    pub fn damages_database(self) -> bool {
        [Self::RowRot, Self::ZeroedPage, Self::PageSector].contains(&self)
    }
}

/// The disk faults of a scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DiskFaultChoice {
    #[default]
    None,
    /// A third of the seeds choose some.
    Random,
    Listed(Vec<DiskFault>),
}

impl DiskFaultChoice {
    /// Parses `random`, or a list of names.
    ///
    /// # Errors
    /// The name that is unknown.
    pub fn parse(value: &str) -> Result<Self, String> {
        if value == "random" {
            return Ok(Self::Random);
        }
        let find = |name| {
            let mut faults = DiskFault::ALL.into_iter().chain([DiskFault::DataRefuses]);
            let found = faults.find(|fault| fault.name() == name);
            found.ok_or_else(|| format!("no disk fault `{name}`"))
        };
        value.split(',').map(str::trim).map(find).collect::<Result<_, _>>().map(Self::Listed)
    }

    pub fn list_faults(&self, seed: u64) -> Vec<DiskFault> {
        match self {
            Self::Listed(faults) => faults.clone(),
            // No other feature of a seed depends on this remainder.
            Self::Random if (seed % 37).is_multiple_of(3) => {
                let mut rng = Rng::new(seed ^ 0x6b69_6e64_7300);
                DiskFault::ALL.into_iter().filter(|_| rng.one_in(2)).collect()
            }
            Self::Random | Self::None => Vec::new(),
        }
    }
}

/// The generator for the times and places of a seed's disk faults.
pub(crate) fn create_rng(seed: u64) -> Rng {
    Rng::new(seed ^ 0x6469_736b_7300)
}

/// From a hiccup to an outage that outlasts every timeout.
pub(crate) fn choose_duration(rng: &mut Rng) -> Duration {
    let most = rng.pick(&[500, 4_000, 15_000, 60_000]);
    Duration::from_millis(rng.range(most / 2, most))
}
