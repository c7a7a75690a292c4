use super::*;
use proptest::prelude::*;

const SESSION: Session = Session { node: NodeId(3), epoch: Epoch(1_700_000_000_000) };

fn bytes(max: usize) -> impl Strategy<Value = Bytes> {
    proptest::collection::vec(any::<u8>(), 0..max).prop_map(Bytes::from)
}

fn record() -> impl Strategy<Value = Record> {
    let numbers = any::<(u64, u64, u32, bool)>();
    (numbers, prop_oneof![9 => bytes(200), 1 => bytes(40_000)], bytes(60)).prop_map(
        |((stream, epoch, start, eof), bytes, meta)| Record {
            stream: StreamId(stream),
            epoch: StreamEpoch(epoch),
            start: Position(u64::from(start)),
            bytes,
            pointer: None,
            eof,
            meta,
        },
    )
}

fn pointer() -> impl Strategy<Value = Record> {
    (record(), any::<(u64, u64, u32)>(), 1..u64::from(u32::MAX)).prop_map(
        |(record, (number, offset, crc), len)| {
            let (start, object) = (record.start, ObjectKey { session: SESSION, number });
            let run = Run { start, end: Position(start.0 + len), object, offset, crc, written: 0 };
            Record { bytes: Bytes::new(), pointer: Some(Box::new(run)), ..record }
        },
    )
}

fn records() -> impl Strategy<Value = Vec<Record>> {
    proptest::collection::vec(prop_oneof![5 => record(), 1 => pointer()], 0..6)
}

/// An object in either format.
fn stored(parts: &[Bytes], is_version_1: bool) -> Vec<u8> {
    if is_version_1 { header::in_version_1(parts.concat()) } else { parts.concat() }
}

fn join(parts: &[Bytes]) -> Bytes {
    parts.concat().into()
}

proptest! {
    #[test]
    fn round_trip(is_version_1: bool, before in proptest::option::of(records()), records in records(), seq: u64, durable: u64, nonce: u128) {
        let before = before.map(|records| extents(&records));
        let object = encode(SESSION, nonce, WalSeq(seq), WalSeq(durable), before.as_deref(), &records);
        let object = Bytes::from(stored(&object, is_version_1));
        prop_assert_eq!(durable_before(SESSION, WalSeq(seq), &object), WalSeq(durable));
        let decoded = decode(SESSION, WalSeq(seq), &object);
        prop_assert_eq!(decoded, Ok(Decoded::Records { nonce, before, records }));
    }

    #[test]
    fn only_a_group_with_a_pointer_stops_earlier_builds(records in records()) {
        let object = join(&encode(SESSION, 7, WalSeq(1), WalSeq(0), None, &records));
        let has_pointer = records.iter().any(|record| record.pointer.is_some());
        prop_assert_eq!(Version::of(&object), if has_pointer { Version::V3 } else { Version::V2 });
    }

    #[test]
    fn corruption_never_yields_an_altered_record(is_version_1: bool, records in records(), bit: proptest::sample::Index) {
        let mut object = stored(&encode(SESSION, 7, WalSeq(1), WalSeq(0), None, &records), is_version_1);
        let bit = bit.index(object.len() * 8);
        object[bit / 8] ^= 1 << (bit % 8);
        let damage = decode(SESSION, WalSeq(1), &object.into()).expect_err("altered");
        prop_assert!(damage.salvaged.len() <= records.len());
        prop_assert!(damage.salvaged.iter().all(|record| records.contains(record)));
    }

    #[test]
    fn truncated_object_yields_a_prefix(is_version_1: bool, records in records(), cut: proptest::sample::Index) {
        let object = Bytes::from(stored(&encode(SESSION, 7, WalSeq(1), WalSeq(0), None, &records), is_version_1));
        let cut = object.slice(..cut.index(object.len()));
        let damage = decode(SESSION, WalSeq(1), &cut).expect_err("cut");
        prop_assert!(records.starts_with(&damage.salvaged));
    }

    #[test]
    fn garbage_never_panics(mut garbage in proptest::collection::vec(any::<u8>(), 0..400), seal: bool) {
        let _ = decode(SESSION, WalSeq(1), &garbage.clone().into());
        // The header is valid.
        let (kind, version) = if seal { (Kind::Seal, Version::V1) } else { (Kind::Records, Version::V2) };
        let digest = version.digest(&[garbage.clone().into()]);
        let body = garbage.len() as u64;
        let (seq, count) = (1, u32::MAX);
        let header = Header { kind, session: SESSION, nonce: 0, seq, durable: 0, count, body, digest };
        let mut object = header.encode(version).to_vec();
        object.append(&mut garbage);
        let _ = decode(SESSION, WalSeq(1), &object.into());
    }
}

#[test]
fn wrong_session_or_sequence_is_rejected() {
    let object = join(&encode(SESSION, 7, WalSeq(1), WalSeq(0), None, &[]));
    let other = Session { epoch: Epoch(2), ..SESSION };
    assert!(decode(other, WalSeq(1), &object).is_err());
    assert!(decode(SESSION, WalSeq(2), &object).is_err());
    assert!(decode(SESSION, WalSeq(1), &object).is_ok());
}

#[test]
fn moved_record_fails_its_checksum() {
    let record = Record {
        stream: StreamId(1),
        epoch: StreamEpoch(1),
        start: Position(0),
        bytes: Bytes::from_static(b"abc"),
        pointer: None,
        eof: false,
        meta: Bytes::new(),
    };
    let object = join(&encode(SESSION, 7, WalSeq(1), WalSeq(0), None, &[record.clone(), record]));
    let body = object.slice(header::LEN + 8..);
    assert_eq!(take_records(SESSION, WalSeq(1), &body, 2).1, 0);
    assert_eq!(take_records(SESSION, WalSeq(2), &body, 2).1, 2);
    let second = body.slice(RECORD + 3..);
    assert_eq!(take_records(SESSION, WalSeq(1), &second, 1).1, 1);
}

#[test]
fn seal_names_its_creator() {
    let by = Session { node: NodeId(9), epoch: Epoch(8) };
    let object = join(&encode_seal(SESSION, 5, WalSeq(4), by));
    assert_eq!(decode(SESSION, WalSeq(4), &object), Ok(Decoded::Seal { by }));
    assert!(decode(SESSION, WalSeq(4), &object.slice(..object.len() - 1)).is_err());
}

#[test]
fn damage_is_described() {
    for (object, reason) in [
        (Bytes::new(), "header is truncated to 0 bytes"),
        (Bytes::from(vec![0; 4096]), "header is filled with zeros"),
        (Bytes::from(vec![1; 4096]), "invalid magic number"),
    ] {
        assert_eq!(decode(SESSION, WalSeq(0), &object).expect_err("damaged").reason, reason);
    }
}
