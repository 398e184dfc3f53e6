//! Checks that a node of the previous release receives and stores only encodings of its own level.
//!
//! Such a node is today's code with a lower level, and would understand everything. So a serializer
//! walks through each message and row, and looks up the level of each table, field and variant that
//! is encoded.

use std::{fmt, sync::LazyLock};

use mews_core::{
    level::{
        Level,
        items::{self, ItemLevels},
    },
    placement::lineage::Lineage,
    rpc,
    store::{Batch, Op, Table},
    table::{
        self,
        access::{AccessKeyRow, AliasRow, BucketRow, SettingRow},
        ballot::BallotRow,
        block::{BlockListRow, BlockRefRow},
        event::EventRow,
        object::ObjectRow,
        token::AdminTokenRow,
        upload::{IntentRow, ManifestRow, PartRow, UploadRow},
    },
    wire::Message,
};
use serde::{Serialize, ser};

/// An item above the level of its receiver.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LevelTooNew(String);

impl fmt::Display for LevelTooNew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for LevelTooNew {}

impl ser::Error for LevelTooNew {
    fn custom<T: fmt::Display>(reason: T) -> Self {
        Self(reason.to_string())
    }
}

type CheckResult<T = ()> = Result<T, LevelTooNew>;

pub(crate) fn check_request(message: &Message, level: Level) -> CheckResult {
    let request = rpc::decode_request(message).map_err(ser::Error::custom)?;
    request.serialize(LevelChecker::new(level))?;
    // The payload of a probe is padding.
    if matches!(request, rpc::Request::Probe(_)) { Ok(()) } else { check_lineage(message, level) }
}

pub(crate) fn check_reply(message: &Message, level: Level) -> CheckResult {
    let reply = rpc::decode_reply(message).map_err(ser::Error::custom)?;
    reply.serialize(LevelChecker::new(level))?;
    if matches!(reply, rpc::Reply::Agreed) { Ok(()) } else { check_lineage(message, level) }
}

/// Checks the lineage that comes with gossip.
fn check_lineage(message: &Message, level: Level) -> CheckResult {
    if !rpc::is_for_node(message) || message.payload.is_empty() {
        return Ok(());
    }
    Lineage::serialize_encoded(&message.payload, LevelChecker::new(level))
}

/// Checks a batch, and the rows in it that other nodes may have written or may read.
pub(crate) fn check_batch(batch: &Batch, level: Level) -> CheckResult {
    fn check_row<R: Serialize + table::Decode>(
        table: Table,
        row: &[u8],
        walk: LevelChecker,
    ) -> CheckResult {
        table::decode::<R>(table, row).map_err(ser::Error::custom)?.serialize(walk)
    }
    // Corrections of counts never leave their node.
    if matches!(batch.ops.first(), Some(Op::Correct(_))) {
        return Ok(());
    }
    let walk = LevelChecker::new(level);
    batch.serialize(walk)?;
    batch.ops.iter().try_for_each(|op| {
        let Op::Merge { table, value, .. } = op else { return Ok(()) };
        let check = match table {
            Table::Alias => check_row::<AliasRow>,
            Table::Bucket => check_row::<BucketRow>,
            Table::AccessKey => check_row::<AccessKeyRow>,
            Table::AdminToken => check_row::<AdminTokenRow>,
            Table::Setting => check_row::<SettingRow>,
            Table::Object => check_row::<ObjectRow>,
            Table::Upload => check_row::<UploadRow>,
            Table::Part => check_row::<PartRow>,
            Table::Manifest => check_row::<ManifestRow>,
            Table::Intent => check_row::<IntentRow>,
            Table::BlockList => check_row::<BlockListRow>,
            Table::BlockRef => check_row::<BlockRefRow>,
            Table::Ballot => check_row::<BallotRow>,
            Table::Event => check_row::<EventRow>,
            Table::Meta
            | Table::Inline
            | Table::BlockCount
            | Table::Counter
            | Table::Queue
            | Table::Fetch
            | Table::BlockError
            | Table::Fingerprint
            | Table::OpenUpload
            | Table::Claim
            | Table::Delivered => return Ok(()),
        };
        check(*table, value, walk)
    })
}

/// A serializer that writes nothing, and fails at the first item above `level`.
#[derive(Clone, Copy)]
struct LevelChecker {
    level: Level,
    /// The type and the variant whose fields follow.
    type_name: &'static str,
    variant: Option<&'static str>,
}

impl LevelChecker {
    fn new(level: Level) -> Self {
        Self { level, type_name: "", variant: None }
    }

    fn check(self, group: &str, name: &str) -> CheckResult {
        static LEVELS: LazyLock<ItemLevels> = LazyLock::new(items::list_levels);
        // Types of other crates, such as `Result`, are in no list.
        let needed = LEVELS.get(&(group, name)).copied().unwrap_or(Level::OLDEST_PEER);
        if needed <= self.level {
            return Ok(());
        }
        Err(LevelTooNew(format!("{group} {name} needs level {needed}")))
    }

    fn enter_variant(self, type_name: &'static str, name: &'static str) -> CheckResult<Self> {
        self.check(type_name, name)?;
        Ok(Self { type_name, variant: Some(name), ..self })
    }

    fn check_field<T: ?Sized + Serialize>(self, name: &str, value: &T) -> CheckResult {
        let name = self.variant.map_or(name.to_owned(), |variant| format!("{variant}.{name}"));
        self.check(self.type_name, &name)?;
        value.serialize(Self::new(self.level))
    }
}

macro_rules! accept_scalars {
    ($($method:ident: $scalar:ty),*) => {
        $(fn $method(self, _: $scalar) -> CheckResult { Ok(()) })*
    };
}

impl ser::Serializer for LevelChecker {
    type Ok = ();
    type Error = LevelTooNew;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept_scalars!(
        serialize_bool: bool, serialize_char: char, serialize_str: &str, serialize_bytes: &[u8],
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_i128: i128, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64,
        serialize_u128: u128, serialize_f32: f32, serialize_f64: f64, serialize_unit_struct: &'static str
    );

    fn serialize_u8(self, number: u8) -> CheckResult {
        if self.type_name != "Table" {
            return Ok(());
        }
        self.check("table", Table::try_from(number).map_err(LevelTooNew)?.name())
    }

    fn serialize_none(self) -> CheckResult {
        Ok(())
    }

    fn serialize_unit(self) -> CheckResult {
        Ok(())
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> CheckResult {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: ?Sized + Serialize>(
        self,
        type_name: &'static str,
        value: &T,
    ) -> CheckResult {
        value.serialize(Self { type_name, ..self })
    }

    fn serialize_unit_variant(self, of: &'static str, _: u32, name: &'static str) -> CheckResult {
        self.enter_variant(of, name).map(drop)
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        of: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> CheckResult {
        value.serialize(self.enter_variant(of, name)?)
    }

    fn serialize_tuple_variant(
        self,
        of: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> CheckResult<Self> {
        self.enter_variant(of, name)
    }

    fn serialize_struct_variant(
        self,
        of: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> CheckResult<Self> {
        self.enter_variant(of, name)
    }

    fn serialize_struct(self, type_name: &'static str, _: usize) -> CheckResult<Self> {
        Ok(Self { type_name, variant: None, ..self })
    }

    fn serialize_seq(self, _: Option<usize>) -> CheckResult<Self> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> CheckResult<Self> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> CheckResult<Self> {
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> CheckResult<Self> {
        Ok(self)
    }
}

macro_rules! walk_elements {
    ($($compound:ident: $($method:ident)*;)*) => {
        $(impl ser::$compound for LevelChecker {
            type Ok = ();
            type Error = LevelTooNew;

            $(fn $method<T: ?Sized + Serialize>(&mut self, value: &T) -> CheckResult {
                value.serialize(*self)
            })*

            fn end(self) -> CheckResult {
                Ok(())
            }
        })*
    };
}

walk_elements! {
    SerializeSeq: serialize_element;
    SerializeTuple: serialize_element;
    SerializeTupleStruct: serialize_field;
    SerializeTupleVariant: serialize_field;
    SerializeMap: serialize_key serialize_value;
}

macro_rules! walk_fields {
    ($($compound:ident)*) => {
        $(impl ser::$compound for LevelChecker {
            type Ok = ();
            type Error = LevelTooNew;

            fn serialize_field<T: ?Sized + Serialize>(&mut self, name: &'static str, value: &T) -> CheckResult {
                self.check_field(name, value)
            }

            fn end(self) -> CheckResult {
                Ok(())
            }
        })*
    };
}

walk_fields!(SerializeStruct SerializeStructVariant);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_check_rejects_newer_tables_variants_and_fields() {
        let below = LevelChecker::new(Level(10));
        let found = |checked: CheckResult| checked.expect_err("everything needs level 11").0;
        assert_eq!(found([Table::Part].serialize(below)), "table part needs level 11");
        let field = "Op Remove.key needs level 11";
        let variant = LevelChecker { type_name: "Op", variant: Some("Remove"), ..below };
        assert_eq!(found(variant.check_field("key", &())), field);
        let op = Op::Remove { table: Table::Part, key: Vec::new() };
        assert_eq!(found(op.serialize(below)), field.replace(".key", ""));
        assert_eq!(op.serialize(LevelChecker::new(Level(11))), Ok(()));
    }
}
