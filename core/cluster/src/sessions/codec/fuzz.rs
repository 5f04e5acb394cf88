//! Fuzz tests of the decoder: it never panics, and any input that decodes must encode to the same bytes.

use bytes::{Bytes, BytesMut};

use super::tests::sealed;
use super::{Batch, LENGTH_LEN, PeerFrame, decode, encode_message, hello_frame, keepalive_frame, refused_frame};

/// Checks that a frame that decodes also encodes to the same bytes.
fn read(frame: Bytes) {
    let written = match decode(frame.clone()) {
        Ok(PeerFrame::Hello(hello)) => hello_frame(&hello),
        // A refusal may encode to different bytes, so only check that it encodes. Decoding drops the protocol version.
        // It also drops the incarnation, unless the reason is `Stale` or `History`.
        Ok(PeerFrame::HelloRefused(refusal)) => return assert!(!refused_frame(refusal).is_empty()),
        Ok(PeerFrame::Keepalive { tick }) => keepalive_frame(tick),
        Ok(PeerFrame::Messages(messages)) => {
            let mut batch = Batch::new();
            let mut scratch = BytesMut::new();
            messages.into_iter().for_each(|message| batch.push(encode_message(&mut scratch, message)));
            batch.finish().to_bytes()
        }
        Ok(PeerFrame::Subsystem(message)) => message.frame(),
        Err(_) => return,
    };
    assert_eq!(written.slice(LENGTH_LEN..), frame, "the encoding is canonical");
}

#[test]
fn arbitrary_bytes_are_refused_or_read() {
    bolero::check!().with_iterations(4_000).for_each(|frame: &[u8]| read(Bytes::copy_from_slice(frame)));
}

#[test]
fn arbitrary_fields_under_a_right_checksum_are_refused_or_read() {
    bolero::check!().with_iterations(4_000).with_type::<(u8, Vec<u8>)>().for_each(|(kind, fields)| {
        read(sealed(1, kind % 5, fields));
    });
}

/// Uses a valid count and message header, so that the fuzzer reaches the message bodies.
#[test]
fn arbitrary_messages_are_refused_or_read() {
    bolero::check!().with_iterations(8_000).with_type::<(u8, Vec<u8>)>().for_each(|(kind, body)| {
        let mut fields = vec![0, 0, 0, 1];
        fields.extend([0; 16 + 4 + 16]);
        fields.push(kind % 12);
        fields.extend(body);
        read(sealed(1, 4, &fields));
    });
}
