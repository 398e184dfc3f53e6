//! ZIP archives, as `mews import` reads them from MinIO. None makes it panic, or exceed the
//! fuzzer's limit of memory.

// `mews` is a program without a library.
#[path = "../../../cli/src/import/minio/zip.rs"]
mod reader;

pub fn check_input(input: &[u8]) {
    drop(reader::read(input));
}

pub fn list_samples() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../import/minio/iam.zip").to_vec()]
}
