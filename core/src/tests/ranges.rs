//! Ranges and shrunk downloads load only the pieces that they need, and never return a wrong byte.

use std::ops::Range;

use bytes::Bytes;
use proptest::{prelude::*, sample::Index};

use super::{get_object, put_object, test_bytes};
use crate::{
    block::{
        LoadForm,
        pieces::{LoadedRange, PIECE_LEN, PieceRange},
    },
    effect::Completion,
    id::Hash,
    job::Job,
    rpc::{self, ExpectedReply, Reply},
    store::{Op, Table},
    testing::{
        Req,
        cluster::{Cluster, Delivery, build_layout},
    },
    view::EncryptionKey,
    wire::Message,
};

const GATEWAY: usize = 3;
const MIB: usize = 1 << 20;

fn build_cluster(block_size: usize) -> Cluster {
    let mut cluster = Cluster::new(4, &build_layout(1, 4, |_| vec![0, 1, 2]));
    for host in &mut cluster.hosts {
        let config = &mut host.view_mut().config;
        config.block_size = block_size.try_into().unwrap();
        config.part_min = 1;
        config.compression = Some(1);
        config.encryption_keys = vec![EncryptionKey::new([9; 32])];
    }
    cluster
}

fn build_cluster_with_object(len: usize) -> (Cluster, Vec<u8>) {
    let mut cluster = build_cluster(MIB);
    let body = test_bytes(len);
    put_object(&mut cluster, 0, "k", body.clone());
    (cluster, body)
}

fn upload_parts(cluster: &mut Cluster, create: Req, body: &[u8], part_len: usize) {
    let created = cluster.send(0, create);
    let target = format!("/bucket/k?uploadId={}", created.element("UploadId").unwrap());
    let mut list = String::new();
    for (part, number) in body.chunks(part_len).zip(1..) {
        let sent =
            cluster.send(0, Req::put(&format!("{target}&partNumber={number}"), part.to_vec()));
        let etag = sent.header("etag").unwrap();
        list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
    assert_eq!(cluster.send(0, Req::new("POST", &target).body(list)).outcome(), "200");
}

fn build_cluster_with_parts(count: usize) -> (Cluster, Vec<u8>) {
    let mut cluster = build_cluster(MIB);
    let body = test_bytes(count * 100);
    upload_parts(&mut cluster, Req::new("POST", "/bucket/k?uploads"), &body, 100);
    (cluster, body)
}

/// Checks the bytes of a range, and returns the bytes that it has cost between the nodes.
fn check_range(cluster: &mut Cluster, at: usize, body: &[u8], range: Range<usize>) -> u64 {
    let before = cluster.traffic.bytes;
    let header = format!("bytes={}-{}", range.start, range.end - 1);
    let reply = cluster.send(at, Req::get("/bucket/k").header("range", &header));
    assert!(reply.body == body[range], "{header} at node {at}: {}", reply.status);
    cluster.traffic.bytes - before
}

#[test]
fn small_range_at_a_gateway_moves_one_piece() {
    let (mut cluster, body) = build_cluster_with_object(MIB);
    assert!(check_range(&mut cluster, GATEWAY, &body, 500_000..504_096) < 20_000);
}

#[test]
fn small_range_reads_one_piece_of_a_block_that_was_read_before() {
    let (mut cluster, body) = build_cluster_with_object(MIB);
    get_object(&mut cluster, 0, "k").unwrap();
    let count_read = |cluster: &Cluster| cluster.hosts[0].files.metrics().blocks.bytes_read.get();
    let before = count_read(&cluster);
    check_range(&mut cluster, 0, &body, 500_000..504_096);
    assert_eq!(count_read(&cluster) - before, u64::from(PIECE_LEN));
}

#[test]
fn download_that_keeps_shrinking_loads_its_block_about_twice() {
    let (mut cluster, body) = build_cluster_with_object(MIB);
    cluster.hosts[GATEWAY].faults.pause_after = Some(PIECE_LEN as usize);
    let moved = check_range(&mut cluster, GATEWAY, &body, 0..MIB);
    assert!(moved < 2 * MIB as u64 + 100_000, "{moved}");
}

#[test]
fn damaged_piece_is_served_by_another_node_and_healed() {
    for reader in [0, GATEWAY] {
        let (mut cluster, body) = build_cluster_with_object(100_000);
        let block = Hash::of(&body);
        check_range(&mut cluster, 0, &body, 0..10);
        cluster.hosts[0].damage_block(block);
        check_range(&mut cluster, reader, &body, 0..10);
        cluster.run(0, Job::Fetch);
        assert!(cluster.hosts[0].is_block_intact(block), "read at node {reader}");
    }
}

#[test]
fn range_at_a_holder_fetches_no_list_of_parts() {
    let [few, many] = [2, 50].map(|count| {
        let (mut cluster, body) = build_cluster_with_parts(count);
        check_range(&mut cluster, 0, &body, 110..120)
    });
    assert!(many < few + 100, "{many} bytes, against {few}");
}

#[test]
fn holder_without_the_list_of_parts_asks_the_quorum() {
    let (mut cluster, body) = build_cluster_with_parts(3);
    let table = Table::Manifest;
    let key = cluster.hosts[0].store.rows(table).next().unwrap().0.to_vec();
    cluster.hosts[0].apply_ops(vec![Op::Forget { table, key }]);
    check_range(&mut cluster, 0, &body, 50..250);
    check_range(&mut cluster, GATEWAY, &body, 50..250);
}

#[test]
fn silent_holder_of_the_list_of_parts_does_not_stall_a_range() {
    let (mut cluster, _) = build_cluster_with_parts(3);
    cluster.set_network(|call| if call.to == 0 { Delivery::Lost } else { Delivery::Answered });
    let request = Req::get("/bucket/k").header("range", "bytes=0-9");
    let mut session = cluster.begin(GATEWAY, request);
    session.run_until_response(&mut cluster);
    assert!(session.latency() < rpc::RPC_TIMEOUT / 2, "{:?}", session.latency());
}

#[test]
fn flipped_bit_in_a_peers_answer_never_gives_a_wrong_byte() {
    let (cluster, body) = build_cluster_with_object(100_000);
    let range = PieceRange::cover_bytes(Hash::of(&body), 100_000, 90_000..100_000).unwrap();
    let sound = cluster.hosts[0].files.load_pieces(range, LoadForm::Stored).unwrap();
    let LoadedRange::Pieces(pieces) = &sound else { panic!("{sound:?}") };
    let reply = Reply::Pieces { proof: pieces.proof().clone() };
    let Message { head, payload } = rpc::encode_reply(&reply, pieces.bytes().clone());
    let is_accepted = |head, payload| {
        let expected = ExpectedReply::LoadedRange(range, LoadForm::Plain);
        let completion = rpc::to_completion(expected, Ok(Message { head, payload }));
        let Completion::LoadedRange(loaded) = completion else { panic!("{completion:?}") };
        loaded.inspect(|loaded| assert_eq!(*loaded, sound)).is_ok()
    };
    let flip_bit = |bytes: &Bytes, bit: usize| {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        Bytes::from(flipped)
    };
    assert!(is_accepted(head.clone(), payload.clone()));
    // The decoder also accepts a few other encodings of the same head.
    for bit in 0..head.len() * 8 {
        is_accepted(flip_bit(&head, bit), payload.clone());
    }
    for bit in (0..payload.len() * 8).step_by(61) {
        assert!(!is_accepted(head.clone(), flip_bit(&payload, bit)));
        assert!(!is_accepted(head.clone(), payload.slice(..bit / 8)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(mews_golden::search::size(24, 512)))]

    #[test]
    fn any_range_equals_its_part_of_the_object(
        block_size in prop_oneof![Just(64 << 10), Just(MIB), 1000..200_000_usize],
        len in 20_000..250_000_usize,
        mask in prop_oneof![Just(0x01), Just(0x0f), Just(u8::MAX)],
        is_encrypted in any::<bool>(),
        part_len in proptest::option::of(30_000..150_000_usize),
        pause_after in proptest::option::of(10_000..50_000_usize),
        reads in proptest::collection::vec((0..=GATEWAY, any::<Index>(), any::<Index>()), 6),
        (damaged_block, damaged_bit) in (any::<Index>(), any::<Index>()),
    ) {
        let mut cluster = build_cluster(block_size);
        let body: Vec<u8> = test_bytes(len).into_iter().map(|byte| byte & mask).collect();
        let mut request = match part_len {
            Some(_) => Req::new("POST", "/bucket/k?uploads"),
            None => Req::put("/bucket/k", body.clone()),
        };
        if is_encrypted {
            request = request.header("x-amz-server-side-encryption", "AES256");
        }
        match part_len {
            Some(part_len) => upload_parts(&mut cluster, request, &body, part_len),
            None => prop_assert_eq!(cluster.send(0, request).status, 200),
        }
        // The first node knows the hashes of its pieces before one of its files rots.
        check_range(&mut cluster, 0, &body, 0..len);
        let host = &cluster.hosts[0];
        let file = host.block_path(*damaged_block.get(&Vec::from_iter(host.blocks()))).unwrap();
        host.disk.damage_file(&file, |bytes| {
            let bit = damaged_bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
        });
        for (at, start, taken) in reads {
            cluster.hosts[at].faults.pause_after = pause_after;
            let start = start.index(len);
            check_range(&mut cluster, at, &body, start..start + 1 + taken.index(len - start));
        }
    }
}
