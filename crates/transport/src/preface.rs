//! Separates clients from peers by the first bytes of a connection (`docs/adr/0023-clients-on-the-peer-port.md`).
//!
//! A client's socket is handed over before TLS and before any frame, and its session sees a connection that was closed.
//! So no byte of a client reaches a verb of peers, and no client keeps the slot of a session.

use kula_net::Socket;
use kula_wire::verbs::client::PREFACE;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Takes a client's socket, whose preface is read, and the client's `host:port`. Must not block.
pub type ClientHandler = Arc<dyn Fn(Socket, &str) + Send + Sync>;

/// A socket that passes on all bytes of a peer, and none of a client.
pub(crate) struct PeersOnly {
    socket: Socket,
    from: String,
    /// `None` once the other side is known to be a client or not.
    clients: Option<ClientHandler>,
    /// Bytes that were read for the decision, and not passed on yet.
    first: Vec<u8>,
}

impl PeersOnly {
    pub fn wrap(socket: Socket, from: &str, clients: &ClientHandler) -> Socket {
        Box::new(PeersOnly { socket, from: from.to_owned(), clients: Some(clients.clone()), first: Vec::new() })
    }
}

impl AsyncRead for PeersOnly {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(clients) = &this.clients {
            let mut room = [0; PREFACE.len()];
            let mut read = ReadBuf::new(&mut room[this.first.len()..]);
            ready!(Pin::new(&mut this.socket).poll_read(cx, &mut read))?;
            this.first.extend_from_slice(read.filled());
            if this.first == PREFACE {
                clients(std::mem::replace(&mut this.socket, Box::new(tokio::io::empty())), &this.from);
                this.first.clear();
                this.clients = None;
            } else if read.filled().is_empty() || !PREFACE.starts_with(&this.first) {
                this.clients = None;
            }
        }
        if this.first.is_empty() {
            return Pin::new(&mut this.socket).poll_read(cx, buf);
        }
        let count = this.first.len().min(buf.remaining());
        buf.put_slice(this.first.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PeersOnly {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn each_byte_goes_to_the_session_or_to_the_front_end_however_it_arrives() {
        for sent in ["", "KU", "KULT and more", "a peer", "KULA", "KULA client"] {
            for cut in 0..=sent.len() {
                let (sender, mut handed) = tokio::sync::mpsc::channel(1);
                let clients: ClientHandler = Arc::new(move |socket, _| drop(sender.try_send(socket)));
                let (head, tail) = sent.as_bytes().split_at(cut);
                let socket = Box::new(tokio::io::join(head.chain(tail), tokio::io::sink()));
                let (mut of_peer, mut of_client) = (String::new(), None);
                PeersOnly::wrap(socket, "a:1", &clients).read_to_string(&mut of_peer).await.unwrap();
                if let Ok(mut socket) = handed.try_recv() {
                    socket.read_to_string(of_client.insert(String::new())).await.unwrap();
                }
                assert_eq!(of_client.as_deref(), sent.strip_prefix("KULA"));
                assert_eq!(of_peer, if of_client.is_some() { "" } else { sent });
            }
        }
    }
}
