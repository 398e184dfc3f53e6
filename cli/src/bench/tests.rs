use super::*;

#[test]
fn durations_are_parsed_within_bounds() {
    assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
    assert_eq!(
        (parse_duration("10"), parse_duration("2m")),
        (Ok(Duration::from_secs(10)), Ok(Duration::from_mins(2)))
    );
    assert!(
        parse_duration("0").is_err()
            && parse_duration("25h").is_err()
            && parse_duration("-1s").is_err()
    );
}

#[test]
fn payloads_differ_in_every_block() {
    let mut fill = workload::RandomPayload::new((128 << 10) + 3, 1).unwrap();
    let first = fill.with_mark(1).to_vec();
    let second = fill.with_mark(2);
    assert_ne!(first[..64 << 10], second[..64 << 10]);
    assert_ne!(first[64 << 10..128 << 10], second[64 << 10..128 << 10]);
    assert_ne!(first[128 << 10..], second[128 << 10..]);
    assert_ne!(
        workload::RandomPayload::new(100, 1).unwrap().with_mark(1),
        workload::RandomPayload::new(100, 2).unwrap().with_mark(1)
    );
}
