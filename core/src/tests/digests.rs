//! Reads in which only one replica sends its answer.

use super::{get_object, put_object, spread_cluster};
use crate::{
    store::{Answer, ListEntry, Listing, ObjectReply, Witness},
    testing::{Req, cluster::Cluster},
};

/// The calls that a request begins with, on all nodes.
fn list_first_calls(cluster: &mut Cluster, at: usize, ask: Req) -> Vec<String> {
    let mut request = cluster.begin(at, ask);
    while request.pending_calls().iter().all(|(_, call)| call.to == at) {
        assert!(request.step(cluster), "no other node is asked");
    }
    let calls = request.pending_calls().into_iter().filter(|(_, call)| call.to != at);
    let calls = calls.map(|(_, call)| call.effect).collect();
    request.run(cluster);
    assert_eq!((request.running.reply.outcome().as_str(), request.round_trips()), ("200", 1));
    calls
}

#[test]
fn read_moves_one_answer_and_one_digest() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "hello");
    assert_eq!(list_first_calls(&mut cluster, 1, Req::get("/bucket/k")), ["Read object digest"]);
    assert_eq!(list_first_calls(&mut cluster, 1, Req::get("/bucket")), ["Read list object digest"]);
    let mut cluster = spread_cluster();
    let gateway = 6;
    put_object(&mut cluster, 0, "k", "hello");
    let calls = list_first_calls(&mut cluster, gateway, Req::get("/bucket/k"));
    assert_eq!(calls, ["Read object and payload", "Read object digest"]);
}

#[test]
fn read_finds_later_row_behind_a_differing_digest() {
    let mut cluster = Cluster::replicated(3);
    put_object(&mut cluster, 0, "k", "old");
    cluster.set_down(&[2]);
    put_object(&mut cluster, 0, "k", "new");
    put_object(&mut cluster, 0, "l", "more");
    cluster.set_down(&[]);
    assert_eq!(cluster.send(2, Req::get("/bucket")).elements("Key"), ["k", "l"]);
    assert_eq!(get_object(&mut cluster, 2, "k"), Ok(b"new".to_vec()));
}

/// Otherwise, each read in a cluster of two releases would need a second round trip.
#[test]
fn digests_of_answers_never_change() {
    let object = ObjectReply { row: b"row".to_vec(), inline: Some("x".into()), blocks: Vec::new() };
    assert_eq!(
        Answer::Object(Some(object)).digest().map(|hash| hash.0),
        Some(*blake3::hash(b"row").as_bytes())
    );
    let entries = vec![
        ListEntry::Row { key: b"a".to_vec(), upload: None, value: b"r".to_vec() },
        ListEntry::CommonPrefix {
            prefix: b"b".to_vec(),
            witnesses: vec![Witness { shard: 1, mark: 2 }],
        },
    ];
    let input = b"\x01k\0\0\0\0\0\0\0\x01av\0\0\0\0\0\0\0\x01rp\0\0\0\0\0\0\0\x01b\
                  s\0\0\0\0\0\0\0\x02\0\x01m\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x02";
    let digest = Answer::Listing(Listing { entries, truncated: true }).digest();
    assert_eq!(digest.map(|hash| hash.0), Some(*blake3::hash(input).as_bytes()));
}
