//! Reads from the database.

use mews_core::{
    effect::PeerError,
    store::{self, Answer, Read, redb::Db},
};

/// Reads committed rows. Blocks for microseconds; scans and listings take longer.
pub fn read(db: &Db, read: &Read) -> Result<Answer, PeerError> {
    store::count_read(db.metrics(), read);
    let answer =
        db.shared_snapshot().and_then(|snapshot| store::read::answer_read(read, &*snapshot));
    answer.map_err(PeerError::Store)
}
