//! A wall clock for the daemon and `mews` that a test can set. It needs a C compiler, but not root.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use super::preload::compile_library;

static LIBRARY: LazyLock<Vec<u8>> = LazyLock::new(|| compile_library(include_str!("clock.c")));

pub struct Clock {
    library: String,
    lead_file: String,
    lead: Duration,
}

impl Clock {
    /// Its files are in `dir`.
    pub fn build(dir: &Path) -> Self {
        let [library, lead_file] =
            ["clock.so", "lead"].map(|name| dir.join(name).display().to_string());
        fs::write(&library, &*LIBRARY).expect("a file");
        fs::write(&lead_file, 0u64.to_ne_bytes()).expect("a file");
        Self { library, lead_file, lead: Duration::ZERO }
    }

    /// The variables that give a program this clock.
    pub fn list_env_vars(&self) -> [(&str, &str); 2] {
        [("LD_PRELOAD", &self.library), ("CLOCK_LEAD_FILE", &self.lead_file)]
    }

    /// Sets it ahead of the real one, also for running programs.
    pub fn set_lead(&mut self, hours: u64) {
        self.set_lead_minutes(hours * 60);
    }

    pub fn set_lead_minutes(&mut self, minutes: u64) {
        self.set_lead_seconds(minutes * 60);
    }

    pub fn set_lead_seconds(&mut self, seconds: u64) {
        self.lead = Duration::from_secs(seconds);
        // In place, so that no program finds the file empty.
        let file = File::options().write(true).open(&self.lead_file).expect("the file");
        file.write_all_at(&self.lead.as_secs().to_ne_bytes(), 0).expect("a write");
    }

    pub fn read_time(&self) -> SystemTime {
        SystemTime::now() + self.lead
    }
}
