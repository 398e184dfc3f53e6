//! The owner of a data directory. Its blocks belong to one node and one metadata database. To any
//! other, all of them look orphaned.

use mews_base::id::{DatabaseId, NodeId};

use crate::startup::StartupError;

/// The content of the file [`plan::OWNER_FILE`](crate::plan::OWNER_FILE).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataDirOwner {
    /// The last node started with this directory.
    pub node: NodeId,
    /// The number of that start.
    pub start_count: u64,
    /// The database of that node. A stored file may lack it, if its database had no ID.
    pub database: Option<DatabaseId>,
}

impl DataDirOwner {
    /// Parses the file; `None` if it is damaged.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let node = words.next()?;
        let start = words.next()?;
        let database = words.next().map(|id| DatabaseId::from_hex(id).ok_or(()));
        Some(Self {
            node: NodeId::from_hex(node)?,
            start_count: start.parse().ok()?,
            database: database.transpose().ok()?,
        })
    }

    pub fn to_text(self) -> String {
        let database = self.database.map_or_default(|id| format!(" {id}"));
        format!("{} {}{database}\n", self.node, self.start_count)
    }

    /// Checks that `node` may use the data directory `dir` with `database`. Fails with
    /// [`StartupError::ForeignDataDir`] if the directory belongs to another node or database.
    pub fn check(self, dir: &str, node: NodeId, database: DatabaseId) -> Result<(), StartupError> {
        let of = if self.node != node {
            format!("node {}, not to this node {node}", self.node)
        } else if self.database.is_some_and(|own| own != database) {
            "another metadata database of this node".to_owned()
        } else {
            return Ok(());
        };
        Err(StartupError::ForeignDataDir { dir: dir.to_owned(), owner: of })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId([1; 32]);
    const DATABASE: DatabaseId = DatabaseId([2; 16]);

    #[test]
    fn owner_file_round_trips_and_accepts_the_old_format() {
        let owner = DataDirOwner { node: NODE, start_count: 17, database: Some(DATABASE) };
        assert_eq!(DataDirOwner::parse(&owner.to_text()), Some(owner));
        let earlier = DataDirOwner { database: None, ..owner };
        assert_eq!(DataDirOwner::parse(&format!("{NODE} 17\n")), Some(earlier));
        for damaged in ["", "x 1", &format!("{NODE} y"), &format!("{NODE} 17 z")] {
            assert_eq!(DataDirOwner::parse(damaged), None, "{damaged}");
        }
    }

    #[test]
    fn data_directory_of_another_node_or_database_is_refused() {
        let owner = DataDirOwner { node: NODE, start_count: 1, database: Some(DATABASE) };
        assert_eq!(owner.check("d", NODE, DATABASE), Ok(()));
        assert_eq!(DataDirOwner { database: None, ..owner }.check("d", NODE, DATABASE), Ok(()));
        for (node, database) in [(NodeId([3; 32]), DATABASE), (NODE, DatabaseId([3; 16]))] {
            let error = owner.check("/srv/data", node, database).expect_err("it is foreign");
            let error = error.to_string();
            assert!(error.contains("/srv/data") && error.contains("--adopt-data"), "{error}");
        }
    }
}
