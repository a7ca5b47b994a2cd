use futures_util::FutureExt;
use proptest::prelude::*;

use super::*;

/// The client, and what is left unread.
fn read(mut bytes: &[u8]) -> (io::Result<Option<SocketAddr>>, Vec<u8>) {
    (client_of(&mut bytes).now_or_never().unwrap(), bytes.to_vec())
}

#[test]
fn both_versions_name_the_client_and_leave_the_rest() {
    let binary = |tail: &[u8]| [&SIGNATURE[..], tail].concat();
    let six = [&[0x21, 0x21, 0, 36][..], &[0; 15], &[1], &[9; 16], &[0, 80, 0, 1]].concat();
    for (header, client) in [
        (
            b"PROXY TCP4 192.0.2.7 10.0.0.1 5123 5000\r\n".to_vec(),
            Some("192.0.2.7:5123"),
        ),
        (b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n".to_vec(), Some("[2001:db8::1]:1")),
        (b"PROXY UNKNOWN\r\n".to_vec(), None),
        (
            binary(&[0x21, 0x11, 0, 15, 192, 0, 2, 7, 10, 0, 0, 1, 1, 0, 0, 1, 4, 0, 0]),
            Some("192.0.2.7:256"),
        ),
        (binary(&six), Some("[::1]:80")),
        (binary(&[0x20, 0, 0, 0]), None),
    ] {
        let (found, rest) = read(&[&header[..], b"rest"].concat());
        assert_eq!(
            (found.unwrap(), &rest[..]),
            (client.map(|address| address.parse().unwrap()), &b"rest"[..])
        );
    }
    for wrong in [
        &b"\0\0\0\x08\x04\xd2\x16\x2f"[..],
        b"PROXY TCP4 x y 1 2\r\n",
        &binary(&[0x21, 0x11, 0, 1, 7]),
    ] {
        assert_eq!(read(wrong).0.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}

proptest! {
    #[test]
    fn no_line_is_read_beyond_its_limit_and_no_header_panics(tail in prop::collection::vec(any::<u8>(), 0..200)) {
        let line = [&b"PROXY "[..], &tail].concat();
        prop_assert!(line.len() - read(&line).1.len() <= LINE_BYTES_MAX);
        let binary = [&SIGNATURE[..], &[0x21, 0x11, 0], &tail].concat();
        prop_assert_eq!(read(&binary).0.is_ok(), tail.first().is_some_and(|length| (10..tail.len()).contains(&usize::from(*length))));
    }
}
