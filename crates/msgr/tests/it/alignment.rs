//! Large data is received where the sender wants it in its page.

use bytes::Bytes;
use msgr::{Codec, FrameReader, Limits, MessageFrame, TxQueue, open_message, put_message};

const PAGE: usize = 4096;

#[test]
fn large_data_lies_in_its_page_where_the_sender_asks_for_it() {
    for (data_off, len) in [(0, 70_000), (4082, 300_000), (1, 5_000_000)] {
        let data = (0..len).map(|i: u32| i as u8).collect::<Bytes>().into();
        let sent = MessageFrame { data_off, front: Bytes::from_static(b"front"), data, ..MessageFrame::default() };
        let mut tx = TxQueue::default();
        (1..=3).for_each(|seq| put_message(&mut tx, Codec::CrcRev1, &sent, seq, 0));
        let stream = tx.take_all();
        let (mut reader, mut at) = (FrameReader::new(Limits::default()), 0);
        for seq in 1..=3 {
            let frame = loop {
                if let Some(frame) = reader.next_frame().unwrap() {
                    break frame;
                }
                // As a socket does: as much as there is space for.
                let buf = reader.recv_buf();
                let end = stream.len().min(at + buf.capacity() - buf.len());
                buf.extend_from_slice(&stream[at..end]);
                at = end;
            };
            let received = open_message(frame).unwrap();
            assert_eq!((received.seq, &received.message), (seq, &sent));
            // Longer data arrives in several steps, wherever there is space.
            if len < 4 << 20 {
                assert_eq!(
                    received.message.data.to_bytes().as_ptr() as usize % PAGE,
                    usize::from(data_off),
                    "{len} bytes, message {seq}"
                );
            }
        }
    }
}
