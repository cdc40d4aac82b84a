//! Input from CQL clients: streams of both versions of the native protocol, in every framing.
//!
//! Promise: P19

use crate::{input::Input, meter::Meter, target};
use bytes::Bytes;
use kula_cql::protocol::{
    Batch, BatchKind, BatchStatement, BoundValue, Compression, Consistency, Decoded, EnvelopeDecoder, EnvelopeEncoder,
    EventKind, Framing, Operation, QueryParameters, Request, StatementId, StatementRequest, Values, Version,
    limits::REQUEST_BYTES_MAX,
};

/// Buffers that grow by doubling while bytes arrive, and the entries of lists.
const PLAIN_FACTOR: usize = 48;
/// One byte of LZ4 stands for up to 255.
const COMPRESSED_FACTOR: usize = 600;

/// Each entry of the corpus is a stream in one of these.
const FRAMINGS: [(Version, Framing); 5] = [
    (Version::V4, Framing::Envelopes { compression: None }),
    (Version::V4, Framing::Envelopes { compression: Some(Compression::Lz4) }),
    (Version::V4, Framing::Envelopes { compression: Some(Compression::Snappy) }),
    (Version::V5, Framing::Segments { is_compressed: false }),
    (Version::V5, Framing::Segments { is_compressed: true }),
];

fn requests() -> Vec<Request> {
    let statement = |operation| Request::Statement(StatementRequest { is_traced: false, operation });
    let values = || Values::named([("k", BoundValue::Bytes(b"1")), ("v", BoundValue::Null), ("w", BoundValue::Unset)]);
    let mut parameters = QueryParameters::new(Consistency::Quorum, values());
    parameters.page_size = Some(5_000);
    parameters.paging_state = Some(Bytes::from_static(b"state"));
    parameters.options.timestamp_micros = Some(1);
    let entry = |statement| BatchStatement { statement, values: Values::of([BoundValue::Bytes(b"1")]) };
    let statements = [StatementId::Text("INSERT".into()), StatementId::Prepared(Bytes::from_static(b"id"))];
    let (statements, options) = (statements.map(entry).into(), parameters.options.clone());
    let text = "SELECT * FROM shop.orders WHERE customer = ? ".repeat(20);
    vec![
        Request::Options,
        Request::Startup(vec![("CQL_VERSION".into(), "3.0.0".into()), ("COMPRESSION".into(), "lz4".into())]),
        Request::Register([EventKind::Schema, EventKind::Status].into_iter().collect()),
        statement(Operation::Query { text: text.clone().into(), parameters: parameters.clone() }),
        statement(Operation::Prepare { text: text.into(), keyspace: None }),
        statement(Operation::Execute { id: Bytes::from_static(&[7; 16]), result_metadata_id: None, parameters }),
        statement(Operation::Batch(Batch { kind: BatchKind::Logged, statements, options })),
    ]
}

fn streams() -> Vec<Bytes> {
    let stream = |(version, framing): (Version, Framing)| {
        let mut encoder = EnvelopeEncoder::default();
        encoder.set_framing(framing);
        requests().iter().for_each(|request| request.put(version, 1, &mut encoder));
        encoder.take().freeze()
    };
    FRAMINGS.into_iter().map(stream).collect()
}

fn read(input: &Input, meter: &Meter) -> bool {
    let (version, framing) = FRAMINGS[input.pick % FRAMINGS.len()];
    let is_plain = [Framing::PLAIN, Framing::Segments { is_compressed: false }].contains(&framing);
    let factor = if is_plain { PLAIN_FACTOR } else { COMPRESSED_FACTOR };
    let requests = meter.bounded(input.bytes.len(), factor, || {
        let mut decoder = EnvelopeDecoder::of_requests(REQUEST_BYTES_MAX);
        decoder.set_framing(framing);
        decoder.extend(&input.bytes);
        let mut requests = Vec::new();
        while let Ok(Some(decoded)) = decoder.next_envelope() {
            if let Decoded::Envelope(envelope) = decoded
                && envelope.version == version
                && let Ok(request) = Request::read(envelope)
            {
                requests.push(request);
            }
        }
        requests
    });
    // A decoded request encodes and decodes to the same request.
    let mut encoder = EnvelopeEncoder::default();
    requests.iter().for_each(|request| request.put(version, 1, &mut encoder));
    let mut decoder = EnvelopeDecoder::of_requests(REQUEST_BYTES_MAX);
    decoder.extend(&encoder.take());
    for request in &requests {
        let Ok(Some(Decoded::Envelope(envelope))) = decoder.next_envelope() else { panic!("a request got lost") };
        assert_eq!(Request::read(envelope).as_ref(), Ok(request));
    }
    requests.len() == self::requests().len()
}

target!(a_stream_of_cql_requests_of_any_bytes, 1, streams(), read);
