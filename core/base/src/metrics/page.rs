//! The text format of Prometheus.
//!
//! <https://prometheus.io/docs/instrumenting/exposition_formats/#text-based-format>

use std::fmt::{Display, Write as _};

use super::{
    family::Family,
    value::{Histogram, Scale},
};

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A page of samples, grouped by family.
#[derive(Debug, Default)]
pub struct MetricsPage {
    text: String,
    last_family: Option<&'static str>,
}

impl MetricsPage {
    /// Adds a sample, with a value for each of the family's labels. Samples of one family must
    /// follow each other.
    pub fn sample(&mut self, family: &'static Family, labels: &[&str], value: impl Display) {
        self.begin_family(family);
        self.write_line(family, "", (labels, None), value);
    }

    /// Adds a sample of 1 for true or 0 for false.
    pub fn flag(&mut self, family: &'static Family, labels: &[&str], flag: bool) {
        self.sample(family, labels, u8::from(flag));
    }

    pub fn histogram<S: Scale>(
        &mut self,
        family: &'static Family,
        labels: &[&str],
        histogram: &Histogram<S>,
    ) {
        self.begin_family(family);
        let mut count = 0;
        for (limit, below) in histogram.cumulative() {
            self.write_line(family, "_bucket", (labels, Some(limit)), below);
            count = below;
        }
        self.write_line(family, "_sum", (labels, None), histogram.sum());
        self.write_line(family, "_count", (labels, None), count);
    }

    pub fn finish(self) -> String {
        self.text
    }

    fn begin_family(&mut self, family: &'static Family) {
        if self.last_family == Some(family.name) {
            return;
        }
        self.last_family = Some(family.name);
        let name = family.name;
        let help = family.help;
        let kind = family.kind.name();
        writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}").expect("text grows");
    }

    fn write_line(
        &mut self,
        family: &Family,
        suffix: &str,
        (values, limit): (&[&str], Option<&str>),
        value: impl Display,
    ) {
        assert_eq!(values.len(), family.labels.len(), "labels of {}", family.name);
        write!(self.text, "{}{suffix}", family.name).expect("text grows");
        let labels = family.labels.iter().zip(values).map(|(name, value)| (*name, *value));
        let mut separator = '{';
        for (name, value) in labels.chain(limit.map(|limit| ("le", limit))) {
            write!(self.text, "{separator}{name}=\"").expect("text grows");
            self.write_escaped(value);
            self.text.push('"');
            separator = ',';
        }
        if separator == ',' {
            self.text.push('}');
        }
        writeln!(self.text, " {value}").expect("text grows");
    }

    fn write_escaped(&mut self, value: &str) {
        for c in value.chars() {
            match c {
                '\\' => self.text.push_str("\\\\"),
                '"' => self.text.push_str("\\\""),
                '\n' => self.text.push_str("\\n"),
                c => self.text.push(c),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{
        family::{BLOCK_READ_DURATION, CLUSTER_HEALTHY, LOCAL_DISK_AVAIL},
        value::Seconds,
    };

    #[test]
    fn family_header_is_written_once_and_labels_are_escaped() {
        let mut page = MetricsPage::default();
        page.flag(&CLUSTER_HEALTHY, &[], true);
        page.sample(&LOCAL_DISK_AVAIL, &["data"], 12);
        page.sample(&LOCAL_DISK_AVAIL, &["a\"b\\c\nd"], 0.5);
        let text = page.finish();
        let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("# HELP")).collect();
        assert_eq!(
            lines,
            [
                "# TYPE cluster_healthy gauge",
                "cluster_healthy 1",
                "# TYPE garage_local_disk_avail gauge",
                "garage_local_disk_avail{volume=\"data\"} 12",
                "garage_local_disk_avail{volume=\"a\\\"b\\\\c\\nd\"} 0.5",
            ]
        );
    }

    #[test]
    fn a_histogram_ends_with_its_sum_and_count() {
        let mut page = MetricsPage::default();
        let times = Histogram::<Seconds>::default();
        times.record_duration(std::time::Duration::from_millis(30));
        page.histogram(&BLOCK_READ_DURATION, &[], &times);
        let text = page.finish();
        assert!(text.contains("block_read_duration_bucket{le=\"0.025\"} 0\n"), "{text}");
        assert!(text.contains("block_read_duration_bucket{le=\"0.05\"} 1\n"), "{text}");
        let end = "block_read_duration_bucket{le=\"+Inf\"} 1\n\
                   block_read_duration_sum 0.03\nblock_read_duration_count 1\n";
        assert!(text.ends_with(end), "{text}");
    }
}
