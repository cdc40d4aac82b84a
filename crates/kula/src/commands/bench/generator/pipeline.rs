//! A connection whose answers come in the order of its requests: HTTP/1.1 and Redis's RESP.
//!
//! Requests queue at a fair lock in the order of their bytes. Its holder sends all bytes that wait with one write, and
//! reads the next answer, which is its own.

use super::{
    connection::{ANSWER_MAX, Request},
    driver::Outcome,
    requests::VALUE_BYTES_MAX,
};
use anyhow::{Context, bail, ensure};
use bytes::{Buf, BytesMut};
use kula_net::{Net, OsNet, Socket};
use kula_tls::Credentials;
use std::cell::RefCell;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Mutex,
    task::coop::unconstrained,
    time::timeout,
};

/// Room for one read: a value of 64 KiB with its head fits.
const READ_BYTES: usize = 80 << 10;

/// Appends the bytes of a request.
pub type Encode = Box<dyn Fn(&Request, &mut Vec<u8>) -> anyhow::Result<()>>;
/// The answer at the start of the input; `None` until it is whole.
pub type Decode = fn(&[u8]) -> anyhow::Result<Option<Answer>>;

pub struct Answer {
    pub bytes: usize,
    pub outcome: Outcome,
}

pub struct Pipeline {
    encode: Encode,
    decode: Decode,
    unsent: RefCell<Vec<u8>>,
    /// `None` after an error: the next answer could be another request's.
    stream: Mutex<Option<Stream>>,
}

struct Stream {
    socket: Socket,
    output: Vec<u8>,
    input: BytesMut,
}

impl Pipeline {
    pub(crate) async fn open(
        node: &str,
        credentials: &Credentials,
        encode: Encode,
        decode: Decode,
    ) -> anyhow::Result<Self> {
        let socket = credentials.secure(node, OsNet.connect(node).await?).await?;
        let stream = Stream { socket, output: Vec::new(), input: BytesMut::new() };
        Ok(Pipeline { encode, decode, unsent: RefCell::default(), stream: Mutex::new(Some(stream)) })
    }

    /// The future must run to its end: the answer to a dropped one would go to the next.
    pub(crate) async fn ask(&self, request: &Request) -> anyhow::Result<Outcome> {
        (self.encode)(request, &mut self.unsent.borrow_mut())?;
        // A task that yields before it queues would lose its place.
        let mut held = unconstrained(self.stream.lock()).await;
        let Some(mut stream) = held.take() else {
            self.unsent.take();
            bail!("the connection is broken");
        };
        let outcome = timeout(ANSWER_MAX, self.next_answer(&mut stream)).await.context("no answer in time")??;
        *held = Some(stream);
        Ok(outcome)
    }

    async fn next_answer(&self, Stream { socket, output, input }: &mut Stream) -> anyhow::Result<Outcome> {
        loop {
            if let Some(Answer { bytes, outcome }) = (self.decode)(input)? {
                input.advance(bytes);
                return Ok(outcome);
            }
            ensure!(input.len() <= VALUE_BYTES_MAX + READ_BYTES, "an answer is longer than any value");
            output.clear();
            std::mem::swap(output, &mut self.unsent.borrow_mut());
            socket.write_all(output).await?;
            socket.flush().await?;
            input.reserve(READ_BYTES);
            ensure!(socket.read_buf(input).await? > 0, "the server closed the connection");
        }
    }
}
