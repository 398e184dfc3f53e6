//! Formats fields of this API's answers, for sentences about them.

pub use mews_cluster::problem::format_duration;

/// The number of characters of an id to show. Enough to distinguish thousands, and accepted as an argument.
pub const SHORT_ID_LEN: usize = 16;

pub fn shorten_id(id: &str) -> String {
    id.chars().take(SHORT_ID_LEN).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_to_a_suitable_unit() {
        let texts = [119, 599, 86_305, 200_000].map(format_duration);
        assert_eq!(texts, ["119 s", "10 min", "24 h", "2 d"]);
    }
}
