//! Reads the table. `round-trips/README.md` describes its syntax.

use std::collections::BTreeSet;

const SMALL: &str = include_str!("../../round-trips/small.txt");
const FILL: &str = include_str!("../../round-trips/fill.txt");
const ABSENCE: &str = include_str!("../../round-trips/absence.txt");
const S3: &str = include_str!("../../round-trips/s3.txt");
const REST: [&str; 4] = [
    S3,
    include_str!("../../round-trips/console.txt"),
    include_str!("../../round-trips/admin.txt"),
    include_str!("../../round-trips/nodes.txt"),
];

/// The beginnings of the reasons for an exception.
const EXCEPTION_KINDS: [&str; 3] = ["data must move: ", "pages: ", "timer: "];

pub(crate) struct Table {
    pub small: Vec<Block>,
    /// Fills the cluster for all other blocks.
    pub fill: Vec<Block>,
    /// A node leaves, misses writes, and returns.
    pub absence: Vec<Block>,
    pub rest: Vec<Block>,
}

/// Steps that need only each other, and the fill.
pub(crate) type Block = Vec<Step>;

pub(crate) struct Step {
    pub kind: StepKind,
    /// A request, the requests of a page, or an event.
    pub text: String,
    pub headers: Vec<(&'static str, &'static str)>,
    /// `None` for any success.
    pub status: Option<u16>,
    /// The variables to set, and where the response has their values.
    pub kept: Vec<(&'static str, &'static str)>,
    pub host: usize,
}

pub(crate) enum StepKind {
    Measure(Row),
    Prepare,
    /// Runs as often as the size says.
    PrepareEach,
    Event,
}

pub(crate) struct Row {
    pub name: String,
    pub limit: Limit,
}

pub(crate) enum Limit {
    /// Ten times the size may add two round trips.
    Flat,
    OneTrip,
    Exception {
        max: u32,
        reason: String,
    },
}

impl Row {
    /// The name without its variant.
    pub fn subject(&self) -> &str {
        self.name.split_once(", ").map_or(&self.name, |(subject, _)| subject)
    }
}

impl Step {
    pub fn row(&self) -> Option<&Row> {
        if let StepKind::Measure(row) = &self.kind { Some(row) } else { None }
    }
}

impl Table {
    pub fn load() -> Result<Self, String> {
        let table = Self {
            small: parse_blocks(&[SMALL])?,
            fill: parse_blocks(&[FILL])?,
            absence: parse_blocks(&[ABSENCE])?,
            rest: parse_blocks(&REST)?,
        };
        let mut names = BTreeSet::new();
        if let Some(row) = table.rows().find(|row| !names.insert(row.name.clone())) {
            return Err(format!("two rows have the name `{}`", row.name));
        }
        Ok(table)
    }

    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        self.small.iter().chain(&self.rest).flatten().filter_map(Step::row)
    }

    /// Drops the blocks in which no row's name contains `filter`.
    pub fn retain_blocks(&mut self, filter: &str) {
        let matches =
            |block: &Block| block.iter().filter_map(Step::row).any(|row| row.name.contains(filter));
        self.small.retain(matches);
        self.rest.retain(matches);
    }
}

/// The blocks that send every S3 operation. They need the fill.
pub(crate) fn load_s3_blocks() -> Result<Vec<Block>, String> {
    parse_blocks(&[SMALL, S3])
}

fn parse_blocks(files: &[&'static str]) -> Result<Vec<Block>, String> {
    let parse_block = |block: &'static str| -> Result<Block, String> {
        let lines = block.lines().filter(|line| !line.starts_with('#'));
        lines
            .map(|line| parse_step(line).ok_or_else(|| format!("malformed line: {line}")))
            .collect()
    };
    files.iter().flat_map(|file| file.split("\n\n")).map(parse_block).collect()
}

fn parse_step(line: &'static str) -> Option<Step> {
    let mut cells = line.split('|').map(str::trim);
    let name = cells.next()?;
    let mut text = cells.next().unwrap_or_default().to_owned();
    let kind = match name {
        "-" => StepKind::Prepare,
        "*" => StepKind::PrepareEach,
        "!" => StepKind::Event,
        _ => StepKind::Measure(Row { name: name.to_owned(), limit: Limit::Flat }),
    };
    if let StepKind::Measure(row) = &kind
        && let Some(call) = row.subject().strip_prefix("Admin ")
    {
        let gap = if text.starts_with('?') { "" } else { " " };
        text = format!("{call}{gap}{text}");
    }
    let mut step = Step { kind, text, headers: vec![], status: None, kept: vec![], host: 0 };
    for clause in cells {
        match (clause.split_once(' ')?, &mut step.kind) {
            (("header", field), _) => step.headers.push(field.split_once(": ")?),
            (("status", status), _) => step.status = Some(status.parse().ok()?),
            (("keep", variable), _) => step.kept.push(variable.split_once(' ')?),
            (("at", host), _) => step.host = host.parse().ok()?,
            (("one", "trip"), StepKind::Measure(row)) => row.limit = Limit::OneTrip,
            (("max", exception), StepKind::Measure(row)) => {
                let (max, reason) = exception.split_once(", ")?;
                EXCEPTION_KINDS.iter().find(|kind| reason.starts_with(**kind))?;
                row.limit = Limit::Exception { max: max.parse().ok()?, reason: reason.to_owned() };
            }
            _ => return None,
        }
    }
    Some(step)
}
