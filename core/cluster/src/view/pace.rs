//! The pace of background work, as configured.

/// The share of the machine that background work may take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pace {
    /// A tenth of the time, and next to nothing during requests.
    Idle,
    /// Half of the time while clients use the node, and otherwise all of it.
    #[default]
    Normal,
    /// All of the time, also beside clients.
    Fast,
}

impl Pace {
    /// All paces, slowest first.
    pub const ALL: [Self; 3] = [Self::Idle, Self::Normal, Self::Fast];

    /// The name in the configuration and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Normal => "normal",
            Self::Fast => "fast",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|pace| pace.name() == name)
    }
}
