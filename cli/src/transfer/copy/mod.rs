//! Compares and copies the objects of one bucket, and writes its settings.
//!
//! | layer, from the top | modules |
//! |---|---|
//! | all keys of a bucket | `walk` |
//! | one key | `sync`, `describe`, `unlisted` and `only_missing` for a transfer, `refill` for lost data; all are steps of a `worker` |
//! | one version | `object`, `parts`, `content`; all use the connections of a `copier` |
//! | shared state | `pair`, `tally`, `progress` |

mod consent;
mod content;
mod copier;
mod describe;
mod object;
mod only_missing;
pub mod pair;
mod parts;
pub mod progress;
mod refill;
pub mod settings;
mod sync;
pub mod tally;
mod unlisted;
pub mod walk;
mod worker;
