//! Encoded messages decode to themselves, other implementations' bytes are understood, and damage is an error.

use super::{
    BatchStatement, BodyError, BoundValue, Column, Compression, Consistency, Decoded, EnvelopeDecoder, EnvelopeEncoder,
    ErrorKind, Event, EventKind, Framing, FramingError, Message, NodeFailure, Operation, Prepared, QueryParameters,
    QueryResult, ReplicaCount, Request, RequestOptions, Response, Rows, RowsMetadata, RowsWriter, SchemaChange,
    SchemaChangeKind, SchemaTarget, StatementId, StatementRequest, StatusChange, TopologyChange, Values, Version,
    WriteKind,
    envelope::HEADER_BYTES,
    limits::{REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX, SEGMENT_BYTES_MAX, SHARED_FROM_BYTES},
    request::{Batch, BatchKind},
    segment::SegmentError,
};
use bytes::Bytes;
use kula_values::{Field, Native, Type, UserType};
use proptest::{collection::vec, option, prelude::*};
use std::{net::SocketAddr, sync::Arc};

fn framings(version: Version) -> Vec<Framing> {
    let compressions = Compression::ALL.into_iter().filter(|compression| compression.is_spoken_in(version)).map(Some);
    [None].into_iter().chain(compressions).map(|compression| Framing::agreed(version, compression)).collect()
}

/// Sends messages through every framing of a version, in pieces of `piece` bytes, and returns what arrives.
fn through<T>(
    version: Version,
    piece: usize,
    put: impl Fn(&mut EnvelopeEncoder),
    decoder: fn(usize) -> EnvelopeDecoder,
    read: fn(super::Envelope) -> Result<T, BodyError>,
) -> Vec<Vec<T>> {
    let of_framing = |framing| {
        let (mut encoder, mut decoder) = (EnvelopeEncoder::default(), decoder(RESPONSE_BYTES_MAX));
        encoder.set_framing(framing);
        decoder.set_framing(framing);
        put(&mut encoder);
        let mut arrived = Vec::new();
        for bytes in encoder.take().chunks(piece) {
            decoder.extend(bytes);
            while let Some(decoded) = decoder.next_envelope().unwrap() {
                let Decoded::Envelope(envelope) = decoded else { panic!("{decoded:?}") };
                arrived.push(read(envelope).unwrap());
            }
        }
        assert!(decoder.is_between());
        arrived
    };
    framings(version).into_iter().map(of_framing).collect()
}

fn assert_requests_arrive(version: Version, piece: usize, requests: &[Request]) {
    let put = |out: &mut EnvelopeEncoder| requests.iter().for_each(|request| request.put(version, 7, out));
    for arrived in through(version, piece, put, EnvelopeDecoder::of_requests, Request::read) {
        assert_eq!(arrived, requests);
    }
}

fn assert_responses_arrive(version: Version, piece: usize, responses: &[Response]) {
    let put = |out: &mut EnvelopeEncoder| responses.iter().for_each(|response| response.put(version, 7, out));
    for arrived in through(version, piece, put, EnvelopeDecoder::of_responses, Response::read) {
        assert_eq!(arrived, responses);
    }
}

fn versions() -> impl Strategy<Value = Version> {
    prop::sample::select(Version::ALL.to_vec())
}

fn levels() -> impl Strategy<Value = Consistency> {
    prop::sample::select(Consistency::ALL.to_vec())
}

fn bytes() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

/// A value as a generator makes it: unset, null or bytes.
type AnyValue = Option<Option<Bytes>>;

fn bound(value: &AnyValue) -> BoundValue<'_> {
    match value {
        None => BoundValue::Unset,
        Some(None) => BoundValue::Null,
        Some(Some(bytes)) => BoundValue::Bytes(bytes),
    }
}

fn values() -> impl Strategy<Value = Values> {
    vec(("[a-zé]{0,6}", option::of(option::of(bytes()))), 0..6).prop_flat_map(|values| {
        let by_position = Values::of(values.iter().map(|(_, value)| bound(value)));
        let by_name = Values::named(values.iter().map(|(name, value)| (name.as_str(), bound(value))));
        prop::sample::select(if values.is_empty() { vec![by_position] } else { vec![by_position, by_name] })
    })
}

prop_compose! {
    fn options(version: Version)(
        consistency in levels(),
        serial_consistency in option::of(levels()),
        timestamp_micros in option::of(i64::MIN + 1..),
        keyspace in option::of("[a-z]{1,9}"),
        now_seconds in option::of(any::<i32>()),
    ) -> RequestOptions {
        let is_v5 = version == Version::V5;
        RequestOptions {
            consistency,
            serial_consistency,
            timestamp_micros,
            keyspace: keyspace.filter(|_| is_v5).map(Into::into),
            now_seconds: now_seconds.filter(|_| is_v5),
        }
    }
}

prop_compose! {
    fn parameters(version: Version)(
        options in options(version),
        values in values(),
        skips_metadata: bool,
        page_size in option::of(1..=i32::MAX as u32),
        paging_state in option::of(bytes()),
    ) -> QueryParameters {
        QueryParameters { options, values, skips_metadata, page_size, paging_state }
    }
}

fn operations(version: Version) -> impl Strategy<Value = Operation> {
    let is_v5 = version == Version::V5;
    let query = ("\\PC{0,30}", parameters(version))
        .prop_map(|(text, parameters)| Operation::Query { text: text.into(), parameters });
    let prepare = ("\\PC{0,30}", option::of("[a-z]{1,9}")).prop_map(move |(text, keyspace)| Operation::Prepare {
        text: text.into(),
        keyspace: keyspace.filter(|_| is_v5).map(Into::into),
    });
    let execute = (bytes(), bytes(), parameters(version)).prop_map(move |(id, metadata_id, parameters)| {
        Operation::Execute { id, result_metadata_id: is_v5.then_some(metadata_id), parameters }
    });
    let statement = prop_oneof![
        bytes().prop_map(StatementId::Prepared),
        "[a-z ]{0,20}".prop_map(|text| StatementId::Text(text.into()))
    ];
    let positional = values().prop_filter("a batch has no names", |values| !values.has_names());
    let statements = vec((statement, positional), 0..5);
    let kinds = prop::sample::select(vec![BatchKind::Logged, BatchKind::Unlogged, BatchKind::Counter]);
    let batch = (kinds, statements, options(version)).prop_map(|(kind, statements, options)| {
        let statements = statements.into_iter().map(|(statement, values)| BatchStatement { statement, values });
        Operation::Batch(Batch { kind, statements: statements.collect(), options })
    });
    prop_oneof![query, prepare, execute, batch]
}

fn requests(version: Version) -> impl Strategy<Value = Request> {
    let options = vec(("[A-Z_]{1,9}", "[a-z0-9.]{0,9}"), 0..4);
    let kinds = prop::sample::subsequence(vec![EventKind::Topology, EventKind::Status, EventKind::Schema], 0..=3);
    prop_oneof![
        1 => Just(Request::Options),
        1 => prop::option::of(vec(any::<u8>(), 0..9)).prop_map(|token| Request::AuthResponse(token.map(|it| Bytes::from(it).into()))),
        1 => options.prop_map(|options| {
            Request::Startup(options.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
        }),
        1 => kinds.prop_map(|kinds| Request::Register(kinds.into_iter().collect())),
        9 => (any::<bool>(), operations(version)).prop_map(|(is_traced, operation)| {
            Request::Statement(StatementRequest { is_traced, operation })
        }),
    ]
}

/// Types as a client reads them: their parts are frozen.
fn types() -> impl Strategy<Value = Type> {
    prop::sample::select(Native::ALL.to_vec()).prop_map(Type::from).prop_recursive(4, 12, 3, |inner| {
        let part = inner.prop_map(Type::freeze).prop_filter("a counter stands alone", |part| !part.is_counter());
        let field = ("[a-zA-Z]{1,5}", part.clone()).prop_map(|(name, ty)| Field::new(name.parse().unwrap(), ty));
        let user = |fields| UserType { keyspace: "shop".parse().unwrap(), name: "Item 1".parse().unwrap(), fields };
        prop_oneof![
            part.clone().prop_map(|element| Type::list(element).unwrap()),
            part.clone().prop_filter_map("without order", |element| Type::set(element).ok()),
            (part.clone(), part.clone()).prop_filter_map("without order", |(key, value)| Type::map(key, value).ok()),
            (part.clone(), 1..9u16).prop_map(|(element, dimension)| Type::vector(element, dimension).unwrap()),
            vec(part, 1..3).prop_map(|fields| Type::tuple(fields).unwrap()),
            vec(field, 1..3).prop_map(move |fields| Type::user(user(fields)).unwrap()),
        ]
    })
}

fn columns(count: std::ops::Range<usize>) -> impl Strategy<Value = Arc<[Column]>> {
    vec(("[ab]", "[a-z ]{0,9}", types()), count).prop_map(|columns| {
        let column = |(table, name, ty): (String, String, Type)| Column {
            keyspace: "shop".into(),
            table: table.into(),
            name,
            ty,
        };
        columns.into_iter().map(column).collect()
    })
}

fn rows(version: Version) -> impl Strategy<Value = Rows> {
    let rows = columns(1..5).prop_flat_map(|columns| {
        let row = vec(option::of(bytes()), columns.len());
        (Just(columns), vec(row, 0..5))
    });
    (rows, option::of(bytes()), option::of(bytes())).prop_map(move |((columns, rows), paging_state, changed_id)| {
        let changed_id = changed_id.filter(|_| version == Version::V5);
        let mut page = RowsWriter::new(RowsMetadata { changed_id, ..RowsMetadata::new(columns) });
        rows.iter().flatten().for_each(|value| page.push(value.as_deref()));
        page.finish(paging_state)
    })
}

fn prepared(version: Version) -> impl Strategy<Value = Prepared> {
    let is_v5 = version == Version::V5;
    (bytes(), bytes(), columns(0..4), vec(any::<u16>(), 0..3), columns(0..4)).prop_map(
        move |(id, metadata_id, markers, key_markers, result)| Prepared {
            id,
            result_metadata_id: is_v5.then_some(metadata_id),
            markers,
            key_markers,
            result: RowsMetadata::new(result),
        },
    )
}

fn schema_changes() -> impl Strategy<Value = SchemaChange> {
    let kinds = vec![SchemaChangeKind::Created, SchemaChangeKind::Updated, SchemaChangeKind::Dropped];
    let targets = vec![SchemaTarget::Keyspace, SchemaTarget::Table("t".into()), SchemaTarget::Type("address".into())];
    (prop::sample::select(kinds), "[a-z]{1,9}", prop::sample::select(targets))
        .prop_map(|(kind, keyspace, target)| SchemaChange { kind, keyspace, target })
}

fn events() -> impl Strategy<Value = Event> {
    let node = any::<SocketAddr>().prop_map(|node| SocketAddr::new(node.ip(), node.port()));
    prop_oneof![
        node.clone().prop_map(|node| Event::Topology { change: TopologyChange::RemovedNode, node }),
        node.clone().prop_map(|node| Event::Topology { change: TopologyChange::NewNode, node }),
        node.clone().prop_map(|node| Event::Status { change: StatusChange::Down, node }),
        node.prop_map(|node| Event::Status { change: StatusChange::Up, node }),
        schema_changes().prop_map(Event::Schema),
    ]
}

/// Every error with its fields, as far as the version tells them.
fn errors(version: Version) -> Vec<ErrorKind> {
    let replicas = ReplicaCount { consistency: Consistency::LocalQuorum, received: 1, required: 2 };
    let failure = |node: [u8; 4], reason| NodeFailure { node: node.into(), reason };
    let (contentions, failures) = match version {
        Version::V3 | Version::V4 => (0, Vec::new()),
        Version::V5 => (7, vec![failure([10, 0, 0, 1], 0), failure([10, 0, 0, 2], 2)]),
    };
    let write_kinds = [
        WriteKind::Simple,
        WriteKind::Batch,
        WriteKind::UnloggedBatch,
        WriteKind::Counter,
        WriteKind::BatchLog,
        WriteKind::Conditional { contentions },
    ];
    let timeouts = write_kinds.map(|write| ErrorKind::WriteTimeout { replicas, write });
    let others = [
        ErrorKind::Server,
        ErrorKind::Protocol,
        ErrorKind::BadCredentials,
        ErrorKind::Unavailable { consistency: Consistency::Quorum, required: 2, alive: 1 },
        ErrorKind::Overloaded,
        ErrorKind::Bootstrapping,
        ErrorKind::Truncate,
        ErrorKind::ReadTimeout { replicas, has_data: true },
        ErrorKind::ReadFailure { replicas, failures: failures.clone(), has_data: false },
        ErrorKind::Function { keyspace: "k".into(), name: "f".into(), argument_types: vec!["int".into()] },
        ErrorKind::WriteFailure { replicas, failures, write: WriteKind::Batch },
        ErrorKind::ChangeDataCapture,
        ErrorKind::ConditionalUnknown { replicas },
        ErrorKind::Syntax,
        ErrorKind::Unauthorized,
        ErrorKind::Invalid,
        ErrorKind::Configuration,
        ErrorKind::AlreadyExists { keyspace: "k".into(), table: String::new() },
        ErrorKind::Unprepared { id: Bytes::from_static(b"id") },
    ];
    timeouts.into_iter().chain(others).collect()
}

fn responses(version: Version) -> impl Strategy<Value = Response> {
    let result = prop_oneof![
        Just(QueryResult::Void),
        rows(version).prop_map(QueryResult::Rows),
        "[a-z]{1,9}".prop_map(QueryResult::KeyspaceSet),
        prepared(version).prop_map(QueryResult::Prepared),
        schema_changes().prop_map(QueryResult::SchemaChanged),
    ];
    let error = (prop::sample::select(errors(version)), "\\PC{0,30}");
    let message = prop_oneof![
        1 => Just(Message::Ready),
        1 => "[a-z.]{0,9}".prop_map(Message::Authenticate),
        1 => Just(Message::AuthSuccess),
        1 => vec(("[A-Z]{1,9}", vec("[a-z]{1,9}", 0..3)), 0..3).prop_map(Message::Supported),
        1 => events().prop_map(Message::Event),
        2 => error.prop_map(|(kind, text)| Message::Error(super::ErrorMessage { kind, text })),
        5 => result.prop_map(Message::Result),
    ];
    (option::of(any::<u128>()), vec("\\PC{0,9}", 0..3), message).prop_map(|(id, warnings, message)| Response {
        tracing_id: id.map(uuid::Uuid::from_u128),
        warnings,
        message,
    })
}

proptest! {
    #[test]
    fn requests_are_read_as_they_were_written(
        (version, requests) in versions().prop_flat_map(|version| (Just(version), vec(requests(version), 1..5))),
        piece in 1..300usize,
    ) {
        assert_requests_arrive(version, piece, &requests);
    }

    #[test]
    fn responses_are_read_as_they_were_written(
        (version, responses) in versions().prop_flat_map(|version| (Just(version), vec(responses(version), 1..5))),
        piece in 1..300usize,
    ) {
        assert_responses_arrive(version, piece, &responses);
    }

    #[test]
    fn any_body_is_read_or_refused(opcode in 0..16u8, flags in 0..16u8, body in vec(0..9u8, 0..60), version in versions()) {
        let envelope = super::Envelope { version, stream: 0, flags, opcode, body: body.into() };
        // A request that decodes can be encoded again with the same meaning.
        if let Ok(request) = Request::read(envelope.clone()) {
            assert_requests_arrive(version, 1_000, &[request]);
        }
        Response::read(envelope).ok();
    }
}

#[test]
fn every_error_tells_its_fields() {
    for version in Version::ALL {
        let responses: Vec<Response> = errors(version).into_iter().map(|kind| Response::error(kind, "why")).collect();
        assert_responses_arrive(version, 100, &responses);
    }
}

/// A statement whose text has this many bytes, which no compression shortens much.
fn long_query(bytes: usize) -> Request {
    let mut state = 1u32;
    let digits = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(b' ' + (state >> 25) as u8 % 90)
    });
    let (text, values) = (digits.take(bytes).collect::<String>().into(), Values::default());
    let operation = Operation::Query { text, parameters: QueryParameters::new(Consistency::One, values) };
    Request::Statement(StatementRequest { is_traced: false, operation })
}

#[test]
fn a_message_may_be_larger_than_a_segment_and_smaller_ones_around_it_stay_whole() {
    let sizes = [10, SEGMENT_BYTES_MAX - 30, SEGMENT_BYTES_MAX, 3 * SEGMENT_BYTES_MAX, 10, 10];
    for version in Version::ALL {
        assert_requests_arrive(version, 70_000, &sizes.map(long_query));
    }
}

#[test]
fn large_envelopes_are_read_into_place_whatever_the_size_of_the_reads() {
    let requests = [300_000, 10, 9_000, 70_000, 70_000, 10].map(long_query);
    let mut encoder = EnvelopeEncoder::default();
    let past_the_bound = long_query(400_001);
    past_the_bound.put(Version::V4, 1, &mut encoder);
    let skipped = encoder.len();
    requests.iter().for_each(|request| request.put(Version::V4, 1, &mut encoder));
    let stream = encoder.take();
    for read_bytes in [1_000, 8 << 10, 16 << 10, 1 << 20] {
        let (mut decoder, mut rest) = (EnvelopeDecoder::of_requests(400_000), &stream[..]);
        let (mut found, mut copied) = (Vec::new(), 0);
        while !rest.is_empty() {
            let in_place = decoder.room().map(|mut room| {
                let count = bytes::BufMut::chunk_mut(&mut room).len().min(read_bytes).min(rest.len());
                bytes::BufMut::put_slice(&mut room, rest.split_off(..count).unwrap());
            });
            if in_place.is_none() {
                let piece = rest.split_off(..read_bytes.min(16 << 10).min(rest.len())).unwrap();
                decoder.extend(piece);
                copied += piece.len();
            }
            while let Some(decoded) = decoder.next_envelope().unwrap() {
                found.push(if let Decoded::Envelope(envelope) = decoded { Request::read(envelope).ok() } else { None });
            }
        }
        assert!(found[0].is_none() && found[1..] == requests.clone().map(Some), "reads of {read_bytes} bytes");
        assert!(
            copied - skipped < (stream.len() - skipped) / 6,
            "{copied} bytes were copied with reads of {read_bytes}"
        );
    }
}

/// The requests that a server decodes from these bytes.
fn decoded(framing: Framing, bytes: &[u8]) -> Result<Vec<Decoded>, FramingError> {
    let mut decoder = EnvelopeDecoder::of_requests(REQUEST_BYTES_MAX);
    decoder.set_framing(framing);
    decoder.extend(bytes);
    std::iter::from_fn(|| decoder.next_envelope().transpose()).collect()
}

fn request_of(framing: Framing, bytes: &[u8]) -> Request {
    match decoded(framing, bytes).unwrap().remove(0) {
        Decoded::Envelope(envelope) => Request::read(envelope).unwrap(),
        Decoded::Unreadable { error, .. } => panic!("{error}"),
    }
}

const SEGMENTS: Framing = Framing::Segments { is_compressed: false };
/// An OPTIONS of version 5 on stream 1, as Cassandra's own drivers send it.
const OPTIONS_IN_SEGMENT: [u8; 19] = [9, 0, 2, 0xa4, 0xc8, 0xc1, 5, 0, 0, 1, 5, 0, 0, 0, 0, 0xb5, 0x55, 0x74, 0x86];

#[test]
fn a_segment_has_the_bytes_that_drivers_send() {
    assert_eq!(request_of(SEGMENTS, &OPTIONS_IN_SEGMENT), Request::Options);
    let mut encoder = EnvelopeEncoder::default();
    encoder.set_framing(SEGMENTS);
    Request::Options.put(Version::V5, 1, &mut encoder);
    assert_eq!(encoder.take()[..], OPTIONS_IN_SEGMENT);
}

#[test]
fn a_damaged_segment_ends_the_stream() {
    for at in 0..OPTIONS_IN_SEGMENT.len() {
        let mut damaged = OPTIONS_IN_SEGMENT;
        damaged[at] ^= 0x10;
        let expected = if at < 6 { SegmentError::Header } else { SegmentError::Payload };
        assert_eq!(decoded(SEGMENTS, &damaged), Err(FramingError::Segment(expected)), "byte {at}");
    }
}

#[test]
fn a_version_that_is_not_spoken_is_named_together_with_those_that_are() {
    let error = decoded(Framing::PLAIN, &[0x42, 0, 0, 3, 5, 0, 0, 0, 0]).unwrap_err();
    assert_eq!(error, FramingError::Version { version: 66, stream: 3 });
    insta::assert_snapshot!(error, @"Invalid or unsupported protocol version (66); supported versions are (3/v3, 4/v4, 5/v5)");
    // Versions 1 and 2 have shorter headers.
    assert_eq!(decoded(Framing::PLAIN, &[2]), Err(FramingError::Version { version: 2, stream: 0 }));
}

#[test]
fn a_message_past_the_bound_is_skipped_and_costs_no_memory() {
    let (mut encoder, mut decoder) = (EnvelopeEncoder::default(), EnvelopeDecoder::of_requests(5_000));
    for request in [long_query(200_000), Request::Options] {
        request.put(Version::V4, 9, &mut encoder);
    }
    let mut arrived = Vec::new();
    for piece in encoder.take().chunks(1_000) {
        decoder.extend(piece);
        while let Some(decoded) = decoder.next_envelope().unwrap() {
            arrived.push(decoded);
        }
        assert!(decoder.buffered_bytes() <= 1_000 + HEADER_BYTES);
    }
    let [Decoded::Unreadable { stream: 9, error, .. }, Decoded::Envelope(next)] = &arrived[..] else { panic!() };
    assert!(matches!(error, BodyError::TooLarge { max: 5_000, .. }));
    assert_eq!(Request::read(next.clone()), Ok(Request::Options));
}

#[test]
fn what_claims_to_unpack_into_more_than_it_can_is_refused_before_memory_is_taken() {
    let claim = |bytes: u32| [&bytes.to_be_bytes()[..], &[0x10, 0]].concat();
    let unpack = |packed: &[u8]| Compression::Lz4.decompress_body(packed, 1 << 20);
    assert_eq!(unpack(&claim(u32::MAX)), Err(BodyError::TooLarge { bytes: u32::MAX as usize, max: 1 << 20 }));
    assert_eq!(unpack(&claim(1 << 19)), Err(BodyError::Compression));
    assert_eq!(unpack(&[0, 0]), Err(BodyError::Compression));
    // Snappy begins with the length as a varint: 2^20 bytes out of one.
    assert_eq!(Compression::Snappy.decompress_body(&[0x80, 0x80, 0x40, 0], 1 << 20), Err(BodyError::Compression));
}

#[test]
fn the_best_compression_is_still_believed() {
    let zeros = vec![0; 1 << 20];
    for compression in Compression::ALL {
        let packed = compression.compress_body(&zeros).unwrap();
        assert_eq!(compression.decompress_body(&packed, 1 << 20).unwrap(), zeros, "{compression:?}");
    }
}

#[test]
fn skipped_metadata_leaves_the_number_of_columns() {
    let column = |name: &str| Column {
        keyspace: "shop".into(),
        table: "orders".into(),
        name: name.into(),
        ty: Native::Int.into(),
    };
    let metadata = RowsMetadata { is_skipped: true, ..RowsMetadata::new([column("a"), column("b")].into()) };
    let mut page = RowsWriter::new(metadata);
    page.push(Some(&[0, 0, 0, 1]));
    page.push(None);
    let mut encoder = EnvelopeEncoder::default();
    Response::from(QueryResult::Rows(page.finish(None))).put(Version::V4, 1, &mut encoder);
    // Cassandra sends flags 5 here: one table, no metadata.
    let golden = [0, 0, 0, 2, 0, 0, 0, 5, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff];
    assert_eq!(encoder.take()[HEADER_BYTES..], golden);
}

#[test]
fn types_nested_without_end_are_refused() {
    let mut body = vec![0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1, b'k', 0, 1, b't', 0, 1, b'c'];
    body.extend([0, 0x20].repeat(100_000));
    let envelope = super::Envelope { version: Version::V5, stream: 0, flags: 0, opcode: 8, body: body.into() };
    assert!(matches!(Response::read(envelope), Err(BodyError::TooDeep { .. })));
}

#[test]
fn a_value_that_is_kept_shares_the_requests_memory() {
    let values = Values::of([BoundValue::Bytes(b"one"), BoundValue::Bytes(b"two")]);
    let BoundValue::Bytes(two) = values.iter().nth(1).unwrap().value else { panic!() };
    let kept = values.share(two);
    assert_eq!((&kept[..], kept.as_ptr()), (&b"two"[..], two.as_ptr()));
}

#[test]
fn a_vector_has_the_class_that_drivers_look_for() {
    let class = |ty| super::type_class::class_of(&ty);
    let vector = Type::vector(Native::Float.into(), 3).unwrap();
    insta::assert_snapshot!(class(vector), @"org.apache.cassandra.db.marshal.VectorType(org.apache.cassandra.db.marshal.FloatType , 3)");
}

fn page_of_one_value(bytes: usize) -> Rows {
    let column = Column { keyspace: "k".into(), table: "t".into(), name: "v".into(), ty: Type::BLOB };
    let mut page = RowsWriter::new(RowsMetadata::new([column].into()));
    page.push(Some(&(0..=250).cycle().take(bytes).collect::<Vec<u8>>()));
    page.finish(None)
}

fn sizes_near_bounds() -> impl Strategy<Value = usize> {
    let bounds = [
        80,
        SHARED_FROM_BYTES,
        60_000,
        SEGMENT_BYTES_MAX,
        SEGMENT_BYTES_MAX + SHARED_FROM_BYTES,
        2 * SEGMENT_BYTES_MAX,
    ];
    (prop::sample::select(bounds.to_vec()), 0..80usize).prop_map(|(bound, below)| bound - below)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn pages_that_are_copied_and_pages_that_are_shared_arrive_in_any_order(
        version in versions(),
        sizes in vec(sizes_near_bounds(), 1..6),
    ) {
        let pages = sizes.into_iter().map(|bytes| QueryResult::Rows(page_of_one_value(bytes)).into());
        assert_responses_arrive(version, 50_000, &pages.collect::<Vec<Response>>());
    }
}

#[test]
fn a_large_page_reaches_the_socket_without_a_copy() {
    for (version, bytes) in Version::ALL.into_iter().flat_map(|version| [(version, 64 << 10), (version, 1_000_000)]) {
        let (page, mut encoder, mut pieces) =
            (page_of_one_value(bytes), EnvelopeEncoder::default(), Vec::<Bytes>::new());
        encoder.set_framing(Framing::agreed(version, None));
        Response::from(QueryResult::Rows(page.clone())).put(version, 1, &mut encoder);
        encoder.take_pieces(&mut pieces);
        let copies = pieces.iter().filter(|piece| !page.values().as_ptr_range().contains(&piece.as_ptr()));
        assert!(copies.map(Bytes::len).sum::<usize>() < 200, "{version:?}, {bytes}");
    }
}
