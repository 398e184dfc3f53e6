use super::*;

#[test]
fn temporary_errors_are_503_with_retry_after() {
    let full = S3Error::from(PeerError::Full);
    assert_eq!((full.code.status(), full.code.name()), (503, "ServiceUnavailable"));
    assert_eq!(full.headers, [("retry-after".to_owned(), "1".to_owned())]);
    assert!(full.message.contains("Delete objects"), "it says what to do: {}", full.message);
    let metadata = S3Error::from(PeerError::MetadataFull);
    assert!(metadata.message.starts_with("The metadata disk is full"), "{}", metadata.message);
    assert_eq!(S3Error::from(PeerError::Corrupt).headers, []);
    assert_eq!(S3Error::from(PeerError::Store(StoreError::Closed)).code.status(), 503);
    // Errors that other replicas could have made up for, if there had been enough of them.
    let engine = StoreError::Engine("I/O error".to_owned());
    for error in [PeerError::Store(engine), PeerError::Disk("I/O error".to_owned())] {
        let error = S3Error::from(error);
        assert_eq!((error.code.status(), &error.headers), (503, &full.headers));
    }
}

#[test]
fn only_disconnects_make_sdks_pause() {
    let pause = ("x-amz-retry-after".to_owned(), "5000".to_owned());
    for error in [PeerError::Unreachable, PeerError::TimedOut, StoreError::Closed.into()] {
        assert!(S3Error::from(error).headers.contains(&pause));
    }
    for error in [PeerError::Busy, PeerError::Outdated, PeerError::Syncing, PeerError::Full] {
        assert!(!S3Error::from(error).headers.contains(&pause));
    }
}

#[test]
fn jobs_and_clients_retry_the_same_object_errors() {
    let damaged = StoreError::Damaged { table: mews_store::Table::Object, reason: String::new() };
    let peer_errors = [
        PeerError::Unreachable,
        PeerError::Full,
        PeerError::Missing,
        PeerError::Corrupt,
        PeerError::Disk(String::new()),
        PeerError::Store(StoreError::Closed),
        PeerError::Store(damaged),
    ];
    for error in peer_errors.map(ObjectError::Peer).into_iter().chain([
        ObjectError::BucketDeleted(String::new()),
        ObjectError::Sealed,
        ObjectError::RulesChanged,
        ObjectError::Contended,
        ObjectError::DataDropped,
        ObjectError::Locked,
        ObjectError::LockedUntilClockIsConfirmed,
        ObjectError::HoldNeedsOwner,
        ObjectError::Body(BodyError::TimedOut),
        ObjectError::UplinkFull,
    ]) {
        let code = S3Error::from(error.clone()).code;
        assert_eq!(error.is_unavailable(), code == Code::ServiceUnavailable, "{error}");
        assert_eq!(error.is_temporary(), code.status() == 503, "{error}");
    }
}

#[test]
fn disk_error_message_hides_local_paths() {
    let disk = S3Error::from(PeerError::Disk("/srv/secret: I/O error".to_owned()));
    assert!(!disk.message.contains("/srv"));
}

#[test]
fn body_errors_have_4xx_status() {
    for error in [
        BodyError::Incomplete,
        BodyError::TimedOut,
        BodyError::TooLarge,
        BodyError::OverLimit,
        BodyError::Malformed("so"),
        BodyError::BadSignature,
        BodyError::Sha256Mismatch,
        BodyError::BadDigest,
        BodyError::BadChecksum,
        BodyError::LengthMismatch,
    ] {
        assert!((400..500).contains(&S3Error::from(error.clone()).code.status()), "{error:?}");
    }
    let message = S3Error::from(BodyError::Malformed("a chunk is not signed")).message;
    assert!(message.contains("a chunk is not signed"));
}

#[test]
fn error_code_names_are_unique() {
    let names: std::collections::BTreeSet<_> = Code::ALL.iter().map(|code| code.name()).collect();
    assert_eq!(names.len(), Code::ALL.len());
}
