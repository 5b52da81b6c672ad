//! Large data is received where the sender wants it in its page, and stays there.

use bytes::Bytes;
use msgr::{Codec, FrameReader, Limits, MessageFrame, TxQueue, open_message, put_message};

const PAGE: usize = 4096;

/// Receives three messages from a socket that gives at most `packet` bytes at a time. Returns where the data of each is in its
/// page, and how many bytes were moved from one buffer to another.
fn receive(data_off: u16, len: u32, packet: usize) -> ([usize; 3], usize) {
    let data = (0..len).map(|i| i as u8).collect::<Bytes>().into();
    let sent = MessageFrame { data_off, front: vec![7; 3000].into(), data, ..MessageFrame::default() };
    let mut tx = TxQueue::default();
    (1..=3).for_each(|seq| put_message(&mut tx, Codec::CrcRev1, &sent, seq, 0));
    let stream = tx.take_all();
    let (mut reader, mut at, mut moved) = (FrameReader::new(Limits::default()), 0, 0);
    let places = [1, 2, 3].map(|seq| {
        let mut last_start = std::ptr::null();
        let frame = loop {
            if let Some(frame) = reader.next_frame().unwrap() {
                break frame;
            }
            let buf = reader.recv_buf();
            if std::mem::replace(&mut last_start, buf.as_ptr()) != buf.as_ptr() {
                moved += buf.len();
            }
            let end = stream.len().min(at + packet.min(buf.capacity() - buf.len()));
            buf.extend_from_slice(&stream[at..end]);
            at = end;
        };
        let received = open_message(frame).unwrap();
        assert_eq!((received.seq, &received.message), (seq, &sent));
        received.message.data.to_bytes().as_ptr() as usize % PAGE
    });
    (places, moved)
}

#[test]
fn large_data_lies_in_its_page_where_the_sender_asks_for_it() {
    for (data_off, len) in [(0, 70_000), (4082, 300_000), (1, 4 << 20), (1, 5_000_000), (0, 20_000_000)] {
        for packet in [1448, 65_483, usize::MAX] {
            assert_eq!(receive(data_off, len, packet).0, [usize::from(data_off); 3], "{len} bytes, {packet} at a time");
        }
    }
}

#[test]
fn the_data_of_a_whole_object_is_not_copied_however_it_arrives() {
    for packet in [1448, 8948, 65_483, usize::MAX] {
        let (_, moved) = receive(0, 4 << 20, packet);
        assert!(moved <= 3 * (128 << 10), "{moved} bytes were moved, with {packet} at a time");
    }
}

#[test]
fn longer_data_is_copied_about_once() {
    for len in [5 << 20, 8 << 20, 20 << 20] {
        let (_, moved) = receive(0, len, 65_483);
        assert!(moved <= 3 * (len as usize * 5 / 4), "{moved} bytes were moved for {len}");
    }
}
