//! The operating system's TCP and name resolution.

use crate::{Listener, Net, Socket};
use futures::{
    channel::oneshot,
    future::{self, BoxFuture},
};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll, ready},
    thread,
};
use tokio::net::{TcpListener, TcpStream};

/// Host names that may be resolved at the same time. Each takes a thread, for about ten seconds if the name server does
/// not answer.
const LOOKUPS_MAX: usize = 64;
/// Addresses of one host name that are used. For a service with more replicas some of them suffice.
const ADDRESSES_MAX: usize = 64;

/// The operating system's TCP, with `TCP_NODELAY`: frames are already gathered into few writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsNet;

impl Net for OsNet {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Socket>> {
        let resolving = self.resolve(address);
        Box::pin(async move {
            // All addresses are tried at once, so that a silent one does not delay the others.
            let tried = resolving.await?.into_iter().map(|address| Box::pin(TcpStream::connect(address)));
            let (stream, _) = future::select_ok(tried).await?;
            prepared(stream)
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.to_owned();
        // tokio binds with SO_REUSEADDR, so that a node comes back at once, and with a backlog of 1,024.
        Box::pin(async move { Ok(Box::new(TcpListener::bind(address).await?) as Box<dyn Listener>) })
    }

    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        match address.parse::<SocketAddr>() {
            Ok(address) => Box::pin(future::ready(Ok(vec![address]))),
            Err(_) => Box::pin(look_up(address.to_owned())),
        }
    }

    fn source(&self, there: SocketAddr) -> io::Result<IpAddr> {
        let any: IpAddr = if there.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(there)?;
        Ok(socket.local_addr()?.ip())
    }
}

static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

/// Resolves a name on a thread of its own, because the system's resolver blocks. A blocking task of tokio would delay
/// the end of the process.
async fn look_up(name: String) -> io::Result<Vec<SocketAddr>> {
    if LOOKUPS.fetch_add(1, Relaxed) >= LOOKUPS_MAX {
        LOOKUPS.fetch_sub(1, Relaxed);
        return Err(io::Error::other(format!("{LOOKUPS_MAX} host names are being looked up already")));
    }
    let (answer, answered) = oneshot::channel();
    let lookup = move || {
        let found = name.to_socket_addrs().map(Iterator::collect::<Vec<_>>);
        LOOKUPS.fetch_sub(1, Relaxed);
        // Fails if the caller no longer waits.
        drop(answer.send(found.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))));
    };
    if let Err(error) = thread::Builder::new().name("lookup".into()).spawn(lookup) {
        LOOKUPS.fetch_sub(1, Relaxed);
        return Err(error);
    }
    let mut addresses = answered.await.map_err(|_| io::Error::other("the lookup was lost"))??;
    addresses.sort_unstable();
    addresses.dedup();
    addresses.truncate(ADDRESSES_MAX);
    if addresses.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(addresses) }
}

impl Listener for TcpListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Socket, String)>> {
        let accepted = ready!(TcpListener::poll_accept(self, cx));
        Poll::Ready(accepted.and_then(|(stream, from)| Ok((prepared(stream)?, from.to_string()))))
    }

    fn address(&self) -> io::Result<String> {
        Ok(self.local_addr()?.to_string())
    }
}

fn prepared(stream: TcpStream) -> io::Result<Socket> {
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn bytes_arrive_in_order_and_the_end_is_seen() {
        let mut listener = OsNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.address().unwrap();
        let accepted = std::future::poll_fn(|cx| listener.poll_accept(cx));
        let (mut near, (mut far, from)) = tokio::try_join!(OsNet.connect(&address), accepted).unwrap();
        assert!(from.starts_with("127.0.0.1:"));
        near.write_all(b"one two").await.unwrap();
        drop(near);
        let mut seen = String::new();
        far.read_to_string(&mut seen).await.unwrap();
        assert_eq!(seen, "one two");
    }

    #[tokio::test]
    async fn a_host_name_is_looked_up_and_connected_to() {
        let mut listener = OsNet.listen("127.0.0.1:0").await.unwrap();
        let port = listener.address().unwrap().rsplit_once(':').unwrap().1.to_owned();
        let local = format!("127.0.0.1:{port}").parse().unwrap();
        assert!(OsNet.resolve(&format!("localhost:{port}")).await.unwrap().contains(&local));
        assert_eq!(OsNet.resolve(&format!("127.0.0.1:{port}")).await.unwrap(), [local]);
        let accepted = std::future::poll_fn(|cx| listener.poll_accept(cx));
        tokio::try_join!(OsNet.connect(&format!("localhost:{port}")), accepted).unwrap();
    }

    #[tokio::test]
    async fn a_host_name_without_an_address_is_an_error_that_names_it() {
        let error = OsNet.connect("no.such.host.invalid:7000").await.err().unwrap();
        assert!(error.to_string().contains("no.such.host.invalid:7000"), "{error}");
    }

    #[test]
    fn the_way_to_loopback_begins_at_loopback() {
        let there = SocketAddr::from(([127, 0, 0, 1], 7000));
        assert_eq!(OsNet.source(there).unwrap(), there.ip());
    }

    #[tokio::test]
    async fn nobody_listening_is_an_error_at_once() {
        // The address is this test's own, because another test may take a freed port of 127.0.0.1 at once.
        let listener = OsNet.listen("127.94.0.1:0").await.unwrap();
        let address = listener.address().unwrap();
        drop(listener);
        assert_eq!(
            OsNet.connect(&address).await.err().map(|error| error.kind()),
            Some(io::ErrorKind::ConnectionRefused)
        );
    }
}
