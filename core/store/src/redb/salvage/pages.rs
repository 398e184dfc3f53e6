//! Reads the rows in a damaged file of redb, by its documented file format 3.
//!
//! redb itself cannot do that: it may refuse to open the file, writes to it, and cannot step over a
//! damaged page. It also verifies no page, although each link to a page has that page's checksum.

use std::collections::BTreeMap;

use ::redb::StorageBackend;
use xxhash_rust::xxh3::xxh3_128;

use crate::redb::{
    OpenError, disk_error,
    sectors::{SectorRead, read_sectors},
};

const PAGE_BYTES: u64 = 4096;

/// The header of the file, with its two commit slots.
const HEADER_BYTES: usize = 320;

/// The first byte of a page.
const LEAF: u8 = 1;
const BRANCH: u8 = 2;

/// Far more than the largest row. A damaged link may name a page of any size.
const PAGE_BYTES_MAX: u64 = 64 << 20;

/// Bad sectors that are read once more at the end. Each may take a hard disk half a minute.
const RECHECKS_MAX: usize = 8;

/// Of the 128 bits of a checksum. Those of different pages differ in about 64.
const FLIPPED_BITS_MAX: u32 = 16;

/// A link to a page.
#[derive(Clone, Copy)]
struct Link {
    page: u64,
    checksum: u128,
    /// Whether it is from an intact page of the last commit. Any other link may lead to a page that
    /// was freed long ago.
    is_current: bool,
}

/// A table in the file.
#[derive(Clone, Copy)]
pub(super) struct Tree {
    root: Option<Link>,
    /// The number of rows that it should have.
    pub(super) rows: u64,
    /// Whether it may be from an earlier commit than the last one.
    pub(super) is_outdated: bool,
}

/// A row as it is stored.
pub(super) struct StoredRow<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// Whether its page has its checksum. Any other row may be garbled, or of another table.
    pub(super) is_verified: bool,
}

pub(super) type RowVisitor<'a> = dyn FnMut(StoredRow<'_>) -> Result<(), OpenError> + 'a;

/// The keys that a page may have, by the pages above it.
#[derive(Clone, Copy, Default)]
struct KeyBounds<'a> {
    above: Option<&'a [u8]>,
    up_to: Option<&'a [u8]>,
}

impl KeyBounds<'_> {
    fn contains(self, key: &[u8]) -> bool {
        self.above.is_none_or(|above| key > above) && self.up_to.is_none_or(|last| key <= last)
    }
}

/// The range of keys that includes all damaged pages of a table. `None` at either end is the end of
/// the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    above: Option<Vec<u8>>,
    up_to: Option<Vec<u8>>,
}

impl Gap {
    pub(super) const WHOLE_TABLE: Self = Self { above: None, up_to: None };

    fn at(bounds: KeyBounds<'_>) -> Option<Self> {
        let above = bounds.above.map(<[u8]>::to_vec);
        Some(Self { above, up_to: bounds.up_to.map(<[u8]>::to_vec) })
    }

    fn join(first: Option<Self>, later: Option<Self>) -> Option<Self> {
        match (first, later) {
            (Some(first), Some(later)) => Some(Self { above: first.above, up_to: later.up_to }),
            (first, later) => first.or(later),
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        KeyBounds { above: self.above.as_deref(), up_to: self.up_to.as_deref() }.contains(key)
    }
}

pub(super) struct PageReader<'a> {
    file: &'a dyn StorageBackend,
    len: u64,
    header: [u8; HEADER_BYTES],
    /// The offsets and lengths of the last unreadable pages.
    bad_sectors: Vec<(u64, usize)>,
}

impl<'a> PageReader<'a> {
    pub(super) fn new(file: &'a dyn StorageBackend) -> Result<Self, OpenError> {
        let len = file.len().map_err(disk_error)?;
        let mut header = [0; HEADER_BYTES];
        if len >= HEADER_BYTES as u64 {
            file.read(0, &mut header).map_err(disk_error)?;
        }
        Ok(Self { file, len, header, bad_sectors: Vec::new() })
    }

    /// The tables of the last durable commit, by name. One that is missing is unreadable.
    ///
    /// Each commit writes the list of tables and some roots anew, so those of the commit before may
    /// make up for them.
    pub(super) fn list_tables(&mut self) -> Result<BTreeMap<Vec<u8>, Tree>, OpenError> {
        // All durable commits have two phases, so the primary slot is complete.
        let primary = usize::from(self.header[9] & 1);
        let mut tables = self.read_slot(primary, false)?;
        for (name, earlier) in self.read_slot(1 - primary, true)? {
            let is_readable = match tables.get(&name) {
                Some(Tree { root: Some(root), .. }) => self.is_readable(*root)?,
                found => found.is_some(),
            };
            if !is_readable {
                tables.insert(name, earlier);
            }
        }
        Ok(tables)
    }

    fn read_slot(
        &mut self,
        slot: usize,
        is_outdated: bool,
    ) -> Result<BTreeMap<Vec<u8>, Tree>, OpenError> {
        let mut tables = BTreeMap::new();
        let slot = &self.header[64 + 128 * slot..];
        let has_root = slot[1] != 0;
        let root = parse_link(slot, 8, !is_outdated).filter(|_| has_root);
        self.visit_rows(Tree { root, rows: 0, is_outdated }, &mut |row| {
            tables.extend(parse_definition(&row, is_outdated).map(|tree| (row.key.to_vec(), tree)));
            Ok(())
        })?;
        Ok(tables)
    }

    fn is_readable(&mut self, link: Link) -> Result<bool, OpenError> {
        let bytes = self.read_page(link.page)?;
        Ok(Page::parse(&bytes).is_some_and(|page| link.is_current || page.matches(link)))
    }

    /// Visits all rows of a table that can be reached. Returns `None` if all its pages are intact.
    pub(super) fn visit_rows(
        &mut self,
        tree: Tree,
        visit: &mut RowVisitor<'_>,
    ) -> Result<Option<Gap>, OpenError> {
        tree.root.map_or(Ok(None), |root| self.visit_page(root, KeyBounds::default(), visit))
    }

    /// Fails if a page that was unreadable can be read by now: the disk has only failed for a
    /// while.
    pub(super) fn confirm_bad_sectors(&self) -> Result<(), OpenError> {
        let is_readable =
            |(offset, len): &(u64, usize)| self.file.read(*offset, &mut vec![0; *len]).is_ok();
        if self.bad_sectors.iter().any(is_readable) {
            return Err(OpenError::Disk("its disk fails from time to time".to_owned()));
        }
        Ok(())
    }

    fn visit_page(
        &mut self,
        link: Link,
        bounds: KeyBounds<'_>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<Option<Gap>, OpenError> {
        let bytes = self.read_page(link.page)?;
        let Some(page) = Page::parse(&bytes) else { return Ok(Gap::at(bounds)) };
        let is_verified = page.matches(link);
        if !is_verified && !link.is_current {
            return Ok(Gap::at(bounds));
        }
        let mut gap = None;
        if page.is_leaf {
            for (key, value) in (0..page.keys).filter_map(|at| page.key(at).zip(page.value(at))) {
                if is_verified || bounds.contains(key) {
                    visit(StoredRow { key, value, is_verified })?;
                }
            }
        } else {
            for at in 0..=page.keys {
                let Some(child) = page.child(at, link.is_current && is_verified) else { break };
                let mut below = bounds;
                if is_verified {
                    below.above =
                        at.checked_sub(1).and_then(|before| page.key(before)).or(bounds.above);
                    below.up_to = page.key(at).or(bounds.up_to);
                }
                gap = Gap::join(gap, self.visit_page(child, below, visit)?);
            }
        }
        Ok(if is_verified { gap } else { Gap::at(bounds) })
    }

    /// Zeros for a bad sector, and nothing for a page outside of the file.
    fn read_page(&mut self, number: u64) -> Result<Vec<u8>, OpenError> {
        let Some((offset, len)) = self.locate_page(number) else { return Ok(Vec::new()) };
        let mut bytes = vec![0; len];
        let read = read_sectors(self.file, offset, &mut bytes).map_err(disk_error)?;
        if let SectorRead::Bad(error) = read {
            log::warn!("salvage: cannot read the page at byte {offset}: {error}");
            if self.bad_sectors.len() == RECHECKS_MAX {
                self.bad_sectors.remove(RECHECKS_MAX / 2);
            }
            self.bad_sectors.push((offset, len));
        }
        Ok(bytes)
    }

    /// The offset and the length of a page. After its first page, the file consists of regions of
    /// equal size.
    fn locate_page(&self, number: u64) -> Option<(u64, usize)> {
        const MASK: u64 = 0xf_ffff;
        let order = number >> 59;
        let index = number & (MASK >> order);
        let region = (number >> 20) & MASK;
        let header_pages = u64::from(u32::from_le_bytes(read_array(&self.header, 16)?));
        let data_pages = u64::from(u32::from_le_bytes(read_array(&self.header, 20)?));
        let first_page = 1 + region * (header_pages + data_pages) + header_pages + (index << order);
        let offset = first_page.checked_mul(PAGE_BYTES)?;
        let len = PAGE_BYTES << order;
        let fits = len <= PAGE_BYTES_MAX && offset.checked_add(len)? <= self.len;
        Some((offset, usize::try_from(len).ok().filter(|_| fits)?))
    }
}

/// A page of a table whose keys and values vary in length. Any of its bytes may be wrong.
///
/// | page | header | then | then | then |
/// |---|---|---|---|---|
/// | leaf | 4 bytes | end of each key | end of each value | keys, values |
/// | branch | 8 bytes | checksum, then number, of each child | end of each key | keys |
struct Page<'a> {
    bytes: &'a [u8],
    is_leaf: bool,
    /// At least one. A branch has one child more.
    keys: usize,
}

impl<'a> Page<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let [kind, _, low, high] = read_array(bytes, 0)?;
        let keys = usize::from(u16::from_le_bytes([low, high]));
        let is_page = matches!(kind, LEAF | BRANCH) && keys > 0;
        is_page.then_some(Self { bytes, is_leaf: kind == LEAF, keys })
    }

    /// The offset of the list of ends, and its length. In a leaf, the values follow the keys.
    fn locate_ends(&self) -> (usize, usize) {
        if self.is_leaf { (4, 2 * self.keys) } else { (8 + 24 * (self.keys + 1), self.keys) }
    }

    fn read_end(&self, at: usize) -> Option<usize> {
        let (offset, _) = self.locate_ends();
        usize::try_from(u32::from_le_bytes(read_array(self.bytes, offset + 4 * at)?)).ok()
    }

    fn read_field(&self, at: usize) -> Option<&'a [u8]> {
        let (offset, count) = self.locate_ends();
        let start = if at == 0 { offset + 4 * count } else { self.read_end(at - 1)? };
        self.bytes.get(start..self.read_end(at)?)
    }

    fn key(&self, at: usize) -> Option<&'a [u8]> {
        if at < self.keys { self.read_field(at) } else { None }
    }

    fn value(&self, at: usize) -> Option<&'a [u8]> {
        self.read_field(self.keys + at)
    }

    fn child(&self, at: usize, is_current: bool) -> Option<Link> {
        let checksum = u128::from_le_bytes(read_array(self.bytes, 8 + 16 * at)?);
        let page = u64::from_le_bytes(read_array(self.bytes, 8 + 16 * (self.keys + 1) + 8 * at)?);
        Some(Link { page, checksum, is_current })
    }

    /// Whether it has the link's checksum. If only a few bits differ, they have flipped in the
    /// link.
    fn matches(&self, link: Link) -> bool {
        let (_, count) = self.locate_ends();
        let used = self.read_end(count - 1).and_then(|end| self.bytes.get(..end));
        used.is_some_and(|used| (xxh3_128(used) ^ link.checksum).count_ones() <= FLIPPED_BITS_MAX)
    }
}

fn read_array<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn parse_link(bytes: &[u8], offset: usize, is_current: bool) -> Option<Link> {
    let page = u64::from_le_bytes(read_array(bytes, offset)?);
    let checksum = u128::from_le_bytes(read_array(bytes, offset + 8)?);
    Some(Link { page, checksum, is_current })
}

/// A row of the list of tables: the kind, the number of rows, whether there is a root, and the link
/// to that.
fn parse_definition(row: &StoredRow<'_>, is_outdated: bool) -> Option<Tree> {
    let rows = u64::from_le_bytes(read_array(row.value, 1)?);
    if rows == 0 && *row.value.get(9)? == 0 {
        // Erased bytes look the same.
        return row.is_verified.then_some(Tree { root: None, rows, is_outdated });
    }
    let is_outdated = is_outdated || !row.is_verified;
    let root = parse_link(row.value, 10, !is_outdated)?;
    Some(Tree { root: Some(root), rows, is_outdated })
}
