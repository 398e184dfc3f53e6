//! The buckets and objects that an import does not copy, because clients write to the cluster.

use mews_base::plural::format_count;

use super::{
    model::{census::Evidence, placement::Witness},
    session::Session,
    survey::BucketSurvey,
};
use crate::page::Page;

pub struct WithheldCopies {
    /// That of the first bucket with withheld copies.
    witness: Witness,
    buckets: u64,
    objects: u64,
    /// A line for each bucket.
    lines: Vec<String>,
}

impl WithheldCopies {
    /// `None` if nothing is withheld.
    pub fn collect(session: &Session<'_>, surveys: &[Option<BucketSurvey>]) -> Option<Self> {
        let mut all: Option<Self> = None;
        for (position, (plan, survey)) in session.plan.buckets.iter().zip(surveys).enumerate() {
            let objects = survey.as_ref().map(|survey| &survey.objects.tally.withheld_copies);
            let (line, count) = match objects {
                Some(objects) if objects.count > 0 => (objects.to_string(), objects.count),
                None if plan.is_withheld => ("the whole bucket".to_owned(), 0),
                Some(_) | None => continue,
            };
            let Some(witness) = plan.placement.witness.clone() else { continue };
            let all =
                all.get_or_insert(Self { witness, buckets: 0, objects: 0, lines: Vec::new() });
            all.buckets += u64::from(plan.is_withheld);
            all.objects += count;
            all.lines.push(format!("  {}: {line}", session.name_bucket(position)));
        }
        all
    }

    /// The text before the question at a terminal.
    pub fn explain(&self) -> Page {
        let heading = format!(
            "The cutover seems to be over: {}. Clients may have deleted these on purpose:",
            self.witness.describe()
        );
        Page::new().line(heading).lines(&self.lines)
    }

    /// The last line of an import that has withheld these copies.
    pub fn describe_ways_on(&self) -> String {
        let counts = [(self.buckets, "bucket", "buckets"), (self.objects, "object", "objects")];
        let counts = counts.iter().filter(|(count, ..)| *count > 0);
        let counts: Vec<_> =
            counts.map(|(count, one, many)| format_count(*count, one, many)).collect();
        let first_way = match self.witness.evidence {
            Evidence::ClientWrite(_) => {
                "If clients have written only test objects, delete them with all their versions"
            }
            Evidence::DamagedRecord(_) | Evidence::Unlisted(_) => "See `mews status`",
        };
        format!(
            "not copied: {}, which clients may have deleted on purpose, because {}. {first_way}. \
             For a migration in stages, select the remaining buckets with --bucket. To copy \
             anyway, add --after-cutover",
            counts.join(" and "),
            self.witness.describe()
        )
    }
}
