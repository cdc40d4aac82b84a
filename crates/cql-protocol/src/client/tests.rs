//! The client against a scripted node at the other end of a pipe.

use super::*;
use crate::protocol::{Column, Decoded, EnvelopeDecoder, EnvelopeEncoder, Framing, RowsMetadata, RowsWriter};
use futures::future::join_all;
use kula_values::Type;
use std::sync::Arc;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    join,
};

struct Node {
    pipe: DuplexStream,
    version: Version,
    decoder: EnvelopeDecoder,
    encoder: EnvelopeEncoder,
}

impl Node {
    async fn receive(&mut self) -> (i16, Request) {
        loop {
            if let Some(Decoded::Envelope(envelope)) = self.decoder.next_envelope().unwrap() {
                return (envelope.stream, Request::read(envelope).unwrap());
            }
            let mut bytes = [0; 1_024];
            let count = self.pipe.read(&mut bytes).await.unwrap();
            assert!(count > 0, "the client has gone");
            self.decoder.extend(&bytes[..count]);
        }
    }

    async fn operation(&mut self) -> (i16, Operation) {
        let (stream, Request::Statement(request)) = self.receive().await else { panic!("no statement") };
        (stream, request.operation)
    }

    async fn send(&mut self, stream: i16, response: impl Into<Response>) {
        response.into().put(self.version, stream, &mut self.encoder);
        self.pipe.write_all(&self.encoder.take()).await.unwrap();
    }

    /// Answers the next request, and returns it.
    async fn answer(&mut self, response: impl Into<Response>) -> Operation {
        let (stream, operation) = self.operation().await;
        self.send(stream, response).await;
        operation
    }
}

async fn connect(version: Version) -> (Client, Node) {
    let (near, pipe) = duplex(4 << 10);
    let decoder = EnvelopeDecoder::of_requests(1 << 20);
    let mut node = Node { pipe, version, decoder, encoder: EnvelopeEncoder::default() };
    let (client, ()) = join!(Client::start(Box::new(near), Config { version, ..Config::default() }), async {
        let (stream, _) = node.receive().await;
        node.send(stream, Message::Ready).await;
        node.decoder.set_framing(Framing::agreed(version, None));
        node.encoder.set_framing(Framing::agreed(version, None));
    });
    (client.unwrap(), node)
}

fn columns(names: &[&str]) -> Arc<[Column]> {
    let column = |name: &&str| Column { keyspace: "k".into(), table: "t".into(), name: (*name).into(), ty: Type::TEXT };
    names.iter().map(column).collect()
}

fn row(metadata: RowsMetadata, values: &[&str]) -> QueryResult {
    let mut page = RowsWriter::new(metadata);
    values.iter().for_each(|value| page.push(Some(value.as_bytes())));
    QueryResult::Rows(page.finish(None))
}

fn text(value: &str) -> QueryResult {
    row(RowsMetadata::new(columns(&["a"])), &[value])
}

fn prepared(id: &'static str) -> QueryResult {
    QueryResult::Prepared(Prepared {
        id: id.into(),
        result_metadata_id: Some("one".into()),
        markers: columns(&["key"]),
        key_markers: vec![0],
        result: RowsMetadata::new(columns(&["a"])),
    })
}

fn unprepared(id: &'static str) -> Response {
    Response::error(ErrorKind::Unprepared { id: id.into() }, "unknown")
}

#[tokio::test(start_paused = true)]
async fn answers_in_any_order_find_their_callers() {
    for version in Version::ALL {
        let ((client, mut node), options) = (connect(version).await, Options::default());
        let texts: Vec<String> = (0..3_000).map(|number| number.to_string()).collect();
        let (answers, ()) = join!(join_all(texts.iter().map(|text| client.query(text, &options))), async {
            let mut asked = Vec::new();
            while asked.len() < texts.len() {
                asked.push(node.operation().await);
            }
            for (stream, operation) in asked.into_iter().rev() {
                let Operation::Query { text: asked, .. } = operation else { panic!("{operation:?}") };
                node.send(stream, text(&asked)).await;
            }
        });
        for (answer, text) in answers.into_iter().zip(&texts) {
            assert_eq!(answer.unwrap().texts().unwrap(), [[text.as_str()]]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_reaches_no_other_caller() {
    let ((client, mut node), options) = (connect(Version::V5).await, Options::default());
    let (first, (late, _)) = join!(client.query("first", &options), node.operation());
    assert_eq!(first, Err(ClientError::Timeout { after: limits::TIMEOUT }));
    let (second, ()) = join!(client.query("second", &options), async {
        let (stream, _) = node.operation().await;
        node.send(late, text("first")).await;
        node.send(stream, text("second")).await;
    });
    assert_eq!(second.unwrap().texts().unwrap(), [["second"]]);
}

#[tokio::test(start_paused = true)]
async fn a_broken_connection_tells_sent_requests_from_unsent_ones() {
    let ((client, mut node), options) = (connect(Version::V4).await, Options::default());
    let (sent, ()) = join!(client.query("sent", &options), async move {
        node.operation().await;
    });
    assert!(matches!(sent, Err(ClientError::Lost { .. })), "{sent:?}");
    assert!(client.is_closed());
    assert_eq!(client.query("unsent", &options).await, Err(ClientError::Closed));
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_statement_is_prepared_again_and_new_columns_are_kept() {
    let ((client, mut node), options) = (connect(Version::V5).await, Options::default());
    let statement = join!(client.prepare("q"), node.answer(prepared("id"))).0.unwrap();
    let values = statement.bind(&["milk"]).unwrap();
    let wider = RowsMetadata::new(columns(&["a", "b"]));
    let (answer, ()) = join!(client.execute(&statement, values.clone(), &options), async {
        node.answer(unprepared("id")).await;
        assert!(matches!(node.answer(prepared("id")).await, Operation::Prepare { .. }));
        node.answer(row(RowsMetadata { changed_id: Some("two".into()), ..wider.clone() }, &["1", "2"])).await;
    });
    assert_eq!(answer.unwrap().texts().unwrap(), [["1", "2"]]);

    let skipped = row(RowsMetadata { is_skipped: true, ..wider }, &["3", "4"]);
    let (answer, sent) = join!(client.execute(&statement, values.clone(), &options), node.answer(skipped));
    assert_eq!(answer.unwrap().texts().unwrap(), [["3", "4"]]);
    assert!(matches!(sent, Operation::Execute { result_metadata_id: Some(id), .. } if id == "two"));

    let entries = [(&statement, values)];
    let (answer, ()) = join!(client.batch(BatchKind::Logged, &entries, &options), async {
        node.answer(unprepared("id")).await;
        node.answer(prepared("other")).await;
    });
    assert_eq!(answer, Err(ClientError::IdChanged { text: "q".into() }));
}
