//! Rules for the project's README.

/// It is for the first minute. Details belong in the manual.
#[test]
fn readme_has_at_most_800_words() {
    // Counts as `wc -w` does.
    let words = include_str!("../../../README.md").split_whitespace().count();
    assert!(words <= 800, "README.md has {words} words; move details to core/docs");
}
