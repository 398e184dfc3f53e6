//! Pins the bytes of a handshake and of a request, as the previous release has written them.

use super::*;

const GOLDEN: &str = include_str!("../../../../testdata/wire/version-10.txt");

/// All bytes of both ends, from fixed keys and seeds, up to one answered request.
fn record_transcript(has_aes: bool) -> String {
    let [one, other] =
        [1, 2].map(|name| Identity { has_aes, versions: (10, 10), ..identity_of(name) });
    let mut pair = ConnectionPair::new(&one, &other, Some(other.id));
    let mut text = String::new();
    let asked = pair.request(Priority::Request, new_message(b"head", 6));
    for _ in 0..8 {
        pair.dialer.poll_output(pair.now, &mut pair.to_acceptor);
        pair.acceptor.poll_output(pair.now, &mut pair.to_dialer);
        for (who, bytes) in [("dialer", &pair.to_acceptor), ("acceptor", &pair.to_dialer)] {
            if !bytes.is_empty() {
                text.push_str(&format!("{who} {}\n", hex::encode(bytes)));
            }
        }
        pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("honest");
        pair.dialer.handle_input(pair.now, &mut pair.to_dialer).expect("honest");
        while let Some(event) = pair.acceptor.poll_event() {
            if let Event::Request { stream, .. } = event {
                pair.acceptor.respond(pair.now, stream, new_message(b"answer", 0));
            }
        }
    }
    let told = std::iter::from_fn(|| pair.dialer.poll_event()).last();
    let result = Ok(new_message(b"answer", 0));
    assert_eq!(told, Some(Event::Response { stream: asked, result }));
    text
}

#[test]
fn protocol_version_10_matches_its_golden_transcript() {
    let found = format!(
        "# Noise_XXpsk3_25519_AESGCM_BLAKE2s\n{}# Noise_XXpsk3_25519_ChaChaPoly_BLAKE2s\n{}",
        record_transcript(true),
        record_transcript(false)
    );
    assert_eq!(found, GOLDEN, "neighbouring releases would no longer understand each other");
}

#[test]
fn handshake_with_a_release_that_is_too_old_reveals_its_version() {
    let old = Identity { versions: (1, 3), ..identity_of(2) };
    for (dialer, acceptor) in [(&identity_of(1), &old), (&old, &identity_of(1))] {
        let mut pair = ConnectionPair::new(dialer, acceptor, None);
        pair.flush().expect("they have a version in common");
        let established = |peer| Some(Event::Established { peer, protocol: 3 });
        assert_eq!(pair.dialer.poll_event(), established(acceptor.id));
        assert_eq!(pair.acceptor.poll_event(), established(dialer.id));
    }
}
