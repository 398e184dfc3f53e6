use super::*;
use crate::{admin::Client, client::tests::reserve_refusing_addr};

fn make_access() -> KeyAccess {
    KeyAccess { bucket: "b".into(), key: "k".into(), permissions: [true; 3], prefix: None }
}

fn make_imported_key() -> Change {
    Change::ImportKey { id: "k".into(), name: "n".into(), secret: "s".into(), expiration: None }
}

#[test]
fn each_command_keeps_its_json_names_and_fields() {
    let outline = |change: &Change, dialect| {
        let mut fields = change.to_json(dialect).as_object().unwrap().clone();
        let name = fields.remove("change").unwrap();
        fields.keys().fold(name.as_str().unwrap().to_owned(), |text, field| text + " " + field)
    };
    let alias = |key| Change::Alias { bucket: "b".into(), alias: "a".into(), key };
    let create = |allow| Change::CreateBucket { key: "k".into(), allow };
    let bucket = Change::MakeBucket { bucket: "b".into(), alias: "b".into(), key: None };
    let allow = Change::Allow(make_access());
    let revoke = Change::Revoke(make_access());
    for (change, apply, import) in [
        (bucket, "makeBucket bucket", "makeBucket alias bucket key"),
        (alias(None), "alias alias bucket", "alias alias bucket key"),
        (alias(Some("k".into())), "localAlias alias bucket key", "alias alias bucket key"),
        (create(true), "createBucket allow key", "createBuckets key"),
        (create(false), "createBucket allow key", "revokeCreateBuckets key"),
        (allow, "allow bucket key permissions", "allow bucket key permissions prefix"),
        (revoke, "deny bucket key permissions", "revoke bucket key permissions prefix"),
    ] {
        assert_eq!(outline(&change, Dialect::Apply), apply);
        assert_eq!(outline(&change, Dialect::Import), import);
    }
    let file = Change::ImportKeyFile { key: "n".into(), id: "k".into(), secret_file: "f".into() };
    assert_eq!(outline(&file, Dialect::Apply), "importKey id key secretFile");
    assert_eq!(outline(&make_imported_key(), Dialect::Import), "importKey expiration id name");
}

#[test]
fn failed_change_skips_only_its_dependents() {
    let (address, _sockets) = reserve_refusing_addr();
    let client = Client::for_import_source(&address.to_string(), "t0ken".to_owned()).unwrap();
    let mut applier = ChangeApplier::new(&client);
    applier.bucket_ids.insert("b".into(), "1f".into());
    let close = |bucket: &str| Change::Public { bucket: bucket.into(), prefixes: None };
    let changes = [make_imported_key(), Change::Allow(make_access()), close("absent"), close("b")];
    applier.apply_each(changes.iter());
    let [key, bucket] = &applier.failures[..] else { panic!("{:?}", applier.failures) };
    assert!(key.starts_with("failed: + key k (n): "), "{key}");
    assert!(bucket.starts_with("failed: - bucket b: disable public"), "{bucket}");
}
