//! Bodies in `aws-chunked`. The result does not depend on how a body is split, and has the declared
//! length.
//!
//! The first three bytes choose the kind of framing, the declared length and the size of the
//! pieces.

use bytes::BytesMut;
use mews_core::{
    checksum::Algorithm,
    s3::{
        auth,
        body::{BodyDecoder, S3BodyDecoder},
        request,
        sign::{ChunkEncoder, PayloadSigning, RequestSigner},
    },
    view::Config,
};

use crate::routing::{NOW, read_head};

const PAYLOADS: [PayloadSigning<'_>; 3] = [
    PayloadSigning::Chunked(None),
    PayloadSigning::Chunked(Some(Algorithm::Sha256)),
    PayloadSigning::UnsignedChunked(Algorithm::Crc32),
];

pub fn check_input(input: &[u8]) {
    let [payload, len, piece, raw @ ..] = input else { return };
    let decode_by = |piece| decode_body(open_upload(*payload, *len).0, raw, piece);
    let whole = decode_by(usize::MAX);
    assert_eq!(decode_by(usize::from(*piece) + 1), whole);
    assert!(whole.is_none_or(|plain| plain.len() == usize::from(*len)));
}

/// The plain bytes, if the decoder accepts the body.
pub(crate) fn decode_body(
    mut decoder: S3BodyDecoder,
    raw: &[u8],
    piece: usize,
) -> Option<BytesMut> {
    let mut plain = BytesMut::new();
    for raw in raw.chunks(piece) {
        let before = plain.len();
        decoder.push(raw, &mut plain).ok()?;
        assert!(plain.len() - before <= raw.len(), "the caller has no room for more");
    }
    decoder.finish(&[]).ok().map(|_| plain)
}

fn open_upload(payload: u8, len: u8) -> (S3BodyDecoder, ChunkEncoder) {
    let mut head =
        read_head(format!("PUT /b/k\nhost h\nx-amz-decoded-content-length {len}").as_bytes());
    let payload = PAYLOADS[usize::from(payload) % PAYLOADS.len()];
    let config = Config::default();
    let framer = RequestSigner::new("MK1", "secret", "r")
        .sign(&mut head, payload, NOW)
        .expect("a valid head");
    head.body_len = None;
    let decoder = request::parse(head, &config).and_then(|request| {
        auth::parse_claim(&request, NOW, &config)?
            .verify("secret", &request)?
            .open_decoder(&request)
    });
    (decoder.expect("a valid request"), framer)
}

pub fn list_samples() -> Vec<Vec<u8>> {
    let make_sample = |payload, len: u8| {
        let (decoder, framer) = open_upload(payload, len);
        let raw = framer.encode(&vec![b'x'; usize::from(len)], 16);
        assert!(decode_body(decoder, &raw, 1).is_some());
        [&[payload, len, 7][..], &raw].concat()
    };
    (0..3).flat_map(|payload| [0, 20].map(|len| make_sample(payload, len))).collect()
}
