//! The history of a host, in two rotating files for each section. It survives crashes.

use std::{collections::BTreeMap, mem};

use mews_core::history::{
    Record, Section,
    search::{Filter, Search, SearchResult},
};

use super::Host;
use crate::fault::PlantedFault;

pub(super) type History = BTreeMap<Section, SectionFiles>;

#[derive(Default)]
pub(super) struct SectionFiles {
    previous: Vec<String>,
    current: Vec<String>,
}

impl Host {
    pub(super) fn append_record(&mut self, record: Record) {
        let Some(lines_max) = self.options.history_lines else { return };
        let files = self.history.entry(record.section).or_default();
        if files.current.len() == lines_max {
            files.previous = mem::take(&mut files.current);
        }
        files.current.push(record.line);
    }

    pub(super) fn search_history(&self, filter: Filter) -> SearchResult {
        let is_silent = self.options.fault == Some(PlantedFault::SilentRotation);
        let mut search = Search::new(filter);
        for (section, files) in &self.history {
            if !search.needs_section(*section) {
                continue;
            }
            let is_rotated = !files.previous.is_empty() && !is_silent;
            for line in files.previous.iter().chain(&files.current) {
                search.add_line(*section, is_rotated, line.as_bytes());
            }
        }
        search.finish()
    }
}
