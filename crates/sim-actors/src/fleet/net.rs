//! The network of a fleet: streams in memory with a fixed delay, which count the frames at peer ports.

use super::traffic::Traffic;
use crate::cluster::PEER_PORT;
use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, pending};
use kula_net::{Listener, Net, Socket};
use kula_wire::{FrameDecoder, limits::FRAME_BYTES_MAX};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
    time::{Instant, Sleep, sleep},
};
use tokio_util::codec::Decoder;

const DELAY: Duration = Duration::from_millis(1);
/// Connections that wait at a port.
const BACKLOG: usize = 1_024;

#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    ports: BTreeMap<SocketAddr, mpsc::Sender<(Socket, String)>>,
    /// Machines without power, which neither close nor refuse a connection.
    silent: BTreeSet<IpAddr>,
    traffic: Traffic,
}

/// One machine's access to the network.
#[derive(Clone)]
pub struct Interface {
    pub network: Network,
    pub address: IpAddr,
}

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    /// The writes with their times of arrival. An empty one ends the stream.
    writes: VecDeque<(Instant, Bytes)>,
    reader: Option<Waker>,
}

struct Stream {
    interface: Interface,
    incoming: Arc<Mutex<Pipe>>,
    outgoing: Arc<Mutex<Pipe>>,
    arrival: Pin<Box<Sleep>>,
    /// The beginning of a frame that is not counted yet; `None` on a client's connection.
    uncounted: Option<BytesMut>,
}

struct Port {
    address: SocketAddr,
    waiting: mpsc::Receiver<(Socket, String)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Network {
    /// The traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut lock(&self.0).traffic)
    }
}

impl Interface {
    pub fn set_silent(&self, is_silent: bool) {
        let silent = &mut lock(&self.network.0).silent;
        silent.remove(&self.address);
        silent.extend(is_silent.then_some(self.address));
    }

    fn is_silent(&self) -> bool {
        lock(&self.network.0).silent.contains(&self.address)
    }

    async fn dial(self, to: SocketAddr) -> io::Result<Socket> {
        sleep(2 * DELAY).await;
        let other = Interface { address: to.ip(), ..self.clone() };
        if other.is_silent() {
            return pending().await;
        }
        let port = lock(&self.network.0).ports.get(&to).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
        let end = |interface, incoming, outgoing| -> Socket {
            let uncounted = (to.port() == PEER_PORT).then(BytesMut::new);
            Box::new(Stream { interface, incoming, outgoing, arrival: Box::pin(sleep(DELAY)), uncounted })
        };
        let (there, back) = (Arc::<Mutex<Pipe>>::default(), Arc::<Mutex<Pipe>>::default());
        let accepted = (end(other, there.clone(), back.clone()), format!("{}:49152", self.address));
        port.try_send(accepted).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(end(self, back, there))
    }
}

impl Net for Interface {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Socket>> {
        let (interface, to) = (self.clone(), address.parse().map_err(io::Error::other));
        Box::pin(async move { interface.dial(to?).await })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let port = address.parse().map_err(io::Error::other).map(|address| {
            let (sender, waiting) = mpsc::channel(BACKLOG);
            let _closed = lock(&self.network.0).ports.insert(address, sender);
            Box::new(Port { address, waiting }) as Box<dyn Listener>
        });
        Box::pin(async move { port })
    }

    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        crate::net::SimNet.resolve(address)
    }

    fn source(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Ok(self.address)
    }
}

impl Listener for Port {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Socket, String)>> {
        self.waiting.poll_recv(cx).map(|accepted| accepted.ok_or(io::ErrorKind::AddrInUse.into()))
    }

    fn address(&self) -> io::Result<String> {
        Ok(self.address.to_string())
    }
}

impl Stream {
    fn send(&self, bytes: &[u8]) {
        let mut pipe = lock(&self.outgoing);
        pipe.writes.push_back((Instant::now() + DELAY, Bytes::copy_from_slice(bytes)));
        pipe.reader.take().into_iter().for_each(Waker::wake);
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        let mut pipe = lock(&stream.incoming);
        let Some((arrives, bytes)) = pipe.writes.front_mut() else {
            pipe.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        if *arrives > Instant::now() {
            stream.arrival.as_mut().reset(*arrives);
            ready!(stream.arrival.as_mut().poll(cx));
        }
        let taken = bytes.split_to(bytes.len().min(buffer.remaining()));
        buffer.put_slice(&taken);
        if bytes.is_empty() && !taken.is_empty() {
            pipe.writes.pop_front();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        if let Some(uncounted) = &mut stream.uncounted {
            uncounted.extend_from_slice(bytes);
            let mut decoder = FrameDecoder::new(FRAME_BYTES_MAX);
            while let Some((frame, _)) = decoder.decode(uncounted).map_err(io::Error::other)? {
                lock(&stream.interface.network.0).traffic.note(&frame);
            }
        }
        if !bytes.is_empty() {
            stream.send(bytes);
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(&[]);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.interface.is_silent() {
            self.send(&[]);
        }
    }
}
