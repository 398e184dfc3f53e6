//! Disasters at the start of a host. The power may also fail during that start, at any write to the
//! database.

use mews_core::{
    daemon::start::Step,
    store::{FORMAT_KEY, Table, redb::Format},
};
use redb::{Database, ReadableTable};

use super::Stress;
use crate::{
    disaster::PHASE_OPS,
    disk_image::DiskImage,
    host::Crash,
    pages::{CHECKSUM_LEN, define_table},
};

impl Stress {
    pub(crate) fn run_journal_loss(&mut self, host: usize) -> Result<(), String> {
        self.stop_host(host, Crash::Power);
        let remains = self.rng.pick(&["", "not a journal"]).as_bytes();
        self.cluster.hosts[host].lose_journal(&mut self.cluster.world, remains)?;
        self.boot_with_power_failures(host, 60)
    }

    pub(crate) fn run_migration(&mut self, host: usize) -> Result<(), String> {
        self.stop_in_earlier_format(host)?;
        self.boot_with_power_failures(host, 400)
    }

    /// The operator frees space only if the start is refused.
    pub(crate) fn run_full_disk_at_start(&mut self, host: usize) -> Result<(), String> {
        if self.rng.one_in(3) {
            self.stop_in_earlier_format(host)?;
        } else {
            self.stop_host(host, Crash::Power);
        }
        let data = self.cluster.hosts[host].disk();
        let meta = self.cluster.hosts[host].disk_image();
        self.cluster.world.stats.disk_errors += 1;
        data.mem.set_capacity(0);
        meta.set_full(true);
        let mut booted = self.try_boot(host);
        if booted
            .as_ref()
            .is_err_and(|failed| matches!(failed.step.as_deref(), Some(Step::RewriteBlocks { .. })))
        {
            self.add_trace_line(&format!("host {host} gets space for blocks"));
            data.mem.set_capacity(u64::MAX);
            booted = self.try_boot(host);
        }
        if booted
            .as_ref()
            .is_err_and(|failed| matches!(failed.step.as_deref(), Some(Step::TakeSnapshot(_))))
        {
            self.add_trace_line(&format!("host {host} gets space for a snapshot"));
            meta.set_full(false);
            booted = self.try_boot(host);
        }
        booted?;
        self.allow_requests(PHASE_OPS);
        self.serve_all()?;
        data.mem.set_capacity(u64::MAX);
        meta.set_full(false);
        // It may have no room in its journal until this restart.
        self.stop_host(host, Crash::Power);
        self.boot(host)
    }

    /// Stops a host without a checkpoint, and gives its database format 2 or 3.
    fn stop_in_earlier_format(&mut self, host: usize) -> Result<(), String> {
        let how = self.rng.pick(&[Crash::Kill, Crash::Power]);
        let format = self.rng.pick(&[2, 3]);
        self.stop_host(host, how);
        self.cluster.world.stats.upgrades += 1;
        self.add_trace_line(&format!("host {host} has a database of format {format}"));
        let image = self.cluster.hosts[host].disk_image();
        rewrite_in_format(&image, Format(format)).map_err(|error| error.to_string())
    }

    /// Interrupts up to two starts, each within this number of disk operations. Then the host
    /// starts.
    fn boot_with_power_failures(&mut self, host: usize, steps_max: u64) -> Result<(), String> {
        let image = self.cluster.hosts[host].disk_image();
        for _ in 0..self.rng.below(3) {
            image.stop_at(image.steps() + self.rng.below(steps_max));
            if let Err(error) = self.boot(host)
                && !image.has_stopped()
            {
                return Err(error);
            }
            self.stop_host(host, Crash::Power);
        }
        self.boot(host)
    }
}

/// Makes a database look as the release of this format has left it. In format 2, every second row
/// has no checksum.
fn rewrite_in_format(image: &DiskImage, format: Format) -> Result<(), redb::Error> {
    let database = Database::builder().create_with_backend(image.open())?;
    let transaction = database.begin_write()?;
    let mut meta = transaction.open_table(define_table(Table::Meta))?;
    meta.insert(FORMAT_KEY, format!("mews {format}").as_bytes())?;
    if format == Format(2) {
        meta.insert(&b"uploads_counted"[..], &b"1"[..])?;
        for table in Table::ALL.into_iter().filter(|table| *table != Table::Meta) {
            let mut rows = transaction.open_table(define_table(table))?;
            let mut legacy = Vec::new();
            for row in rows.iter()?.step_by(2) {
                let (key, stored) = row?;
                let stored = stored.value();
                legacy.push((key.value().to_vec(), stored[..stored.len() - CHECKSUM_LEN].to_vec()));
            }
            for (key, value) in legacy {
                rows.insert(&key[..], &value[..])?;
            }
        }
    }
    drop(meta);
    Ok(transaction.commit()?)
}
