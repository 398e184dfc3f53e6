//! Tests of authentication and its errors.

use super::*;
use crate::{Cipher, PROTOCOL_VERSIONS};

#[test]
fn handshake_gives_both_ends_the_peer_id() {
    for expected in [None, Some(identity_of(2).id)] {
        let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), expected);
        assert_eq!(pair.dialer.peer(), None);
        pair.flush().expect("an honest pair");
        assert_eq!(pair.dialer.peer(), Some(identity_of(2).id));
        assert_eq!(pair.acceptor.peer(), Some(identity_of(1).id));
    }
}

#[test]
fn aes_is_negotiated_only_if_both_ends_support_it() {
    for (one, other, cipher) in [
        (true, true, Cipher::AesGcm),
        (true, false, Cipher::ChaChaPoly),
        (false, true, Cipher::ChaChaPoly),
        (false, false, Cipher::ChaChaPoly),
    ] {
        let one = Identity { has_aes: one, ..identity_of(1) };
        let other = Identity { has_aes: other, ..identity_of(2) };
        let mut pair = ConnectionPair::new(&one, &other, None);
        pair.flush().expect("an honest pair");
        assert_eq!(pair.dialer.negotiated(), Some((PROTOCOL_VERSIONS.1, cipher)));
        assert_eq!(pair.acceptor.negotiated(), Some((PROTOCOL_VERSIONS.1, cipher)));
        while pair.dialer.poll_event().is_some() || pair.acceptor.poll_event().is_some() {}
        pair.request(Priority::Bulk, new_message(b"", 100_000));
        assert_eq!(pair.echo_requests().len(), 1);
    }
}

#[test]
fn handshake_with_a_wrong_secret_fails_on_both_ends() {
    let stranger = Identity { secret: [43; 32], ..identity_of(1) };
    let mut pair = ConnectionPair::new(&stranger, &identity_of(2), None);
    let asked = pair.request(Priority::Request, new_message(b"let me in", 0));
    assert_eq!(pair.flush(), Err(WireError::Secret));
    assert_eq!(pair.acceptor.poll_event(), None);
    // The dialer has finished its part of the handshake, but sends and trusts nothing before the
    // acceptor is authenticated.
    assert_eq!(pair.dialer.peer(), None);
    assert_eq!(pair.dialer.poll_event(), None);
    assert!(!pair.dialer.poll_output(pair.now, &mut pair.to_acceptor));
    assert_eq!(pair.dialer.close(), WireError::Refused);
    let result = Err(PeerError::Unreachable);
    assert_eq!(pair.dialer.poll_event(), Some(Event::Response { stream: asked, result }));
    assert_eq!(pair.dialer.poll_event(), None);
}

#[test]
fn dialer_aborts_the_handshake_with_an_unexpected_peer() {
    let expected = identity_of(3).id;
    let found = identity_of(2).id;
    let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), Some(expected));
    assert_eq!(pair.flush(), Err(WireError::WrongPeer { expected, found }));
    assert!(!pair.dialer.poll_output(pair.now, &mut pair.to_acceptor));
    assert_eq!(pair.acceptor.peer(), None);
}

#[test]
fn dialing_the_own_node_is_an_error() {
    let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(1), None);
    assert_eq!(pair.flush(), Err(WireError::Myself));
}

#[test]
fn any_tampered_handshake_byte_ends_the_connection() {
    // The dialer's bytes up to its last message (8, 50 and 108), and the acceptor's up to its first
    // record (8, 140, 29).
    for (direction, len) in [166, 177].into_iter().enumerate() {
        for byte in 0..len {
            let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), None);
            let mut passed = [0, 0];
            let mut ended = [None, None];
            for _ in 0..6 {
                let before = [pair.to_acceptor.len(), pair.to_dialer.len()];
                pair.dialer.poll_output(pair.now, &mut pair.to_acceptor);
                pair.acceptor.poll_output(pair.now, &mut pair.to_dialer);
                for (way, bytes) in
                    [&mut pair.to_acceptor, &mut pair.to_dialer].into_iter().enumerate()
                {
                    let new = passed[way]..passed[way] + bytes.len() - before[way];
                    if way == direction && new.contains(&byte) {
                        bytes[before[way] + byte - new.start] ^= 0x40;
                    }
                    passed[way] = new.end;
                }
                let results = [
                    pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor),
                    pair.dialer.handle_input(pair.now, &mut pair.to_dialer),
                ];
                for (ended, result) in ended.iter_mut().zip(results) {
                    *ended = ended.take().or(result.err());
                }
            }
            let which = format!("byte {byte} of direction {direction}");
            assert_eq!(pair.dialer.peer(), None, "{which} went unnoticed");
            // The acceptor needs nothing that follows its own handshake message. Only the dialer
            // can notice damage in its first record.
            let heard_all = direction == 1 && byte >= 8 + 140;
            assert_eq!(pair.acceptor.peer().is_some(), heard_all, "{which}");
            // An end that has not noticed times out. It waits for a response, or for the rest of a
            // message whose length was increased.
            let [acceptor, dialer] = ended;
            for (end, ended) in [(&mut pair.acceptor, acceptor), (&mut pair.dialer, dialer)] {
                let silent = end.peer().map_or(WireError::HandshakeTimedOut, |_| WireError::Silent);
                let late = end.handle_timeout(at_ms(10_001));
                assert_eq!(late, Err(ended.unwrap_or(silent)), "{which}");
            }
        }
    }
}

#[test]
fn cipher_downgrade_fails_the_handshake() {
    let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), None);
    pair.dialer.poll_output(pair.now, &mut pair.to_acceptor);
    pair.acceptor.poll_output(pair.now, &mut pair.to_dialer);
    // The offered ciphers are in the seventh byte. Both ends now agree on ChaChaPoly, but the
    // handshake must fail.
    for offers in [&mut pair.to_acceptor, &mut pair.to_dialer] {
        assert_eq!(offers[6], 3);
        offers[6] = 1;
    }
    pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("nothing to see yet");
    pair.dialer.handle_input(pair.now, &mut pair.to_dialer).expect("nothing to see yet");
    assert_eq!(pair.flush(), Err(WireError::Handshake));
}

#[test]
fn foreign_protocols_and_unsupported_versions_are_refused() {
    let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), None);
    let mut request = BytesMut::from(&b"GET / HTTP/1.1\r\n\r\n"[..]);
    assert_eq!(pair.acceptor.handle_input(pair.now, &mut request), Err(WireError::NotMews));
    let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), None);
    let mut future = BytesMut::from(&b"MEWS\x64\x66\x03\x00"[..]);
    let error = Err(WireError::Version { ours: PROTOCOL_VERSIONS.1, theirs: (100, 102) });
    assert_eq!(pair.acceptor.handle_input(pair.now, &mut future), error);
}

#[test]
fn handshake_succeeds_when_delivered_byte_by_byte() {
    let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), None);
    let mut to_acceptor = BytesMut::new();
    let mut to_dialer = BytesMut::new();
    for _ in 0..10 {
        pair.dialer.poll_output(pair.now, &mut to_acceptor);
        pair.acceptor.poll_output(pair.now, &mut to_dialer);
        for byte in to_acceptor.split() {
            pair.to_acceptor.extend_from_slice(&[byte]);
            pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("honest");
        }
        for byte in to_dialer.split() {
            pair.to_dialer.extend_from_slice(&[byte]);
            pair.dialer.handle_input(pair.now, &mut pair.to_dialer).expect("honest");
        }
    }
    assert!(pair.dialer.peer().is_some() && pair.acceptor.peer().is_some());
    assert!(pair.to_acceptor.is_empty() && pair.to_dialer.is_empty());
}

#[test]
fn stalled_handshake_times_out() {
    for end in 0..2 {
        let mut pair = ConnectionPair::new(&identity_of(1), &identity_of(2), None);
        let silent = if end == 0 { &mut pair.dialer } else { &mut pair.acceptor };
        assert_eq!(silent.poll_timeout().map(|(at, _)| at), Some(at_ms(10_001).mono));
        assert_eq!(silent.handle_timeout(at_ms(10_000)), Ok(()));
        assert_eq!(silent.handle_timeout(at_ms(10_001)), Err(WireError::HandshakeTimedOut));
        assert_eq!(silent.poll_timeout(), None);
    }
}

#[test]
fn a_preferred_secret_replaces_the_first_one_only_if_both_ends_have_it() {
    let connect = |secret: u8, offered: u8| {
        let preferred_secrets = vec![[offered; 32]];
        let dialer = Identity { secret: [secret; 32], preferred_secrets, ..identity_of(1) };
        let acceptor = Identity { preferred_secrets: vec![[7; 32], [8; 32]], ..identity_of(2) };
        let mut pair = ConnectionPair::new(&dialer, &acceptor, None);
        pair.flush().map(|()| [pair.dialer.proven_secret(), pair.acceptor.proven_secret()])
    };
    assert_eq!(connect(0, 8), Ok([Some([8; 32]); 2]));
    assert_eq!(connect(42, 9), Ok([None; 2]));
    assert_eq!(connect(0, 9), Err(WireError::Secret));
}
