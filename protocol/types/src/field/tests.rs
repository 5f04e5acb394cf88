//! Tests of the reader's bounds, and of the bytes that each choice of a format gives.

use bytes::Bytes;

use super::FieldError::{Invalid, Kind, Trailing, Truncated};
use super::*;

struct Strict;

impl Format for Strict {
    type Out = Vec<u8>;
    const NEGATIVES: bool = false;
    const COUNT_LEN: usize = 1;
    const MAX_ITEMS: usize = 2;
}

#[derive(Debug, PartialEq)]
enum Message {
    Named { ids: Vec<i16>, label: Option<String> },
    Empty,
}

crate::kinds!(Strict, Message { 1 => Named { label, ids }, 2 => Empty });

fn written<F: Format<Out = Vec<u8>>>(value: &impl Field<F>) -> Vec<u8> {
    let mut bytes = Vec::new();
    Writer::<F>(&mut bytes).put(value);
    bytes
}

fn read(bytes: &[u8]) -> Result<Message, FieldError> {
    let mut from = Reader::<Strict>::new(bytes);
    from.get("message").and_then(|message| from.finish().map(|()| message))
}

#[test]
fn fields_have_the_listed_order_and_each_error_names_its_field() {
    let named = |ids| Message::Named { ids, label: Some("a".to_owned()) };
    let bytes = [1, 1, 1, b'a', 2, 0, 3, 0, 4];
    assert_eq!((written(&named(vec![3, 4, 5])), read(&bytes)), (bytes.to_vec(), Ok(named(vec![3, 4]))));
    assert!((0..bytes.len()).all(|length| matches!(read(&bytes[..length]), Err(Truncated(_)))));
    assert_eq!((read(&[3]), read(&[2, 0])), (Err(Kind("message", 3)), Err(Trailing(1))));
    assert_eq!((read(&[1, 2]), read(&[1, 1, 1, 0xff])), (Err(Invalid("label")), Err(Invalid("label"))));
    assert_eq!((read(&[1, 0, 1, 0x80, 0]), read(&[1, 0, 3, 0, 0, 0])), (Err(Invalid("ids")), Err(Invalid("ids"))));
}

#[test]
fn numbers_have_the_order_of_their_format_and_varints_fit_their_type() {
    assert_eq!([written::<BigEndian>(&-2_i16), written::<LittleEndian>(&-2_i16)], [[0xff, 0xfe], [0xfe, 0xff]]);
    assert_eq!(Reader::<LittleEndian>::new(&[0xfe, 0xff]).get("n"), Ok(-2_i16));
    let varint = |bytes: &[u8]| Reader::<BigEndian>::new(bytes).varint::<u16>("n");
    assert_eq!((varint(&[0xff, 0xff, 3]), varint(&[0xff])), (Ok(u16::MAX), Err(Truncated("n"))));
    assert_eq!([varint(&[0xff, 0xff, 4]), varint(&[0x80, 0x80, 0x80, 0])], [Err(Invalid("n")); 2]);
}

#[test]
fn a_count_must_fit_the_rest_and_shared_bytes_are_not_copied() {
    let bytes = Bytes::from(vec![0, 0, 0, 2, 7, 8, 9, 10]);
    let from = || Reader::<BigEndian>::sharing(&bytes);
    assert_eq!([2, 3, 1 << (usize::BITS - 1)].map(|size| from().count(size, "n").ok()), [Some(2), None, None]);
    assert_eq!(from().repeat::<u64>(usize::MAX, "n"), Err(Truncated("n")));
    assert_eq!(from().get::<Bytes>("n").unwrap().as_ptr_range(), bytes[4..6].as_ptr_range());
}
