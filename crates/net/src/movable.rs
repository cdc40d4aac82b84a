//! A socket that follows its reader from thread to thread.
//!
//! A socket is registered with the runtime of one thread, which must wake any other reader for each read. The move
//! happens below TLS and other layers, so those need not know of it.

use crate::Socket;
use std::{
    any::Any,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
    thread::{self, ThreadId},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

thread_local! {
    static THIS_THREAD: ThreadId = thread::current().id();
}

struct Movable {
    /// `None` after a move has failed.
    stream: Option<TcpStream>,
    thread: Option<ThreadId>,
}

/// Makes a socket of [`crate::OsNet`] register with the runtime of the thread that polls it. One task must do all its
/// reads and writes. Other sockets are returned as they are.
pub fn movable(socket: Socket) -> Socket {
    if !(&*socket as &dyn Any).is::<TcpStream>() {
        return socket;
    }
    let Ok(stream) = (socket as Box<dyn Any>).downcast::<TcpStream>() else { unreachable!("the type was checked") };
    Box::new(Movable { stream: Some(*stream), thread: None })
}

impl Movable {
    #[inline]
    fn here(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        let thread = THIS_THREAD.with(|thread| *thread);
        if self.thread != Some(thread) {
            self.move_to(thread)?;
        }
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    #[cold]
    fn move_to(&mut self, thread: ThreadId) -> io::Result<()> {
        self.thread = Some(thread);
        self.stream = self.stream.take().map(|stream| TcpStream::from_std(stream.into_std()?)).transpose()?;
        Ok(())
    }
}

impl AsyncRead for Movable {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().here()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Movable {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().here()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().here()?.poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().here()?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Net, OsNet};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn on_a_new_thread<T: Send>(work: impl Future<Output = T> + Send) -> T {
        let run = || tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap().block_on(work);
        thread::scope(|scope| scope.spawn(run).join().unwrap())
    }

    #[test]
    fn a_socket_needs_none_of_its_former_threads_and_loses_no_byte_in_a_move() {
        let (mut near, mut far) = on_a_new_thread(async {
            let mut listener = OsNet.listen("127.0.0.1:0").await.unwrap();
            let near = OsNet.connect(&listener.address().unwrap()).await.unwrap();
            (movable(near), movable(std::future::poll_fn(|cx| listener.poll_accept(cx)).await.unwrap().0))
        });
        on_a_new_thread(near.write_all(&[1, 2, 3])).unwrap();
        assert_eq!([(); 3].map(|()| on_a_new_thread(far.read_u8()).unwrap()), [1, 2, 3]);
    }
}
